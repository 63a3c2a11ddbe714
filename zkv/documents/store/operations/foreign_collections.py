"""Gives stages such as `$lookup` and `$unionWith` access to the other collections and views of a database."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from zkv.core.client.request import KeyRequest
from zkv.core.client.steps import Together
from zkv.documents.aggregation.pipeline import Pipeline, compile_pipeline
from zkv.documents.aggregation.stage import Find, Item, waiting
from zkv.documents.aggregation.stages.geo_near import GEO_NEAR
from zkv.documents.query.used_paths import is_random
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.catalogue.view import IsView
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.page_decoding import exact_page
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.counts import count
from zkv.documents.store.planning.geo_plans import location_key
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.reading.intercepted_requests import with_answers
from zkv.documents.store.reading.query_execution import Matches, Query
from zkv.documents.store.views.resolution import Resolved, query_stages, require_collation, resolve
from zkv.errors import ZkvError


class Foreign:
    """Implements the pipeline's interface `Collections` on the store, for one database. It also resolves views."""

    def __init__(self, state: StoreState, database: str, depth: int = 0) -> None:
        self._state = state
        self._database = database
        self._depth = depth  # of the views whose pipelines read these collections
        self._views: dict[str, tuple[Resolved, Foreign]] = {}
        self._random_views: set[str] = set()
        self._planned: dict[str, tuple[Find, Matches]] = {}  # the last query of `rows_read`, which often runs next
        self._examined = 0

    @property
    def documents_examined(self) -> int:
        """The number of documents that `find` has read, also through views."""
        return self._examined + sum(inner.documents_examined for _, inner in self._views.values())

    def find(self, name: str, query: Find) -> Iterator[Item]:
        """Yield the documents of the named collection or view that match the query, and a `Wait` for each read."""
        if name not in self._views:
            planned, counted = self._planned.pop(name, None), 0
            matches = planned[1] if planned and planned[0] is query else self._matches(name, query)
            while (page := (yield from waiting(self._unless_view(name, matches.next_page())))) is not None:
                self._examined += matches.documents_examined - counted
                counted = matches.documents_examined
                yield from exact_page(page)
                if matches.is_finished:
                    return
        view, inner = self._views[name]
        pipeline = _on_view(view, query)
        documents = inner.find(view.source.collection, pipeline.pushed)
        yield from pipeline.run(documents, inner, self._state.environment(), self._state.disk)

    def is_random(self, name: str) -> bool:
        """Whether an earlier read has found `name` to be a view that draws random numbers."""
        return name in self._random_views

    def rows_read(self, name: str, query: Find) -> Steps[list[object]]:
        """Describe the rows that each plan of a valid query would read. An absent collection has no plans."""
        collection = yield from self._unless_view(name, self._state.catalogue.find(self._namespace(name)))
        if collection is not None:
            matches = self._matches(name, query, is_valid=True)
            self._planned[name] = query, matches
            return list(map(_rows_of, matches.plan_ahead(collection)))
        if name not in self._views:
            return []
        view, inner = self._views[name]
        return (yield from inner.rows_read(view.source.collection, _on_view(view, query).pushed))

    def run_all(self, operations: Sequence[Steps[None]]) -> Steps[object]:
        """Run whole queries, and send their reads and scans together."""
        return with_answers(self._state.run_all(operations), _send)

    def count(self, name: str) -> Steps[int]:
        """Count the stored documents of a collection. For a view, count its source collection, without its pipeline."""
        stored = self._state._replace(hides_expired=False)
        found = yield from self._unless_view(name, count(stored, self._namespace(name), Query()))
        if found is not None:
            return found
        view, inner = self._views[name]
        return (yield from inner.count(view.source.collection))

    def _unless_view[T](self, name: str, steps: Steps[T]) -> Steps[T | None]:
        """Run steps that open the collection `name`. If that is a view, resolve it into `_views` and return None."""
        try:
            return (yield from steps)
        except IsView as found:
            view = found.view
        require_collation(view, self._state.collation)
        resolved = yield from resolve(self._state, view, self._depth)
        self._views.setdefault(name, (resolved, Foreign(resolved.state, view.namespace.database, resolved.depth)))
        if any(map(is_random, resolved.stages)):
            self._random_views.add(name)
        return None

    def location_key(self, name: str) -> Steps[str]:
        """The indexed field that `$geoNear` uses if it has no `key`, or `_id` if the collection does not exist."""
        collection = yield from self._state.catalogue.current(self._namespace(name))
        return "_id" if collection is None else location_key(collection)

    def with_location_key(self, name: str, stages: Any) -> Steps[Any]:
        """Return the pipeline with the default `key` filled in, if it begins with a `$geoNear` that has none."""
        first = stages[0] if isinstance(stages, list) and stages else None
        spec = first.get(GEO_NEAR) if isinstance(first, Mapping) else None
        if first is None or not isinstance(spec, Mapping) or "key" in spec:
            return stages
        return [{**first, GEO_NEAR: {**spec, "key": (yield from self.location_key(name))}}, *stages[1:]]

    def _namespace(self, name: str) -> Namespace:
        return self._state.joined(self._database, name)

    def _matches(self, name: str, query: Find, *, is_valid: bool = False) -> Matches:
        collated = Query(*query, collation=self._state.collation)
        return Matches(self._state, self._namespace(name), collated, is_valid=is_valid)


def _rows_of(plan: Plan) -> object:
    return plan.reader, [scan.ranges for scan in plan.scans], plan.ids, plan.of_ids, list(map(_rows_of, plan.parts))


def _send(request: Any) -> Steps[Any]:
    """Send the next requests of several queries. A wrapped request, as of a transaction, must be sent alone."""
    if not isinstance(request, Together) or all(isinstance(one, KeyRequest) for one in request.requests):
        return (yield request)
    answers: list[Any] = []
    for one in request.requests:
        try:
            answers.append((yield one))
        except ZkvError as error:
            answers.append(error)
    return answers


def _on_view(view: Resolved, query: Find) -> Pipeline:
    return compile_pipeline([*view.stages, *query_stages(*query)])
