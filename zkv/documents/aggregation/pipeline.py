"""Compiles a pipeline and runs it over documents."""

import functools
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from zkv.documents.aggregation.leading import Count, Find, ParsedStages, counting_stage, leading_find
from zkv.documents.aggregation.output import Output, compile_output
from zkv.documents.aggregation.reads import Join, Read, join_of
from zkv.documents.aggregation.stage import Chain, Context, Document, Scope, Stage, Stages, check_length, parse_stage
from zkv.documents.aggregation.stages import grouping, joining, selecting, shaping, windowing
from zkv.documents.environment import Environment
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import Variables, define_variables, variables_of
from zkv.documents.meter import each
from zkv.documents.scalars.depth import check_depth
from zkv.documents.text.scores import scored_stages

STAGES: Final[dict[str, Callable[[Any, Scope], Stage]]] = {
    **shaping.STAGES,
    **selecting.STAGES,
    **grouping.STAGES,
    **joining.STAGES,
    **windowing.STAGES,
}
# The first stage can take the place of the collection's documents. The store or the gateway provides what these return.
SOURCES: Final = frozenset(("$collStats", "$indexStats", "$currentOp", "$listSessions", "$listLocalSessions"))
_OUTPUTS = ("$out", "$merge")
_WITHOUT_COMPARISON = frozenset(("$skip", "$limit", "$unwind", "$sample"))
_FIRST_ONLY = SOURCES | {"$documents", "$geoNear", "$changeStream"}


class Pipeline(NamedTuple):
    """A compiled pipeline.

    `pushed` is the query that gives the documents for `run`. `foreign` names the other collections that it reads. If
    `counting` is set, their number is enough: see `run_count`. `source` is a first stage with documents of its own.
    """

    pushed: Find
    foreign: tuple[str, ...]
    output: Output | None
    source: tuple[str, Any] | None
    counting: Count | None
    stages: Stages
    stages_after_count: Stages
    constants: Mapping[str, Any]
    joins: tuple[Join, ...]

    def run(
        self, documents: Iterable[Document], foreign: Mapping[str, list[Document]], environment: Environment
    ) -> Iterator[Document]:
        """Return the results for the documents that `pushed` finds."""
        return self.start(foreign, environment).run(documents)

    def start(self, foreign: Mapping[str, list[Document]], environment: Environment) -> Chain:
        """Begin a run that gets the documents in parts."""
        return self.stages(Context(foreign, variables_of(environment, self.constants)))

    def reads(
        self, documents: list[Document] | None, environment: Environment
    ) -> Generator[Read, list[Document], dict[str, list[Document]]]:
        """Yield what to read from other collections, and take the documents found. Returns `foreign` for `run`.

        `documents` are those that `pushed` finds, or None if they are many. Then whole collections are read.
        """
        foreign: dict[str, list[Document]] = {}
        joins = () if documents is None else self.joins
        joined = {join.collection for join in joins}
        for name in self.foreign:
            if name not in joined:
                foreign[name] = yield name, {}
        context = Context(foreign, variables_of(environment, self.constants))
        for join in joins:
            foreign[join.collection] = yield join.collection, join.filter_for(documents or (), context)
        return foreign

    def run_count(
        self, count: int, foreign: Mapping[str, list[Document]], environment: Environment
    ) -> Iterator[Document]:
        """Return the results if `pushed` finds `count` documents."""
        assert self.counting is not None
        context = Context(foreign, variables_of(environment, self.constants))
        return self.stages_after_count(context).run(self.counting.of(count))


def compile_pipeline(stages: Any, let: Mapping[str, Any] | None = None, variables: Variables | None = None) -> Pipeline:
    """Compile a pipeline. `let` defines variables by expressions, which can use `variables`."""
    check_depth(stages)
    parsed = _parse(stages)
    constants = define_variables(let or {}, variables or {})
    scope = Scope(frozenset(constants), _compile_stages, {})
    _compile(parsed, scope)  # checks all stages, also those that the query replaces
    uses = scope._replace(foreign=dict(scope.foreign))
    source = parsed.pop(0) if parsed and parsed[0][0] in SOURCES else None
    output = None
    if parsed and parsed[-1][0] in _OUTPUTS:
        name, spec = parsed.pop()
        output = compile_output(name, spec, scope.names)
    pushed, rest = leading_find(parsed) if source is None else (Find({}, {}, 0, 0), parsed)
    counting = counting_stage(*rest[0]) if rest else None
    after_count = _compile(rest[1:] if counting is not None else [], scope)
    befores = [functools.partial(_compile, rest[:place], scope) for place in range(len(rest))]
    joins = [join_of(rest, place, uses, before) for place, before in enumerate(befores)]
    return Pipeline(
        pushed,
        tuple(uses.foreign),
        output,
        source,
        counting,
        _compile(rest, scope),
        after_count,
        constants,
        tuple(join for join in joins if join is not None),
    )


def check_collated_stages(stages: Any) -> None:
    """Raise DocumentError if a stage after the query can compare strings: only the query regards a collation."""
    for name, spec in leading_find(_parse(stages))[1]:
        is_plain = name in _WITHOUT_COMPARISON or (name in shaping.TRANSFORMS and not _has_operator(spec))
        if not is_plain and counting_stage(name, spec) is None:
            raise DocumentError(f"{name} is not supported with a collation", Code.NotImplemented)


def _has_operator(spec: Any) -> bool:
    if isinstance(spec, Mapping):
        return any(name.startswith("$") or _has_operator(value) for name, value in spec.items())
    return isinstance(spec, list) and any(map(_has_operator, spec))


def compile_event_stages(stages: Any, names: Iterable[str]) -> Stages:
    """Compile the stages that change the events of a change stream one by one. `names`: the variables."""
    check_depth(stages)
    return _compile_stages(stages, Scope(frozenset(names), _compile_stages, {}))


def _parse(stages: Any) -> ParsedStages:
    if not isinstance(stages, list):
        raise DocumentError("A pipeline must be an array of objects", Code.TypeMismatch)
    check_length(stages)
    return scored_stages(list(map(parse_stage, stages)))


def _compile_stages(stages: Any, scope: Scope) -> Stages:
    """Compile the pipeline inside a stage."""
    return _compile(_parse(stages), scope)


def _compile(stages: ParsedStages, scope: Scope) -> Stages:
    compiled: list[Stage] = []
    for place, (name, spec) in enumerate(each(stages)):
        _check_place(name, place, len(stages), scope.within)
        before = stages[place - 1] if place else ("", None)
        if name == "$limit" and before[0] == "$sort":
            compiled[-1] = selecting.first_sorted(before[1], selecting.parse_limit(spec))
        elif name in STAGES:
            compiled.append(STAGES[name](spec, scope))
        elif name not in _OUTPUTS and name not in SOURCES:
            raise DocumentError(f"the stage {name} is not supported", Code.NotImplemented)
    return lambda context: Chain([stage(context) for stage in each(compiled)])


def _check_place(name: str, place: int, count: int, within: str) -> None:
    if name in _OUTPUTS and within == "$lookup":
        raise DocumentError(f"{name} is not allowed within a $lookup's sub-pipeline", 51047)
    if within and (name in _OUTPUTS or (within == "$facet" and (name == "$facet" or name in _FIRST_ONLY))):
        raise DocumentError(f"{name} is not allowed to be used within a {within} stage", 40600)
    if name in _OUTPUTS and place != count - 1:
        raise DocumentError(f"{name} can only be the final stage in the pipeline", 40601)
    if name in _FIRST_ONLY and place:
        raise DocumentError(f"{name} is only valid as the first stage in a pipeline", 40602)
