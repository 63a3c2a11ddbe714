"""Runs queries and pipelines on MongoDB views.

Each read first treats its name as that of a collection. If the catalogue raises IsView, the read becomes a pipeline
that begins with the view's stages.
"""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from zkv.documents.aggregation.pipeline import compile_pipeline, only_reads
from zkv.documents.aggregation.stage import Memory
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import variables_of
from zkv.documents.scalars.numbers import INT_MAX
from zkv.documents.scalars.sizes import OBJECT_BYTES
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.catalogue.view import IsView, View
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document, decode
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.exact_bson import exact_documents
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.aggregates import aggregate, require_one_database, require_rights
from zkv.documents.store.operations.explanations import Verbosity
from zkv.documents.store.operations.pipeline_collation import in_collation
from zkv.documents.store.planning.min_max import Bounds, Hint
from zkv.documents.store.queries.cursors import BATCH_BYTES_MAX, Cursor
from zkv.documents.store.reading.query_execution import Query
from zkv.documents.store.views.in_form import stages_in_form
from zkv.documents.store.views.resolution import query_stages, resolve
from zkv.documents.values.paths import place, split


def or_view[T](namespace: Namespace, steps: Steps[T], of_view: Callable[[View], Steps[T]]) -> Steps[T]:
    """Run `steps`. If they find that `namespace` is a view, run `of_view` with that view instead."""
    try:
        return (yield from steps)
    except IsView as found:
        if found.view.namespace != namespace:  # such as the target of `$out`
            raise
        view = found.view
    return (yield from of_view(view))


class CursorOrView:
    """Wraps a `Cursor` that opens its collection with the first batch. If it finds a view, `of_view` replaces it."""

    __slots__ = ("_cursor", "_namespace", "_of_view")

    def __init__(self, namespace: Namespace, cursor: Cursor, of_view: Callable[[View], Steps[Cursor]]) -> None:
        self._namespace = namespace
        self._cursor = cursor
        self._of_view = of_view

    @property
    def is_exhausted(self) -> bool:
        """Whether the cursor has returned all of its results."""
        return self._cursor.is_exhausted

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX) -> Steps[list[bytes]]:
        """Return the next results. If the name turns out to be a view, first switch to a cursor on that view."""

        def of_view(view: View) -> "Steps[list[bytes]]":  # without quotes, each call would build the type
            self._cursor = yield from self._of_view(view)
            return (yield from self._cursor.next_batch(count, byte_limit))

        return or_view(self._namespace, self._cursor.next_batch(count, byte_limit), of_view)


class Aggregation(NamedTuple):
    """A pipeline with the options of its command. Its methods run it on a collection or view."""

    state: StoreState
    stages: Any
    let: Mapping[str, Any] | None = None
    hint: Hint = None
    verbosity: Verbosity | None = None

    def on(self, namespace: Namespace) -> Steps[Cursor]:
        """Run the pipeline on the collection or view that has this name."""
        cursor = yield from or_view(namespace, self._on_collection(namespace), self.on_view)
        return CursorOrView(namespace, cursor, self.on_view)

    def on_view(self, view: View, *, converts: bool = True) -> Steps[Cursor]:
        """Run the pipeline after the stages of the view. The user needs rights on all that the pipeline names.

        The stages see the caller's form, but only if it `converts` do the results have that form.
        Raises DocumentError for `min` and `max`, and for a first stage such as `$collStats`, which needs a collection.
        """
        if isinstance(self.hint, Bounds):
            raise DocumentError("min and max are not supported on a view", Code.OptionNotSupportedOnView)
        pipeline = compile_pipeline(self.stages, self.let, variables_of(self.state.environment()))
        if pipeline.source is not None:
            raise IsView(view)
        require_rights(self.state, view.namespace, pipeline)
        require_one_database(self.state, view.namespace, pipeline)
        form = self.state.form
        own = self.stages if form is None else stages_in_form(form, self.stages, converts=converts)
        state, source, stages, _ = yield from resolve(self.state, view)
        return (yield from self._replace(state=state, stages=[*stages, *own])._on_collection(source))

    def _on_collection(self, namespace: Namespace) -> Steps[Cursor]:
        return in_collation(
            self.state,
            namespace,
            lambda state: aggregate(state, namespace, self.stages, self.let, self.hint, self.verbosity),
            only_reads=self.verbosity is None and only_reads(self.stages),
        )


def query_on(state: StoreState, query: Query, let: Mapping[str, Any] | None, *later: Any) -> Aggregation:
    """Translate a query into a pipeline, and append the stages `later`."""
    return Aggregation(
        state, [*query_stages(query.filter, query.sort, query.skip, query.limit), *later], let, query.hint
    )


def count(state: StoreState, query: Query, view: View) -> Steps[int]:
    """The number of documents of the view that match."""
    return sum((yield from _values(query_on(state, query, None, {"$count": "n"}).on_view(view, converts=False), "n")))


def distinct(state: StoreState, query: Query, path: str, view: View) -> Steps[list[Any]]:
    """The different values at the path in the documents of the view that match."""
    return _values(query_on(state, query, None, *_distinct_stages(path)).on_view(view), "_id")


def only_result(found: Steps[Cursor]) -> Steps[Document]:
    """Open a cursor that has exactly one result, and return that document."""
    cursor = yield from found
    return decode((yield from cursor.next_batch(1))[0])


def _distinct_stages(path: str) -> list[Any]:
    """Build the stages that return each different value at the path as the `_id` of a result, in sorted order."""
    stages: list[Any] = [{"$replaceWith": {"value": "$$ROOT"}}]
    is_array = {"$isArray": "$value"}
    for part in split(path):
        index, field = place(part), {"$getField": {"field": {"$literal": part}, "input": "$value"}}
        if index is None:
            stages.append({"$unwind": "$value"})
        element = "$$REMOVE" if index is None else {"$arrayElemAt": ["$value", min(index, INT_MAX)]}
        is_document = {"$eq": [{"$type": "$value"}, "object"]}
        inner = {"$cond": [is_document, field, {"$cond": [is_array, element, "$$REMOVE"]}]}
        stages.append({"$replaceWith": {"value": inner}})
    elements = {"$unwind": {"path": "$value", "preserveNullAndEmptyArrays": True}}
    present = {"$match": {"value": {"$exists": True}}}
    return [*stages, elements, present, {"$group": {"_id": "$value"}}, {"$sort": {"_id": 1}}]


def _values(found: Steps[Cursor], field: str) -> Steps[list[Any]]:
    """Open a cursor, and collect the value of `field` from all of its results."""
    cursor = yield from found
    values: list[Any] = []
    memory = Memory("distinct too big")
    while not cursor.is_exhausted:
        for document in exact_documents((yield from cursor.next_batch(limits.PAGE_ROWS))):
            memory.add(document[field], OBJECT_BYTES)
            values.append(document[field])
    return values
