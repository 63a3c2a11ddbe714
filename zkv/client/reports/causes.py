"""Names the stored values because of which a report has failed: a decimal with many digits, or a NaN."""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final

from zkv.client.reports.decimals import FieldDigits
from zkv.client.reports.instances import duckdb
from zkv.client.reports.limits import DECIMAL_DIGITS_MAX
from zkv.client.reports.stored_tables import StoredTable
from zkv.client.reports.tables import Need
from zkv.client.reports.typed_forms import FLOAT_PLACES, LONG_TEXT, TEXT_PLACES, TINY_FLOAT
from zkv.errors import InvalidRequest

# DuckDB has no class of errors for these.
_OVERFLOW: Final = re.compile(
    r'Overflow in (HUGEINT|\w+ of DECIMAL)|Needed scale|cast value [-\d.]+ to DECIMAL|"[-\d.]+" to type DECIMAL'
)
_REFUSED: Final = re.compile(r"would round a decimal|digits beside the other values|would take a NaN")
_UNLIKE_JSON: Final = re.compile("would group JSON")


def may_be_too_wide(error: Exception, needs: Sequence[Need], tables: Mapping[str, StoredTable]) -> list[str]:
    """List the tables in which a value that is gone can be the reason for this error."""
    if not any(one.search(str(error)) for one in (_OVERFLOW, _REFUSED, _UNLIKE_JSON)):
        return []
    return [name for name in (one.table.name for one in needs) if name in tables and tables[name].has_deleted]


@contextmanager
def naming_causes(needs: Sequence[Need], tables: Mapping[str, StoredTable]) -> Iterator[None]:
    """Add the column, the tenant and a document to such an error."""
    try:
        yield
    except (InvalidRequest, duckdb.DataError, duckdb.BinderException, duckdb.NotImplementedException) as error:
        what = error.what if isinstance(error, InvalidRequest) else str(error)
        if LONG_TEXT in what:
            what = (
                f"DuckDB would round a text of the report, of which NUMERIC without digits keeps {TEXT_PLACES} places"
            )
            advice = "write the digits, as in `::DECIMAL(38, 18)`, or `::DOUBLE::NUMERIC` for the text of a float"
            raise InvalidRequest(what, advice=advice) from error
        if TINY_FLOAT in what:
            what = f"DuckDB would round a tiny float, of which NUMERIC without digits keeps {FLOAT_PLACES} places"
            advice = f"leave the cast out, or write `::DECIMAL(38, 30)`, or `::DECIMAL(38, {FLOAT_PLACES})` to round"
            raise InvalidRequest(what, advice=advice) from error
        if _OVERFLOW.search(what):
            what = f"a decimal of the report needs more than {DECIMAL_DIGITS_MAX} digits"
            advice = "round the stored value with `quantize`, or the column in the query, as in `round(price, 4)`"
            raise InvalidRequest("; ".join([what, *_causes(what, needs, tables)]), advice=advice) from error
        if isinstance(error, InvalidRequest) and _REFUSED.search(what):
            named = error.with_effect(error.effect)
            named.what = "; ".join([what, *_causes(what, needs, tables)])
            raise named from None
        raise


def _causes(what: str, needs: Sequence[Need], tables: Mapping[str, StoredTable]) -> Iterator[str]:
    fields = [one for need in needs for one in tables[need.table.name].digits_of(need.used)]
    if "NaN" in what:
        chosen = [one for one in fields if one.has_nan]
    else:
        longest = sorted((one for one in fields if not one.has_nan), key=lambda one: one.whole + one.scale)[-1:]
        chosen = [one for one in fields if one.is_unusual] or ([] if "no room for more" in what else longest)
    for field in chosen:
        measure, has = _worst(field)
        if document := tables[field.table].causes.get((field.column, field.path, measure)):
            yield f"the column `{field.name}` has {has} in {document}"


def _worst(field: FieldDigits) -> tuple[str, str]:
    if field.has_nan:
        return "has_nan", "a NaN"
    return ("scale", f"{field.scale} places") if field.scale >= field.whole else ("whole", f"{field.whole} digits")
