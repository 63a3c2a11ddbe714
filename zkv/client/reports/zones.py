"""Finds the clock of each time in a query, so that no time is compared, shifted or returned as one of another clock.

A column holds UTC in a TIMESTAMP, which has no zone, and a naive column has the same type. `AT TIME ZONE` takes a
TIMESTAMP for a local time, and returns its instant. Only from a TIMESTAMPTZ does it compute the local time, which is a
TIMESTAMP again.
"""

from collections.abc import Container, Sequence
from datetime import datetime, timedelta
from enum import Enum, auto
from itertools import combinations
from typing import Final

from zkv.client.reports.casts import TIMESTAMPS, precisions
from zkv.client.reports.expressions import COLUMN, Expressions, Path, constants, is_cast, name_of, scalars, type_of
from zkv.client.reports.plans import Node, nodes
from zkv.client.reports.syntax_trees import Syntax
from zkv.client.reports.tables import Need
from zkv.errors import InvalidRequest

Place = tuple[int | str, ...]  # the position of a column of the result, and a path within it
UTC_NAME: Final = "UTC"
_EPOCH: Final = datetime.fromisoformat("1970-01-01")
_UTC_MICROSECONDS: Final = 1_234_567_890_123_451
_NAIVE_MICROSECONDS: Final = 1_234_567_890_123_452
# The plan is made with these in place of the datetimes among the values. So it shows where each kind is used.
UTC_MARK: Final = _EPOCH + timedelta(microseconds=_UTC_MICROSECONDS)
NAIVE_MARK: Final = _EPOCH + timedelta(microseconds=_NAIVE_MICROSECONDS)
_ZONED: Final = ("TIMESTAMP WITH TIME ZONE", "TIMESTAMPTZ_NS")
_INSTANTS: Final = (*TIMESTAMPS, *_ZONED)
_TIMES: Final = (*_INSTANTS, "DATE")
_HIDING: Final = ("UNION", "VARIANT")
_TODAY: Final = ("current_date", "today", "current_localtime", "get_current_time")
_NOW: Final = ("current_localtimestamp", "localtimestamp")
_PRESENT: Final = (
    *(*_TODAY, *_NOW, "now", "ago", "current_timestamp", "get_current_timestamp", "transaction_timestamp"),
    *("current_time", "localtime"),
)
_DIFFERENCES: Final = ("-", "subtract", "age", "date_diff", "datediff", "date_sub", "datesub")


class _Clock(Enum):
    UTC = auto()
    TODAY = auto()  # the date or the time of day in UTC
    STATED_UTC = auto()  # the result of `AT TIME ZONE 'UTC'`, which a query may take for a naive time
    LOCAL = auto()
    NAIVE = auto()


_IN_UTC: Final = {_Clock.UTC, _Clock.TODAY}
_WITHOUT_ZONE: Final = {_Clock.LOCAL, _Clock.NAIVE}


def has_other_clocks(parsed: Sequence[Node], needs: Sequence[Need]) -> bool:
    """Whether a query reads a naive field, or has `AT TIME ZONE`."""
    kinds = {kind for need in needs for column in need.used for _, kind in column.type.times}
    return "naive" in kinds or any(_called(one) == "timezone" for one in parsed)


def with_visible_times(syntax: Syntax, query: str, parameters: Container[str]) -> str:
    """Return a query whose plan shows where the present time and these parameters are used.

    DuckDB computes an argument such as `current_date - 7` while it binds a query, unless that depends on chance.
    """
    tree = syntax.tree(query)
    hidden = [one for one in nodes(tree) if _called(one) in _PRESENT or one.get("identifier", "").lower() in parameters]
    hidden += [node["arguments"][-1]["expression"] for node in nodes(tree) if _shifts_a_literal(node)]
    for node in hidden:
        syntax.wrap(node, "CASE WHEN random() > 1 THEN NULL END", "else_expr")
    return syntax.text(tree)


def _called(parsed: Node) -> str:
    """Return the name of a parsed function. One without parentheses is parsed as a column."""
    return str(parsed.get("function_name") or ".".join(parsed.get("column_names", []))).lower()


def _shifts_a_literal(parsed: Node) -> bool:
    is_shift = parsed.get("class") == "FUNCTION" and _called(parsed) == "timezone"
    return is_shift and all(one.get("class") != "COLUMN_REF" for one in nodes(parsed))


class Clocks:
    """The clocks of a plan that was made with the marks."""

    def __init__(self, plan: Expressions, needs: Sequence[Need]) -> None:
        self._plan = plan
        self._columns = {
            (need.table.name, column.name): {
                path: _Clock.NAIVE if kind == "naive" else _Clock.UTC for path, kind in column.type.times
            }
            for need in needs
            for column in need.used
        }
        own = [self._own(one, ()) for one in plan.nodes if "expression_class" in one]
        self._has_others = bool(_WITHOUT_ZONE & set().union(*own, *(one.values() for one in self._columns.values())))

    def require_fit(self) -> None:
        """Raise InvalidRequest if the query shifts a time the wrong way, or compares the times of two clocks."""
        for call in [one for one in self._plan.calls if _zone_of(one) not in (None, UTC_NAME)]:
            time = call["children"][1]
            if type_of(time)["id"] in TIMESTAMPS and self._of(time) & {_Clock.UTC, _Clock.STATED_UTC}:
                what = "AT TIME ZONE would take a TIMESTAMP in UTC for a local time, and shift it the wrong way"
                raise InvalidRequest(what, advice="write `made::TIMESTAMPTZ AT TIME ZONE ...`")
        if not self._has_others:
            return
        pairs = [(left, right) for _, left, right in self._plan.comparisons]
        for call in [one for one in self._plan.calls if name_of(one) in _DIFFERENCES]:
            implied = [{"type": "today"}] if name_of(call) == "age" and len(call["children"]) == 1 else []
            pairs += combinations(call["children"] + implied, 2)
        for pair in pairs:
            self._require_comparable(*pair)
            self._require_comparable(*reversed(pair))

    def require_returned_zones(self) -> None:
        """Raise InvalidRequest if the result has a TIMESTAMP in UTC within a UNION or VARIANT, which hides its type."""
        traced = [node for one in self._plan.outputs for node, _ in self._plan.trace(one, _hides_types)]
        for holder in [one for one in traced if type_of(one)["id"] in _HIDING or (is_cast(one) and _hides_types(one))]:
            for time in [one for one, _ in self._plan.inputs(holder) if _has(one, TIMESTAMPS)]:
                clocks = self._of(time)
                if not _hides_types(time) and (clocks - _WITHOUT_ZONE or not (clocks or self._has_others)):
                    what = "a time within a UNION or VARIANT value would return without its zone"
                    raise InvalidRequest(what, advice="cast the time first, as in `made::TIMESTAMPTZ::VARIANT`")

    def naive_places(self) -> frozenset[Place]:
        """Return where the result has a TIMESTAMP that is not in UTC. Raises InvalidRequest if it can be either.

        A literal has no clock. It counts as UTC if all times of the query do.
        """
        found: set[Place] = set()
        for at, output in enumerate(self._plan.outputs if self._has_others else ()):
            for path in _paths(type_of(output)):
                clocks = self._of(output, path)
                if clocks & _IN_UTC and clocks & _WITHOUT_ZONE:
                    what = f"a time in column {at + 1} of the result could be either in UTC, or local or naive"
                    raise InvalidRequest(what, advice="bring its parts to one clock with AT TIME ZONE")
                if clocks & _WITHOUT_ZONE or not clocks:
                    found.add((at, *path))
        return frozenset(found)

    def _require_comparable(self, one: Node, other: Node) -> None:
        if _Clock.NAIVE in self._of(one) and self._of(other) & _IN_UTC:
            what = "the report compares a naive time with one that has a time zone, as now() and current_date do"
        elif _Clock.LOCAL in self._of(one, whole=True) and _Clock.UTC in self._of(other, whole=True):
            what = "the report compares a local time with one that has the time zone UTC"
        else:
            return
        advice = "give a value as the model has it, or name the zone, as in `now() AT TIME ZONE 'Europe/Berlin'`"
        raise InvalidRequest(what, advice=advice)

    def _of(self, expression: Node, path: Path = (), *, whole: bool = False) -> set[_Clock]:
        """Return the clocks of an expression. Unless `whole`, a date, number or text has that of its time."""

        def counts(node: Node) -> bool:
            return not whole or _has(node, _INSTANTS)

        def follows(node: Node) -> bool:
            return counts(node) and not self._own(node, ()) and (_has(node, _TIMES) or _reads_time(node))

        traced = self._plan.trace(expression, follows, path)
        return {clock for node, inner in traced if counts(node) for clock in self._own(node, inner)}

    def _own(self, node: Node, path: Path) -> set[_Clock]:
        """Return the clocks that a node has by itself, and not from its inputs."""
        name, kind = name_of(node), type_of(node)["id"]
        if name == COLUMN:
            clocks = self._columns.get((node["table"], node["name"]), {})
            known = [path[at:] for at in range(len(path) + 1) if path[at:] in clocks]  # a function can add names
            return {clocks[known[0]]} if known else set(clocks.values())
        if (zone := _zone_of(node)) is not None and kind in _INSTANTS:
            return {_Clock.UTC if kind in _ZONED else _Clock.STATED_UTC if zone == UTC_NAME else _Clock.LOCAL}
        if name in _TODAY or name in _NOW:
            return {_Clock.TODAY if name in _TODAY else _Clock.UTC}
        if not _has(node, _TIMES):
            return set()
        inputs = [one for one, _ in self._plan.inputs(node)]
        if kind in _ZONED and not any(_has(one, _TIMES) for one in inputs):
            return {_Clock.UTC}
        if is_cast(node) and any(one.has_zone for one in precisions(inputs[0])):
            return {_Clock.UTC}
        marks = {_UTC_MICROSECONDS: _Clock.UTC, _NAIVE_MICROSECONDS: _Clock.NAIVE}
        return {marks[one] for one in constants(node) if one in marks}


def _zone_of(node: Node) -> str | None:
    """Return the zone of `AT TIME ZONE`, which is "" unless it is constant. Return None for any other node."""
    if name_of(node) != "timezone" or len(node["children"]) != 2:
        return None
    return "".join(map(str, constants(node["children"][0])))


def _has(node: Node, types: Sequence[str]) -> bool:
    return any(one in types for one in scalars(type_of(node)))


def _hides_types(node: Node) -> bool:
    return any(one.get("id") in _HIDING for one in nodes(type_of(node)))


def _reads_time(node: Node) -> bool:
    """Whether a node can pass on a part of one time, as `year` and `epoch` do."""
    if node["type"] in ("BOUND_REF", "BOUND_COLUMN_REF", "ONE_OF", "OPERATOR_CAST"):
        return True
    return (
        node["type"] == "BOUND_FUNCTION" and sum(type_of(one)["id"] in _TIMES for one in node.get("children", [])) == 1
    )


def _paths(kind: Node) -> list[Path]:
    """List the paths to the times in a type."""
    info = kind.get("type_info") or {}
    if kind["id"] == "MAP":
        return [path for one in info["child_type"]["type_info"]["child_types"] for path in _paths(one["second"])]
    if kind["id"] == "STRUCT":
        return [(one["first"].lower(), *path) for one in info["child_types"] for path in _paths(one["second"])]
    if "child_type" in info:
        return _paths(info["child_type"])
    return [()] if any(one in _INSTANTS for one in scalars(kind)) else []
