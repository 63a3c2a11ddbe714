"""The parts of a date: year, month, hour and so on, in a time zone."""

import datetime
from collections.abc import Callable, Mapping
from typing import Any, Final

from bson import Int64

from zkv.documents.errors import DocumentError
from zkv.documents.expressions.evaluation import Evaluate, Form, Function, Named, Scope, call, is_null, named_operand
from zkv.documents.scalars.date_text import week_of_year
from zkv.documents.scalars.dates import date_ms
from zkv.documents.scalars.time_zones import local_time, time_zone
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.values import MISSING
from zkv.documents.values.order import is_string


def zone_of(value: Any) -> str | None:
    """Return the operand `timezone` of an operator, None if it is absent."""
    if value is MISSING:
        return None
    if not is_string(value):
        raise DocumentError(f"timezone must evaluate to a string, found {type_name(value)}", 40517)
    return value


def time_of(value: Any) -> int:
    """Return the time of a date, timestamp or ObjectId in milliseconds since 1970. Others raise DocumentError."""
    found = date_ms(value)
    if found is None:
        raise DocumentError(f"can't convert from BSON type {type_name(value)} to Date", 16006)
    return found


def _part(name: str, get: Callable[[datetime.datetime], int]) -> Form:
    def evaluate(value: Any, zone: Any) -> Any:
        if zone is MISSING and type(value) is datetime.datetime and value.tzinfo is None:  # as `bson` decodes a date
            return get(value)
        if is_null(value) or zone is None:
            return None
        return get(local_time(time_of(value), time_zone(zone_of(zone) or "UTC")))

    def compile_operator(argument: Any, scope: Scope) -> Evaluate:
        given = _arguments(name, argument)
        return call(evaluate, [named_operand(given, key, scope) for key in ("date", "timezone")])

    return compile_operator


def _arguments(name: str, argument: Any) -> Mapping[str, Any]:
    if isinstance(argument, list):
        if len(argument) != 1:
            message = f"{name} accepts exactly one argument if given an array, but was given {len(argument)}"
            raise DocumentError(message, 40536)
        return {"date": argument[0]}
    if not isinstance(argument, Mapping) or next(iter(argument), "").startswith("$"):
        return {"date": argument}
    unknown = next((key for key in argument if key not in ("date", "timezone")), None)
    if unknown is not None:
        raise DocumentError(f'unrecognized option to {name}: "{unknown}"', 40535)
    if "date" not in argument:
        raise DocumentError(f"missing 'date' argument to {name}, provided: {name}: {shown(argument)}", 40539)
    return argument


_PARTS: Final[dict[str, Callable[[datetime.datetime], int]]] = {
    "$year": lambda date: date.year,
    "$month": lambda date: date.month,
    "$dayOfMonth": lambda date: date.day,
    "$hour": lambda date: date.hour,
    "$minute": lambda date: date.minute,
    "$second": lambda date: date.second,
    "$millisecond": lambda date: date.microsecond // 1000,
    "$dayOfYear": lambda date: date.timetuple().tm_yday,
    "$dayOfWeek": lambda date: date.isoweekday() % 7 + 1,
    "$week": week_of_year,
    "$isoWeek": lambda date: date.isocalendar().week,
    "$isoWeekYear": lambda date: Int64(date.isocalendar().year),
    "$isoDayOfWeek": lambda date: date.isoweekday(),
}


def _to_parts(value: Any, zone: Any, is_iso: Any) -> Any:
    if is_null(value) or zone is None or is_iso is None:
        return None
    if is_iso is not MISSING and not isinstance(is_iso, bool):
        raise DocumentError(f"iso8601 must evaluate to a bool, found {type_name(is_iso)}", 40521)
    date = local_time(time_of(value), time_zone(zone_of(zone) or "UTC"))
    if is_iso is True:
        year, week, day = date.isocalendar()
        days = {"isoWeekYear": year, "isoWeek": week, "isoDayOfWeek": day}
    else:
        days = {"year": date.year, "month": date.month, "day": date.day}
    clock = {"hour": date.hour, "minute": date.minute, "second": date.second}
    return {**days, **clock, "millisecond": date.microsecond // 1000}


OPERATORS: Final[dict[str, Function | Named | Form]] = {
    **{name: _part(name, get) for name, get in _PARTS.items()},
    "$dateToParts": Named(_to_parts, {"date": 40522, "timezone": 0, "iso8601": 0}, 40524, 40520),
}
