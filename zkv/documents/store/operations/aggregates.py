"""Runs pipelines: reads the documents that they need, and passes the results on."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

from zkv.core.access.rules import Right
from zkv.documents.aggregation.group_firsts import Firsts, group_firsts
from zkv.documents.aggregation.output import Output
from zkv.documents.aggregation.pipeline import Pipeline, compile_pipeline
from zkv.documents.aggregation.stage import Find
from zkv.documents.aggregation.stages.selecting import parse_sample
from zkv.documents.aggregation.used_paths import pipeline_paths
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import variables_of
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.catalogue.time_of_day import FixedTime
from zkv.documents.store.copies import asks, attempts
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.counts import collection_stats, count
from zkv.documents.store.operations.explanations import Verbosity, explain_copy_of_count, explain_pipeline
from zkv.documents.store.operations.foreign_collections import Foreign
from zkv.documents.store.operations.index_statistics import index_stats
from zkv.documents.store.operations.out_and_merge import merge, replace_collection
from zkv.documents.store.operations.statistics_stages import scaled, stage_scale
from zkv.documents.store.planning.distinct_plans import array_guards, jumps_far
from zkv.documents.store.planning.min_max import Hint
from zkv.documents.store.queries.cursors import Cursor, ResultCursor
from zkv.documents.store.queries.form_matches import matches_of
from zkv.documents.store.queries.pipeline_cursor import PipelineCursor, PipelineRun, all_results
from zkv.documents.store.reading.plan_choice import PlanChoice
from zkv.documents.store.reading.query_execution import Query
from zkv.documents.store.sources.bare_ids import ID_PROJECTION
from zkv.errors import NoSuchTable

NO_COLLECTION: Final = "$cmd.aggregate"  # the source of a pipeline on a database


def aggregate(
    state: StoreState,
    namespace: Namespace,
    stages: Any,
    let: Mapping[str, Any] | None,
    hint: Hint = None,
    verbosity: Verbosity | None = None,
) -> Steps[Cursor]:
    """Run a pipeline, and return a cursor with its results.

    The cursor is empty if `$out` or `$merge` stores the results. With `verbosity`, it has the explanation instead.
    """
    environment = state.environment()
    stages = yield from Foreign(state, namespace.database).with_location_key(namespace.collection, stages)
    is_ordered = None if hint else partial(_is_ordered, state, namespace)
    has_form = state.form is not None  # then only the query can tell what is stored from what the caller sees
    pipeline = compile_pipeline(stages, let, variables_of(environment), is_ordered, takes_expr=has_form)
    sample = parse_sample(stages[0]["$sample"]) if stages and "$sample" in stages[0] and not hint else 0
    only_ids = pipeline.counting is None and _needs_only_ids(pipeline)
    query = Query(*pipeline.pushed, hint=hint, collation=state.collation, sample=sample, needs_only_ids=only_ids)
    if has_form:
        query = query._replace(variables=variables_of(environment, pipeline.constants))
    require_rights(state, namespace, pipeline)
    writing = state
    if pipeline.foreign:  # its joins see the same documents as expired
        state = state._replace(given_time=FixedTime(state.time))
    foreign = Foreign(state, namespace.database)
    start = partial(pipeline.run, foreign=foreign, environment=environment, disk=state.disk)
    has_documents = bool(stages) and "$documents" in stages[0]  # then the collection is not read
    if pipeline.source is None and (firsts := group_firsts(pipeline.pushed, pipeline.stages.parsed)) is not None:
        query = yield from _with_jumps(state, namespace, query, firsts)
    if verbosity is not None:
        read = None if has_documents or pipeline.source is not None else query
        explained = yield from explain_pipeline(state, namespace, read, pipeline, start, foreign, verbosity)
        return ResultCursor(iter([explained | (yield from _of_copy(state, namespace, read, pipeline))]))
    if has_documents:
        run = PipelineRun(None, start)
    elif pipeline.source is not None:
        documents = yield from _source(state, namespace, *pipeline.source)
        run = PipelineRun(None, lambda _: start(documents))
    elif pipeline.counting is not None:
        found = yield from count(state, namespace, query._replace(sort={}))
        run = PipelineRun(None, lambda _: pipeline.run_count(found, foreign, environment, state.disk))
    else:
        matches, ask = matches_of(state, namespace, query), asks.documents_of(pipeline)
        matches.lacks_copy = ask if isinstance(ask, str) and state.client.copies is not None else None
        run = PipelineRun(matches, start, pipeline.stages.parsed, None if isinstance(ask, str) else ask)
    if pipeline.output is None:
        return PipelineCursor(run)
    results = yield from all_results(run, state.required_disk)
    target = _target(state, namespace, pipeline.output)
    if pipeline.output.replaces_collection:
        yield from replace_collection(state, target, results)
    else:
        yield from merge(writing, target, pipeline.output, results)
    return ResultCursor(iter(()))


def _of_copy(state: StoreState, namespace: Namespace, query: Query | None, pipeline: Pipeline) -> Steps[Document]:
    """Explain whether a copy would supply the documents of the pipeline, whose query this is."""
    if query is None:
        return {}
    if pipeline.counting is not None:
        return (yield from explain_copy_of_count(state, namespace, query))
    return (yield from attempts.explained(matches_of(state, namespace, query), asks.documents_of(pipeline)))


def require_rights(state: StoreState, namespace: Namespace, pipeline: Pipeline) -> None:
    """Check the rights on all collections of a pipeline before it does any work. Raises AccessDeniedError.

    The catalogue would check each right only when a stage opens that collection.
    """
    require, output = state.catalogue.authority.require, pipeline.output
    if namespace.collection != NO_COLLECTION:
        require(Right.READ, namespace)
    for name in pipeline.foreign:
        require(Right.READ, state.joined(namespace.database, name))
    if output is not None:
        require(Right.WRITE, _target(state, namespace, output))


def require_one_database(state: StoreState, view: Namespace, pipeline: Pipeline) -> None:
    """Raise DocumentError if a pipeline on a view means a tenant's collection, which the view's stages must not get."""
    names = list(pipeline.foreign)
    if pipeline.output is not None and not pipeline.output.database:
        names.append(pipeline.output.collection)
    for name in names:
        if state.joined(view.database, name).database != view.database:
            what = f"a pipeline on the view {view} cannot use the tenant's collection {name}; begin on that one"
            raise DocumentError(what, Code.OptionNotSupportedOnView)


def _target(state: StoreState, source: Namespace, output: Output) -> Namespace:
    if output.database:
        return Namespace(output.database, output.collection)
    return state.joined(source.database, output.collection)


def _is_ordered(state: StoreState, namespace: Namespace, query: Find) -> bool:
    """Whether the best plan of the query needs no sort in memory, by the indexes of the cached collection."""
    collection = state.catalogue.known(namespace)
    if collection is None:
        return False
    try:
        choice = PlanChoice(state, namespace, Query(*query, collation=state.collation))
        return choice.plans_for(collection)[0].is_sorted
    except DocumentError:  # the cached collection can lack an index that the query needs
        return False


def _with_jumps(state: StoreState, namespace: Namespace, query: Query, firsts: Firsts) -> Steps[Query]:
    """Let the query read only the first document of each group, if that is likely to be cheaper.

    Those documents are sorted in memory, which without a disk could fail where the order of an index would not.
    """
    collection = state.catalogue.known(namespace)
    if collection is None or array_guards(collection, firsts.paths) is None or (query.sort and state.disk is None):
        return query
    jumping = query._replace(distinct=firsts, needs_only_ids=False)
    try:
        choice = PlanChoice(state, namespace, jumping)
        plan = choice.plans_for(collection)[0]
    except DocumentError:  # as in `_is_ordered`
        return query
    with suppress(NoSuchTable):
        if (yield from jumps_far(plan, collection, choice.buckets or range(len(collection.prefixes)), state.run_all)):
            return jumping
    return query


def _needs_only_ids(pipeline: Pipeline) -> bool:
    """Whether the stages after the query surely read no field but `_id`."""
    stages = pipeline.stages.parsed
    paths = pipeline_paths(stages)
    return ("$project", ID_PROJECTION) in stages[:1] or (paths is not None and paths <= {"_id"})


def _source(state: StoreState, namespace: Namespace, name: str, options: Any) -> Steps[Iterable[Document]]:
    """Compute the input of a pipeline that begins with `$collStats` or `$indexStats`, which read no documents."""
    if name == "$collStats":
        scale = stage_scale(options)
        stats = scaled((yield from collection_stats(state, namespace)), scale)
        return [{"ns": str(namespace), "count": stats["count"], "storageStats": stats}]
    if name == "$indexStats":
        return (yield from index_stats(state, namespace))
    raise DocumentError(f"the stage {name} is not supported", Code.NotImplemented)
