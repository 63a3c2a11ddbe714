"""Builds the replies of `explain` for queries, counts and pipelines: their plans, and what a run has read."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import Enum
from typing import Any

from bson import Int64

from zkv.documents.aggregation.pipeline import Pipeline
from zkv.documents.aggregation.stage import Collections, Item, OwnStage, Wait
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.copies import asks, attempts
from zkv.documents.store.copies.attempts import Ask
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.counts import count, is_total
from zkv.documents.store.planning.min_max import hint_of
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.queries.form_matches import matches_of
from zkv.documents.store.queries.pipeline_cursor import PipelineRun
from zkv.documents.store.reading.plan_stages import count_stages, stages
from zkv.documents.store.reading.query_execution import Matches, Query
from zkv.documents.store.sources.bare_ids import ID_PROJECTION


class Verbosity(Enum):
    """How much the explanation of a pipeline has. With EXECUTION, the pipeline runs, but stores nothing."""

    PLAN = "queryPlanner"
    EXECUTION = "executionStats"


def explain_pipeline(
    state: StoreState,
    namespace: Namespace,
    query: Query | None,
    pipeline: Pipeline,
    start: Callable[[Iterable[Item]], Iterator[Item]],
    foreign: Collections,
    verbosity: Verbosity,
) -> Steps[Document]:
    """Explain a pipeline: the plan of its query, and the later stages. `query` is None if it reads no collection."""
    parsed = [*([pipeline.source] if pipeline.source is not None else []), *pipeline.stages.parsed, *pipeline.last]
    later: list[Document] = [{name: _shown(name, spec)} for name, spec in parsed]
    if query is None:
        return {"stages": later}
    executes = verbosity is Verbosity.EXECUTION
    if pipeline.counting is not None:
        return {"stages": [{"$cursor": (yield from explain_count(state, namespace, query, executes=executes))}, *later]}
    if not executes or not later:
        first = yield from explain(state, namespace, query, {}, executes=executes)
        return {"stages": [{"$cursor": first}, *later]} if later else first
    matches, counts, started_ms = matches_of(state, namespace, query), _Counts(), state.environment().now_ms
    run = PipelineRun(matches, lambda items: start(map(counts.given, items)))
    yield from run.advance(counts.keep, counts.forget)
    statistics = _statistics(matches, counts.documents, state.environment().now_ms - started_ms)
    first = _explained(namespace, query, matches, lambda plan: stages(plan, query, {}), statistics)
    later[-1]["nReturned"] = Int64(0 if pipeline.last else counts.results)
    if pipeline.foreign:
        later[-1]["totalDocsExamined"] = Int64(foreign.documents_examined)
    return {"stages": [{"$cursor": first}, *later]}


def _shown(name: str, spec: Any) -> Any:
    if isinstance(spec, OwnStage):
        return spec.shown
    return {"path": spec} if name == "$unwind" and isinstance(spec, str) else spec


class _Counts:
    """Counts the documents that go into a pipeline, and the results that come out."""

    documents = results = 0

    def given(self, item: Item) -> Item:
        self.documents += not isinstance(item, Wait)
        return item

    def keep(self, _: bytes) -> bool:
        self.results += 1
        return False

    def forget(self) -> None:
        self.documents = self.results = 0


def explain(
    state: StoreState, namespace: Namespace, query: Query, projection: Mapping[str, Any], *, executes: bool
) -> Steps[Document]:
    """Explain the plans of a query. With `executes`, also run it and report what it has read."""
    collection = yield from state.catalogue.current(namespace)
    matches = matches_of(state, namespace, query._replace(needs_only_ids=projection == ID_PROJECTION))
    if not executes and collection is not None:
        yield from matches.choose(collection)
    statistics = (yield from _execute(state, matches)) if executes else None
    return _explained(namespace, query, matches, lambda plan: stages(plan, query, projection), statistics)


def explain_count(state: StoreState, namespace: Namespace, query: Query, *, executes: bool) -> Steps[Document]:
    """Explain the plans of a count. With `executes`, also run it and report what it has read."""
    collection, query = (yield from state.catalogue.current(namespace)), query._replace(sort={})
    matches, started_ms = matches_of(state, namespace, query), state.environment().now_ms
    counted, statistics = {}, None
    if executes:
        counted["nCounted"] = yield from count(state, namespace, query, matches)
        statistics = _statistics(matches, 0, state.environment().now_ms - started_ms)
    elif collection is not None and not is_total(query) and (yield from matches.covered_plan(collection)) is None:
        yield from matches.choose(collection)
    unplanned = "EOF" if collection is None else "RECORD_STORE_FAST_COUNT"
    result = _explained(namespace, query, matches, lambda plan: count_stages(plan, query), statistics, unplanned)
    if executes:
        result["executionStats"]["executionStages"] |= counted
    return result


def with_copy(
    state: StoreState, namespace: Namespace, name: str, query: Query, steps: Steps[Document], batch_size: int | None
) -> Steps[Document]:
    """Add to the explanation of a `find`, `count` or `distinct` whether a copy would answer that command."""
    explanation = yield from steps
    if name == "count":
        return explanation | (yield from explain_copy_of_count(state, namespace, query))
    results = asks.results(batch_size or limits.PAGE_ROWS, limits.PAGE_BYTES)
    ask = asks.distinct(str(query.distinct)) if name == "distinct" else results
    return explanation | (yield from attempts.explained(matches_of(state, namespace, query), ask))


def explain_copy_of_count(state: StoreState, namespace: Namespace, query: Query) -> Steps[Document]:
    """Return the field that says whether a copy would answer a count."""
    ask: Ask[int] | str = "the collection stores the number of its documents" if is_total(query) else asks.count
    return attempts.explained(matches_of(state, namespace, query._replace(sort={})), ask, counts=True)


def _explained(
    namespace: Namespace,
    query: Query,
    matches: Matches,
    shown: Callable[[Plan], Document],
    statistics: Document | None,
    unplanned: str = "EOF",
) -> Document:
    """Build the reply of `explain`. The winning plan is the one that ended the run, or else would begin it."""
    winner = matches.plan
    stage = {"stage": unplanned} if winner is None else shown(winner)
    rejected = [shown(plan) for plan in matches.plans if winner is not None and plan is not winner]
    if winner is not None and matches.placed is not None:
        stage = _in_buckets(stage, winner, matches.placed, matches.buckets)
    planner = {"namespace": str(namespace), "parsedQuery": dict(query.filter), "winningPlan": stage}
    result = {"queryPlanner": planner | {"rejectedPlans": rejected}}
    if statistics is not None:
        result["executionStats"] = statistics | {"executionStages": stage | {"nReturned": statistics["nReturned"]}}
    return result


def _in_buckets(stage: Document, plan: Plan, collection: Collection, buckets: Sequence[int]) -> Document:
    """Wrap a stage as a mongos does, with a bucket in place of each shard.

    A look-up by `_id` asks the buckets with its locators. Only these know which buckets it asks next.
    """
    is_located = bool(plan.ids) and len(buckets) > 1
    asked = sorted(
        set(map(collection.bucket, plan.ids or ()) if is_located else plan.scanned_buckets(collection, buckets))
    )
    return {
        "stage": "SINGLE_SHARD" if len(asked) == 1 and not is_located else "SHARD_MERGE",
        "buckets": asked,
        "followsLocators": is_located,
        "shards": [{"shardName": f"bucket {bucket}", "winningPlan": stage} for bucket in asked],
    }


def query_of(command: Mapping[str, Any]) -> Query:
    """The query of a command that reads documents or chooses them for a change. Raises DocumentError."""
    name = next(iter(command), "")
    if name in ("find", "count"):
        skip, limit = int(command.get("skip") or 0), abs(int(command.get("limit") or 0))
        spec = command.get("filter" if name == "find" else "query") or {}
        return Query(spec, command.get("sort") or {}, max(skip, 0), limit, hint_of(command))
    if name == "distinct":
        return Query(command.get("query") or {}, hint=command.get("hint"), distinct=str(command.get("key", "")))
    if name in ("findAndModify", "findandmodify"):
        return Query(command.get("query") or {}, command.get("sort") or {}, limit=1, hint=command.get("hint"))
    if name in ("update", "delete") and (statements := command.get(f"{name}s")):
        if statements[0].get("q") is None:
            raise DocumentError(f"BSON field '{name}.{name}s.q' is missing but a required field", 40414)
        first = statements[0]
        is_single = not first.get("multi") if name == "update" else bool(first.get("limit"))
        return Query(first["q"], limit=int(is_single), hint=first.get("hint"))
    raise DocumentError(f"cannot explain the command {name}", Code.CommandNotSupported)


def _execute(state: StoreState, matches: Matches) -> Steps[Document]:
    started_ms = state.environment().now_ms
    returned = 0
    while not matches.is_finished:
        returned += len((yield from matches.next_page()))
    return _statistics(matches, returned, state.environment().now_ms - started_ms)


def _statistics(matches: Matches, returned: int, time_ms: int) -> Document:
    return {
        "executionSuccess": True,
        "nReturned": returned,
        "executionTimeMillis": time_ms,
        "totalKeysExamined": matches.keys_examined,
        "totalDocsExamined": matches.documents_examined,
    }
