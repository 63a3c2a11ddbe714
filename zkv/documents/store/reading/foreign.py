"""The other collections of a database, as the stages of a pipeline read them."""

from collections.abc import Iterator, Mapping
from typing import Any

from zkv.documents.aggregation.stage import Find, Item, waiting
from zkv.documents.aggregation.stages.geo_near import GEO_NEAR
from zkv.documents.store.collection import Namespace
from zkv.documents.store.counts import count
from zkv.documents.store.reading.geo_plans import location_key
from zkv.documents.store.reading.matches import Matches, Query
from zkv.documents.store.requests import Steps
from zkv.documents.store.state import StoreState
from zkv.documents.store.stored_documents import exact_page


class Foreign:
    """See Collections."""

    def __init__(self, state: StoreState, database: str) -> None:
        self._state = state
        self._database = database

    def find(self, name: str, query: Find) -> Iterator[Item]:
        """See Collections."""
        matches = self._matches(name, query)
        while not matches.is_finished:
            yield from exact_page((yield from waiting(matches.next_page())))

    def has_index(self, name: str, filter: Mapping[str, Any], path: str) -> Steps[bool]:
        """See Collections. That is so if two values have different plans."""
        collection = yield from self._state.catalogue.find(Namespace(self._database, name))
        if collection is None:
            return True
        queries = [Find({"$and": [filter, {path: {"$in": values}}]}) for values in (["a", "b"], ["c", "d"])]
        one, other = (self._matches(name, query).plan_for(collection) for query in queries)
        return one != other

    def count(self, name: str) -> Steps[int]:
        """See Collections."""
        return count(self._state, Namespace(self._database, name), Query())

    def location_key(self, name: str) -> Steps[str]:
        """See Collections. Without the collection, any field gives no documents."""
        collection = yield from self._state.catalogue.current(Namespace(self._database, name))
        return "_id" if collection is None else location_key(collection)

    def with_location_key(self, name: str, stages: Any) -> Steps[Any]:
        """A pipeline on this collection in which a leading `$geoNear` has its `key`."""
        first = stages[0] if isinstance(stages, list) and stages else None
        spec = first.get(GEO_NEAR) if isinstance(first, Mapping) else None
        if first is None or not isinstance(spec, Mapping) or "key" in spec:
            return stages
        return [{**first, GEO_NEAR: {**spec, "key": (yield from self.location_key(name))}}, *stages[1:]]

    def _matches(self, name: str, query: Find) -> Matches:
        return Matches(self._state, Namespace(self._database, name), Query(*query, collation=self._state.collation))
