"""The other collections of a database, as the stages of a pipeline read them."""

from collections.abc import Iterator, Mapping
from typing import Any, TypeVar

from zkv.documents.aggregation.pipeline import Pipeline, compile_pipeline
from zkv.documents.aggregation.stage import Find, Item, waiting
from zkv.documents.aggregation.stages.geo_near import GEO_NEAR
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.catalogue.view import IsView
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.page_decoding import exact_page
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.counts import count
from zkv.documents.store.planning.geo_plans import location_key
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.reading.matches import Matches, Query
from zkv.documents.store.views.resolution import Resolved, query_stages, require_collation, resolve

T = TypeVar("T")


class Foreign:
    """See Collections."""

    def __init__(self, state: StoreState, database: str, depth: int = 0) -> None:
        self._state = state
        self._database = database
        self._depth = depth  # of the views whose pipelines read these collections
        self._views: dict[str, tuple[Resolved, Foreign]] = {}

    def find(self, name: str, query: Find) -> Iterator[Item]:
        """See Collections."""
        if name not in self._views:
            matches = self._matches(name, query)
            while (page := (yield from waiting(self._unless_view(name, matches.next_page())))) is not None:
                yield from exact_page(page)
                if matches.is_finished:
                    return
        view, inner = self._views[name]
        pipeline = _on_view(view, query)
        documents = inner.find(view.source.collection, pipeline.pushed)
        yield from pipeline.run(documents, inner, self._state.environment(), self._state.disk)

    def has_index(self, name: str, filter: Mapping[str, Any], path: str) -> Steps[bool]:
        """See Collections. That is so if different values need different rows."""
        queries = [Find({"$and": [filter, {path: {"$in": values}}]}) for values in (["a", "b"], ["c", "d"])]
        return self._has_different_plans(name, queries)

    def count(self, name: str) -> Steps[int]:
        """See Collections."""
        found = yield from self._unless_view(name, count(self._state, Namespace(self._database, name), Query()))
        if found is not None:
            return found
        view, inner = self._views[name]
        return (yield from inner.count(view.source.collection))

    def _has_different_plans(self, name: str, queries: list[Find]) -> Steps[bool]:
        collection = yield from self._unless_view(name, self._state.catalogue.find(Namespace(self._database, name)))
        if collection is not None:
            some, others = (self._matches(name, query).plans_for(collection) for query in queries)
            return list(map(_rows_of, some)) != list(map(_rows_of, others))
        if name not in self._views:
            return True
        view, inner = self._views[name]
        pushed = [_on_view(view, query).pushed for query in queries]
        return (yield from inner._has_different_plans(view.source.collection, pushed))

    def _unless_view(self, name: str, steps: Steps[T]) -> Steps[T | None]:
        """The result of steps that open the collection. None: it is a view, which `_views` then has."""
        try:
            return (yield from steps)
        except IsView as found:
            view = found.view
        require_collation(view, self._state.collation)
        resolved = yield from resolve(self._state, view, self._depth)
        self._views[name] = resolved, Foreign(resolved.state, self._database, resolved.depth)
        return None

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


def _rows_of(plan: Plan) -> object:
    return plan.reader, [scan.ranges for scan in plan.scans], plan.ids, plan.of_ids


def _on_view(view: Resolved, query: Find) -> Pipeline:
    return compile_pipeline([*view.stages, *query_stages(*query)])
