"""Chooses the types with which a query sees its decimals, and refuses a query that would change or misread a value."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from zkv.client.reports.casts import Casts, scales_of_literals
from zkv.client.reports.comparisons import require_comparable
from zkv.client.reports.decimals import ColumnDigits
from zkv.client.reports.expressions import Expressions
from zkv.client.reports.json_groups import Source, json_groups
from zkv.client.reports.medians import require_no_rounded_medians, rounded_medians, with_float_medians
from zkv.client.reports.parameters import Parameters, with_cut_times, with_marked_times
from zkv.client.reports.plans import Binder, Node, bound, nodes
from zkv.client.reports.results import Query
from zkv.client.reports.stored_tables import StoredTable
from zkv.client.reports.summaries import is_summary, without_bounds_of_json
from zkv.client.reports.syntax_trees import Syntax
from zkv.client.reports.tables import Need
from zkv.client.reports.typed_forms import is_bare_cast, is_sum, with_exact_casts, with_short_sums
from zkv.client.reports.zones import Clocks, Place, has_other_clocks, with_visible_times
from zkv.errors import InvalidRequest

if TYPE_CHECKING:
    from duckdb import DuckDBPyConnection

# Gives a connection whose empty tables have these digits.
type Planner = Callable[[ColumnDigits], AbstractContextManager[Binder]]


class TypedQuery(NamedTuple):
    """A query that is exact on tables with these `digits`. See `Query` for `naive_places`."""

    statement: Any
    digits: ColumnDigits
    naive_places: frozenset[Place]
    cuts_times: bool
    json_groups: list[frozenset[Source]]

    def on(self, connection: "DuckDBPyConnection", parameters: Parameters) -> Query:
        """Return what runs on a copy. If a table cuts datetimes to milliseconds, the values are cut as in a filter."""
        values = with_cut_times(parameters.values) if self.cuts_times else parameters.values
        return Query(connection, self.statement, values, self.naive_places)


class _Bound(NamedTuple):
    statement: Any
    digits: ColumnDigits
    parsed: list[Node]
    plan: Expressions
    casts: Casts


def require_fit(needs: Sequence[Need], parameters: Parameters) -> None:
    """Raise InvalidRequest if a value cannot fit the columns, whatever data they have."""
    if parameters.has_microseconds and len(_cut_times(needs)) > 1:
        what = "a datetime among the values has microseconds, which only some of the collections cut off"
        raise InvalidRequest(what, advice="remove them with `.replace(microsecond=0)`")


def digits_of(needs: Sequence[Need], tables: Mapping[str, StoredTable]) -> ColumnDigits:
    """Return the digits of the columns that a report reads."""
    return ColumnDigits([one for need in needs for one in tables[need.table.name].digits_of(need.used)])


def typed_query(
    planner: Planner, query: str, needs: Sequence[Need], parameters: Parameters, digits: ColumnDigits
) -> TypedQuery:
    """Check a query. The result holds for all values with the same `form`. Raises InvalidRequest."""
    values = with_marked_times(parameters.values)
    bind = partial(_bind, planner, query, values)
    statement, digits, parsed, plan, casts = _without_rounding(bind, digits, parameters.scales)
    casts.require_kept_zones()
    casts.require_kept_places()
    casts.require_exact_halves()
    require_comparable(plan, casts, digits, is_summary=any(map(is_summary, parsed)))
    groups = json_groups(plan, parsed, needs)
    if parameters.has_naive_time or has_other_clocks(parsed, needs):
        with suppress(InvalidRequest), planner(digits) as binder:  # some arguments must be constants
            visible = with_visible_times(Syntax(binder), statement.query, parameters.with_times)
            plan = Expressions(bound(binder, visible, values)[1])
    clocks = Clocks(plan, needs)
    clocks.require_fit()
    clocks.require_returned_zones()
    return TypedQuery(statement, digits, clocks.naive_places(), True in _cut_times(needs), groups)


def _without_rounding(bind: Callable[..., _Bound], digits: ColumnDigits, scales: set[int]) -> _Bound:
    """Each column has its own scale. If DuckDB would round one to fit another, the shorter ones get more places.

    If that does not help, the sums get fewer digits before the point.
    """
    own = bind(digits)
    if (refusal := own.casts.rounding()) is None:
        return own
    scales = scales | scales_of_literals(own.parsed) | {one.scale for one in digits}
    wider = dict.fromkeys(map(digits.with_scale, sorted(scales)))
    attempts = [partial(bind, one) for one in wider if one != digits]
    if any(map(is_sum, own.parsed)):
        attempts.append(partial(bind, digits, shortens_sums=True))
    for attempt in attempts:
        with suppress(InvalidRequest):  # a product needs too many places
            if (found := attempt()).casts.rounding() is None:
                return found
    raise refusal


def _bind(planner: Planner, query: str, values: Any, digits: ColumnDigits, *, shortens_sums: bool = False) -> _Bound:
    with planner(digits) as binder:
        parsed, operators = bound(binder, query, values)
        if rounded_medians(operators):
            query = with_float_medians(binder, query, values)
            parsed, operators = bound(binder, query, values)
            require_no_rounded_medians(operators)
        if any(map(is_bare_cast, parsed)):
            query = with_exact_casts(binder, query, values)
            parsed, operators = bound(binder, query, values)
        if shortens_sums:
            query = with_short_sums(binder, query, values)
            parsed, operators = bound(binder, query, values)
        if any(map(is_summary, parsed)) and any(one.get("alias") == "JSON" for one in nodes(operators)):
            query = without_bounds_of_json(Syntax(binder), query)
            parsed, operators = bound(binder, query, values)
        [statement] = binder.extract_statements(query)
    plan = Expressions(operators)
    return _Bound(statement, digits, parsed, plan, Casts(parsed, plan))


def _cut_times(needs: Sequence[Need]) -> set[bool]:
    return {need.table.cuts_times for need in needs if any(one.type.times for one in need.used)}
