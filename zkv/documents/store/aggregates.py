"""Runs pipelines: reads the documents that they need, and passes the results on."""

from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from typing import Any, Final

from zkv.core.access.rules import Right
from zkv.documents.aggregation.pipeline import Pipeline, check_collated_stages, compile_pipeline
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import variables_of
from zkv.documents.meter import Hold
from zkv.documents.scalars.sizes import check_result, size_of
from zkv.documents.store import limits
from zkv.documents.store.administration import list_indexes
from zkv.documents.store.bson_codec import Document
from zkv.documents.store.collection import Namespace
from zkv.documents.store.counts import collection_stats, count
from zkv.documents.store.exact_bson import as_decoded, exact_documents
from zkv.documents.store.outputs import merge, replace_collection
from zkv.documents.store.reading.cursors import Cursor, ResultCursor
from zkv.documents.store.reading.matches import Matches, Query
from zkv.documents.store.reading.pipeline_cursor import PipelineCursor
from zkv.documents.store.requests import Steps
from zkv.documents.store.state import StoreState
from zkv.documents.store.stored_documents import Stored, exact_page

NO_COLLECTION: Final = "$cmd.aggregate"  # the source of a pipeline on a database


def aggregate(state: StoreState, namespace: Namespace, stages: Any, let: Mapping[str, Any] | None) -> Steps[Cursor]:
    """Run a pipeline. The cursor has its results; none if it stores them."""
    environment = state.environment()
    pipeline = compile_pipeline(stages, let, variables_of(environment))
    if state.collation is not None:
        check_collated_stages(stages)
    query = Query(*pipeline.pushed, collation=state.collation)
    has_documents = bool(stages) and "$documents" in stages[0]  # then the collection is not read
    _require_rights(state, namespace, pipeline)
    if not has_documents and pipeline.source is None and pipeline.output is None and pipeline.counting is None:
        return (yield from _run_by_pages(state, namespace, pipeline, Matches(state, namespace, query)))
    foreign = yield from _read_foreign(state, namespace, pipeline, None)
    if pipeline.counting is not None:
        found = yield from count(state, namespace, query._replace(sort={}))
        results = pipeline.run_count(found, foreign, environment)
    else:
        source: Iterable[Document] = () if has_documents else (yield from _documents(state, namespace, pipeline, query))
        results = pipeline.run(source, foreign, environment)
    if pipeline.output is None:
        return ResultCursor(results)
    results = map(check_result, results)
    target = Namespace(pipeline.output.database or namespace.database, pipeline.output.collection)
    if pipeline.output.replaces_collection:
        yield from replace_collection(state, target, results)
    else:
        yield from merge(state, target, pipeline.output, results)
    return ResultCursor(iter(()))


def _require_rights(state: StoreState, namespace: Namespace, pipeline: Pipeline) -> None:
    """Refuse the pipeline before its work. The catalogue would do so only when a stage opens its collection."""
    require, output = state.catalogue.authority.require, pipeline.output
    for name in (*([namespace.collection] if namespace.collection != NO_COLLECTION else []), *pipeline.foreign):
        require(Right.READ, Namespace(namespace.database, name))
    if output is not None:
        require(Right.WRITE, Namespace(output.database or namespace.database, output.collection))


def _run_by_pages(state: StoreState, namespace: Namespace, pipeline: Pipeline, matches: Matches) -> Steps[Cursor]:
    """Run a pipeline page by page. If it joins few documents, only what belongs to them is read."""
    few = (yield from matches.at_one_moment(partial(_few, matches))) if pipeline.foreign else None
    documents = list(exact_page(few)) if few is not None else None
    foreign = yield from _read_foreign(state, namespace, pipeline, documents)
    return PipelineCursor(matches, partial(pipeline.start, foreign, state.environment()), few)


def _few(matches: Matches) -> Steps[list[Stored] | None]:
    """All documents; None: they are many."""
    found: list[Stored] = []
    while not matches.is_finished and len(found) < limits.PAGE_ROWS:
        found += yield from matches.next_page()
    return found if matches.is_finished else None


def _read_foreign(
    state: StoreState, namespace: Namespace, pipeline: Pipeline, documents: list[Document] | None
) -> Steps[dict[str, list[Document]]]:
    """The documents of other collections that the pipeline needs for `documents`; None: for any."""
    reads = pipeline.reads(documents, state.environment())
    found: list[Document] | None = None
    while True:
        try:
            name, filter = next(reads) if found is None else reads.send(found)
        except StopIteration as end:
            return dict(end.value)
        found = _Foreign((yield from _read(state, Namespace(namespace.database, name), Query(as_decoded(filter)))))


class _Foreign(list[Document]):
    """The documents of another collection, which count for the process."""

    def __init__(self, documents: Iterable[Document]) -> None:
        self._hold = Hold()
        for document in documents:
            self._hold.add(size_of(document).in_memory)
            self.append(document)


def _documents(state: StoreState, namespace: Namespace, pipeline: Pipeline, query: Query) -> Steps[Iterable[Document]]:
    """The documents with which the pipeline begins."""
    if pipeline.source is None:
        return (yield from _read(state, namespace, query))
    name, _ = pipeline.source
    if name == "$collStats":
        stats = yield from collection_stats(state, namespace)
        return [{"ns": str(namespace), "count": stats["count"], "storageStats": stats}]
    if name == "$indexStats":
        indexes = yield from list_indexes(state, namespace)
        return [{"name": index["name"], "key": index["key"], "spec": index} for index in indexes]
    raise DocumentError(f"the stage {name} is not supported", Code.NotImplemented)


def _read(state: StoreState, namespace: Namespace, query: Query) -> Steps[Iterator[Document]]:
    """All documents that match. They are in memory as bytes, and decoded one after the other."""
    matches = Matches(state, namespace, query)
    return matches.at_one_moment(partial(_all, namespace, matches))


def _all(namespace: Namespace, matches: Matches) -> Steps[Iterator[Document]]:
    found: list[bytes] = []
    held = Hold()
    while not matches.is_finished:
        page = yield from matches.next_page()
        found += [stored.row.value for stored in page]
        held.add(sum(len(stored.row.value) for stored in page))
        if held.size > limits.PIPELINE_BYTES_MAX:
            what = f"the pipeline needs more than {limits.PIPELINE_BYTES_MAX} bytes of documents from {namespace}"
            raise DocumentError(f"{what}; begin with a $match", Code.ExceededMemoryLimit)
    return _decoded(found, held)


def _decoded(contents: list[bytes], held: Hold) -> Iterator[Document]:
    yield from exact_documents(contents)
    held.add(-held.size)
