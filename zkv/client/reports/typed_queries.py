"""Chooses the types with which a query sees its decimals, and refuses a query that would change or misread a value."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, NamedTuple

from zkv.client.reports.casts import require_exact
from zkv.client.reports.decimals import ColumnDigits, Digits, widest
from zkv.client.reports.limits import DECIMAL_DIGITS_MAX
from zkv.client.reports.parameters import Parameters, with_cut_times
from zkv.client.reports.plans import Binder, bound
from zkv.client.reports.results import Query
from zkv.client.reports.stored_tables import StoredTable
from zkv.client.reports.tables import Need, Table
from zkv.client.reports.zones import has_local_times, require_local_arguments
from zkv.errors import InvalidRequest

if TYPE_CHECKING:
    from duckdb import DuckDBPyConnection

# Gives a connection whose empty tables have these digits.
type Planner = Callable[[ColumnDigits], AbstractContextManager[Binder]]


class TypedQuery(NamedTuple):
    """A query that is exact on tables with these `digits`. See `Query` for `are_naive`."""

    statement: Any
    digits: ColumnDigits
    are_naive: frozenset[bool]
    cuts_times: bool

    def on(self, connection: "DuckDBPyConnection", parameters: Parameters) -> Query:
        """Return what runs on a copy. If a table cuts datetimes to milliseconds, the values are cut as in a filter."""
        values = with_cut_times(parameters.values) if self.cuts_times else parameters.values
        return Query(connection, self.statement, values, self.are_naive)


def require_fit(needs: Sequence[Need], parameters: Parameters) -> None:
    """Raise InvalidRequest if a value cannot fit the columns, whatever data they have."""
    if not parameters.are_naive:
        return
    timed = _timed(needs)
    are_naive = {one.is_naive for one in timed}
    if are_naive and not parameters.are_naive <= are_naive:
        what = f"a datetime among the values has {'a' if True in are_naive else 'no'} time zone"
        raise InvalidRequest(f"{what}, unlike those of the tables", advice="give it as the model has it")
    if len({one.cuts_times for one in timed}) > 1 and with_cut_times(parameters.values) != parameters.values:
        what = "a datetime among the values has microseconds, which only some of the collections cut off"
        raise InvalidRequest(what, advice="remove them with `.replace(microsecond=0)`")


def digits_of(needs: Sequence[Need], tables: Mapping[str, StoredTable], parameters: Parameters) -> ColumnDigits:
    """Return the digits of the decimals that a report reads. Raises InvalidRequest."""
    used = [(need.table.name, one.name) for need in needs for one in need.used if one.type.has_decimals]
    own = [tables[table].digits[column] for table, column in used]
    digits = widest([*own, parameters.digits] if own else [])
    if digits.fits:
        return ColumnDigits((table, column, digits.whole, digits.scale) for table, column in used)
    what = f"the decimals of the report need {digits.whole} digits before the point and {digits.scale} after it"
    advice = "round the values with `quantize`, or read the columns in separate reports"
    raise InvalidRequest(f"{what}, and DuckDB has {DECIMAL_DIGITS_MAX} in all", advice=advice)


def typed_query(
    planner: Planner, query: str, needs: Sequence[Need], parameters: Parameters, digits: ColumnDigits
) -> TypedQuery:
    """Check a query. The result holds for all values with the same `form`. Raises InvalidRequest."""
    with planner(digits) as connection:
        _, operators = bound(connection, query, parameters.values)
        [statement] = connection.extract_statements(query)
    require_exact(operators, widest(Digits(*one[2:]) for one in digits))
    timed = _timed(needs)
    are_naive = frozenset(one.is_naive for one in timed)
    if False in are_naive | parameters.are_naive:
        require_local_arguments(operators)
    if has_local_times(operators):
        are_naive |= {True, *parameters.are_naive}
    return TypedQuery(statement, digits, are_naive, any(one.cuts_times for one in timed))


def may_be_too_wide(needs: Sequence[Need], tables: Mapping[str, StoredTable]) -> list[str]:
    """List the tables in which a decimal that is gone can be the reason why a report has failed."""
    names = [one.table.name for one in needs]
    return [name for name in names if name in tables and tables[name].may_be_too_wide]


def _timed(needs: Sequence[Need]) -> list[Table]:
    return [need.table for need in needs if any(one.type.has_times for one in need.used)]
