"""Compiles a pipeline and runs it over documents."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from zkv.documents.aggregation.output import Output, compile_output
from zkv.documents.aggregation.pushdown import Count, counting_stage, leading_find
from zkv.documents.aggregation.reordering import IsOrdered, reordered
from zkv.documents.aggregation.stage import (
    Collections,
    Context,
    Find,
    Item,
    OwnStage,
    ParsedStages,
    Scope,
    Stage,
    Stages,
    check_length,
    parse_stage,
)
from zkv.documents.aggregation.stages import geo_near, grouping, joining, selecting, shaping, windowing
from zkv.documents.environment import Environment
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import Variables, define_variables, variables_of
from zkv.documents.meter import each
from zkv.documents.scalars.nesting_depth import check_depth
from zkv.documents.spilling.temporary_files import Disk
from zkv.documents.text.scores import scored_stages

STAGES: Final[dict[str, Callable[[Any, Scope], Stage]]] = {
    **shaping.STAGES,
    **selecting.STAGES,
    **grouping.STAGES,
    **joining.STAGES,
    **windowing.STAGES,
    **geo_near.STAGES,
}
# The first stage can take the place of the collection's documents. The store or the gateway provides what these return.
SOURCES: Final = frozenset(("$collStats", "$indexStats", "$currentOp", "$listSessions", "$listLocalSessions"))
_OUTPUTS = ("$out", "$merge")
_FIRST_ONLY = SOURCES | {"$documents", "$geoNear", "$changeStream"}


class Pipeline(NamedTuple):
    """A compiled pipeline. The store runs the query `pushed`, and passes its documents to `run`.

    Fields:

    - `pushed`: the query that replaces the first stages. `stages`: the remaining ones.
    - `foreign`: the other collections that the stages read.
    - `output`: the final `$out` or `$merge`, if any.
    - `source`: a first stage such as `$collStats`, whose documents the caller supplies instead of the collection's.
    - `counting`: if set, the number of matching documents is enough, and the store calls `run_count`.
    - `constants`: the variables of the command, including those of `let`.
    """

    pushed: Find
    foreign: tuple[str, ...]
    output: Output | None
    source: tuple[str, Any] | None
    counting: Count | None
    stages: Stages
    constants: Mapping[str, Any]
    last: ParsedStages  # the stage of `output`, if there is one

    def run(
        self, items: Iterable[Item], foreign: Collections, environment: Environment, disk: Disk | None
    ) -> Iterator[Item]:
        """Pass `items`, the documents that the query `pushed` has found, through the remaining stages, lazily."""
        return self.stages(Context(foreign, variables_of(environment, self.constants), disk, {})).run(items)

    def run_count(
        self, count: int, foreign: Collections, environment: Environment, disk: Disk | None
    ) -> Iterator[Item]:
        """Return the results of the pipeline from only the `count` of the documents that `pushed` matches.

        The stage `counting` is computed from that number, and the later stages run as usual.
        """
        assert self.counting is not None
        return self._replace(stages=self.stages.after(1)).run(self.counting.of(count), foreign, environment, disk)


def compile_pipeline(
    stages: Any,
    let: Mapping[str, Any] | None = None,
    variables: Variables | None = None,
    is_ordered: IsOrdered | None = None,
    *,
    takes_expr: bool = False,
) -> Pipeline:
    """Compile a pipeline. `let` defines variables by expressions, which can use `variables`.

    `is_ordered` tells which sorts an index serves. A wrong answer only costs time. See `leading_find` for
    `takes_expr`.
    """
    check_depth(stages)
    parsed = _parse(stages)
    constants = define_variables(let or {}, variables or {})
    scope = Scope(frozenset(constants), _compile_stages, {})
    _compile(parsed, scope)  # checks all stages, also those that the query replaces
    source = parsed.pop(0) if parsed and parsed[0][0] in SOURCES else None
    output, last = None, []
    if parsed and parsed[-1][0] in _OUTPUTS:
        last = [parsed.pop()]
        output = compile_output(*last[0], scope.names)
    parsed = reordered(parsed, constants, is_ordered if source is None else None)
    scope = scope._replace(is_checked=True)
    pushed, rest = Find({}, {}, 0, 0), parsed
    if source is None:
        pushed, rest = leading_find(parsed, constants, takes_expr=takes_expr)
    if parsed and parsed[0][0] == geo_near.GEO_NEAR:
        pushed = geo_near.leading_near(parsed, scope, {**(variables or {}), **constants})
    counting = counting_stage(*rest[0]) if rest else None
    return Pipeline(pushed, tuple(scope.foreign), output, source, counting, _compile(rest, scope), constants, last)


def only_reads(stages: Any) -> bool:
    """Return whether a pipeline, which need not be valid, only transforms the documents of its collection.

    That is false if it begins with a special source such as `$collStats` or `$geoNear`, or ends in `$out` or `$merge`.
    """
    ends = [*stages[:1], *stages[-1:]] if isinstance(stages, list) else [None]
    return all(isinstance(stage, Mapping) and _FIRST_ONLY.union(_OUTPUTS).isdisjoint(stage) for stage in ends)


def compile_event_stages(stages: Any, names: Iterable[str]) -> Stages:
    """Compile the stages that change the events of a change stream one by one. `names`: the variables."""
    check_depth(stages)
    return _compile_stages(stages, Scope(frozenset(names), _compile_stages, {}))


def _parse(stages: Any) -> ParsedStages:
    if not isinstance(stages, list):
        raise DocumentError("A pipeline must be an array of objects", Code.TypeMismatch)
    check_length(stages)
    return _parsed(stages)


def _parsed(stages: list[Any]) -> ParsedStages:
    return geo_near.with_distances(scored_stages(list(map(parse_stage, stages))))


def _compile_stages(stages: Any, scope: Scope) -> Stages:
    """Compile the pipeline inside a stage."""
    if not scope.is_checked:
        return _compile(_parse(stages), scope)
    return _compile(reordered(_parsed(stages), {}), scope)  # moved conditions can make it longer than a user may


def _compile(stages: ParsedStages, scope: Scope) -> Stages:
    compiled: list[Stage] = []
    for place, (name, spec) in enumerate(each(stages)):
        _check_place(name, place, len(stages), scope.within)
        if name == "$limit":
            _limit_sort(stages[:place], compiled, selecting.parse_limit(spec))
        if name in STAGES:
            following = stages[place + 1] if place + 1 < len(stages) else ("", None)
            compiled.append(STAGES[name](spec, scope._replace(following=following)))
        elif isinstance(spec, OwnStage):
            compiled.append(spec.start)
        elif name not in _OUTPUTS and name not in SOURCES:
            raise DocumentError(f"the stage {name} is not supported", Code.NotImplemented)
    return Stages(stages, compiled)


def _limit_sort(before: ParsedStages, compiled: list[Stage], limit: int) -> None:
    """If the stages `before` a `$limit` end with a `$sort`, let that sort keep only the documents that are needed.

    One `$skip` may stand in between. The sort is replaced in `compiled`.
    """
    distance = 2 if before and before[-1][0] == "$skip" else 1
    if len(before) >= distance and before[-distance][0] == "$sort":
        skip = selecting.parse_skip(before[-1][1]) if distance == 2 else 0
        compiled[-distance] = selecting.first_sorted(before[-distance][1], skip + limit)


def _check_place(name: str, place: int, count: int, within: str) -> None:
    if name in _OUTPUTS and within == "$lookup":
        raise DocumentError(f"{name} is not allowed within a $lookup's sub-pipeline", 51047)
    if within and (name in _OUTPUTS or (within == "$facet" and (name == "$facet" or name in _FIRST_ONLY))):
        raise DocumentError(f"{name} is not allowed to be used within a {within} stage", 40600)
    if within and name in SOURCES:
        raise DocumentError(f"{name} is not supported within a {within} stage", Code.NotImplemented)
    if name in _OUTPUTS and place != count - 1:
        raise DocumentError(f"{name} can only be the final stage in the pipeline", 40601)
    if name in _FIRST_ONLY and place:
        raise DocumentError(
            f"{name} is only valid as the first stage in a pipeline", 40603 if name == geo_near.GEO_NEAR else 40602
        )
