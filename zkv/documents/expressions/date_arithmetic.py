"""The operators that build dates and calculate with them, such as `$dateFromParts`, `$dateAdd` and `$dateDiff`."""

import calendar
import datetime
from typing import Any, Final

from bson import Int64

from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions.date_parts import zone_of
from zkv.documents.expressions.evaluation import Form, Function, Named, is_null
from zkv.documents.scalars.dates import date_ms, to_date
from zkv.documents.scalars.numbers import to_integer
from zkv.documents.scalars.time_zones import local_time, offset_minutes, time_zone, utc_ms
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.values import MISSING
from zkv.documents.values.order import is_string

_EXACT_MS: Final = {"millisecond": 1, "second": 1000, "minute": 60_000, "hour": 3_600_000}
_DAYS: Final = {"day": 1, "week": 7}
_MONTHS: Final = {"month": 1, "quarter": 3, "year": 12}
_WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_DAY_2000 = datetime.date(2000, 1, 1)  # periods of several units are counted from here

_ISO_PARTS = ("isoWeekYear", "isoWeek", "isoDayOfWeek")
_PARTS: Final = {
    **dict.fromkeys(("year", "month", "day", "hour", "minute", "second", "millisecond", *_ISO_PARTS, "timezone"), 0)
}


def _from_parts(*values: Any) -> Any:
    given = {name: value for name, value in zip(_PARTS, values, strict=True) if value is not MISSING}
    if "year" not in given and "isoWeekYear" not in given:
        raise DocumentError("$dateFromParts requires either 'year' or 'isoWeekYear' to be present", 40516)
    if any(name in given for name in _ISO_PARTS) and any(name in given for name in ("year", "month", "day")):
        raise DocumentError("$dateFromParts does not allow mixing natural dates with ISO dates", 40489)
    if any(value is None for value in given.values()):
        return None
    zone = time_zone(zone_of(given.pop("timezone", MISSING)) or "UTC")
    parts = {name: _part(name, value) for name, value in given.items()}
    if "year" in parts:
        months = parts["year"] * 12 + parts.get("month", 1) - 1
        start, days = _first_of_month(months), parts.get("day", 1) - 1
    else:
        start = datetime.datetime.fromisocalendar(parts["isoWeekYear"], 1, 1)
        days = 7 * (parts.get("isoWeek", 1) - 1) + parts.get("isoDayOfWeek", 1) - 1
    clock = {f"{name}s": parts.get(name, 0) for name in ("hour", "minute", "second", "millisecond")}
    try:
        local = start + datetime.timedelta(days=days, **clock)
    except OverflowError:
        raise DocumentError("the date is outside the years 1 to 9999", 31034) from None
    return to_date(utc_ms(local.replace(tzinfo=zone)))


def _part(name: str, value: Any) -> int:
    number = to_integer(value)
    if number is None:
        what = f"{type_name(value)} with value {shown(value)}"
        raise DocumentError(f"'{name}' must evaluate to an integer, found {what}", 40515)
    if name in ("year", "isoWeekYear"):
        if not 1 <= number <= 9999:
            message = f"'{name}' must evaluate to an integer in the range 1 to 9999, found {number}"
            raise DocumentError(message, 40523 if name == "year" else 31095)
    elif not -32768 <= number <= 32767 and name not in ("second", "millisecond"):
        message = f"'{name}' must evaluate to a value in the range [-32768, 32767]; value {number} is not in range"
        raise DocumentError(message, 31034)
    return number


def _first_of_month(months: int) -> datetime.datetime:
    """Return the first day of the month that begins `months` months after January of the year 0."""
    if not 12 <= months < 120_000:
        raise DocumentError("the date is outside the years 1 to 9999", 31034)
    return datetime.datetime(months // 12, months % 12 + 1, 1)


def time_unit(name: str, value: Any) -> str:
    """Check that `value` is a time unit such as "day", and return it. `name` is the operator, for error messages."""
    if not is_string(value):
        raise DocumentError(f"{name} requires 'unit' to be a string, but got {type_name(value)}", 5439013)
    if value not in _EXACT_MS and value not in _DAYS and value not in _MONTHS:
        message = f"{name} parameter 'unit' value parsing failed :: caused by :: unknown time unit value: {value[:200]}"
        raise DocumentError(message, Code.FailedToParse)
    return value


def _shift(name: str, sign: int) -> Named:
    def evaluate(start: Any, unit: Any, amount: Any, zone: Any) -> Any:
        if is_null(start) or is_null(unit) or is_null(amount) or zone is None:
            return None
        kind, value_ms, count = time_unit(name, unit), date_ms(start), to_integer(amount)
        if value_ms is None:
            raise DocumentError(f"{name} requires startDate to be convertible to a date", 5166403)
        if count is None:
            raise DocumentError(f"{name} expects integer amount of time units", 5166405)
        try:
            return to_date(add_units(value_ms, kind, sign * count, time_zone(zone_of(zone) or "UTC")))
        except OverflowError:
            raise DocumentError(f"{name} overflowed", 5166406) from None

    codes = {"startDate": 5166402, "unit": 5166402, "amount": 5166402, "timezone": 0}
    return Named(evaluate, codes, 5166400, 5166401)


def add_units(value_ms: int, unit: str, count: int, zone: datetime.tzinfo) -> int:
    """Return the time `count` units after `value_ms`. Days and longer units keep the local time of day in `zone`.

    If the target month is too short for the day, its last day is used.
    """
    if unit in _EXACT_MS:
        return value_ms + count * _EXACT_MS[unit]
    local = local_time(value_ms, zone)
    if unit in _DAYS:
        return utc_ms(local + datetime.timedelta(days=count * _DAYS[unit]))
    first = _first_of_month(local.year * 12 + local.month - 1 + count * _MONTHS[unit])
    day = min(local.day, calendar.monthrange(first.year, first.month)[1])
    return utc_ms(local.replace(year=first.year, month=first.month, day=day))


def _weekday(name: str, value: Any) -> int:
    """Parse the operand `startOfWeek` into a number, with 0 for Monday. If it is absent, the result is 6, Sunday."""
    if value is MISSING:
        return 6
    if not is_string(value):
        raise DocumentError(f"{name} requires 'startOfWeek' to be a string, but got {type_name(value)}", 5439015)
    days = [day for day in _WEEKDAYS if value.lower() in (day, day[:3])]
    if not days:
        message = f"{name} parameter 'startOfWeek' value cannot be recognized as a day of a week: {value[:200]}"
        raise DocumentError(message, 5439016)
    return _WEEKDAYS.index(days[0])


def _time(name: str, what: str, value: Any) -> int:
    found = date_ms(value)
    if found is None:
        raise DocumentError(f"{name} requires '{what}' to be a date, but got {type_name(value)}", 5166307)
    return found


def _difference(start: Any, end: Any, unit: Any, zone: Any, first_day: Any) -> Any:
    if is_null(start) or is_null(end) or is_null(unit) or zone is None or first_day is None:
        return None
    kind, place = time_unit("$dateDiff", unit), time_zone(zone_of(zone) or "UTC")
    weekday = _weekday("$dateDiff", first_day) if kind == "week" else 0
    times = [_time("$dateDiff", "startDate", start), _time("$dateDiff", "endDate", end)]
    before, after = (_count(value_ms, kind, place, weekday) for value_ms in times)
    return Int64(after - before)


def _count(value_ms: int, unit: str, zone: datetime.tzinfo, weekday: int) -> int:
    """Return the number of the hour, day or other unit that contains this time, counted from a fixed origin.

    `$dateDiff` subtracts two such numbers. Weeks begin on `weekday`.
    """
    if unit in _EXACT_MS:
        shift_ms = offset_minutes(local_time(value_ms, zone)) % 60 * 60_000  # some zones differ by half an hour
        return (value_ms + shift_ms) // _EXACT_MS[unit]
    local = local_time(value_ms, zone)
    if unit in _DAYS:
        return (local.toordinal() - 1 - weekday) // _DAYS[unit]  # day 1 of the year 1 was a Monday
    return (local.year * 12 + local.month - 1) // _MONTHS[unit]


def _truncate(value: Any, unit: Any, size: Any, zone: Any, first_day: Any) -> Any:
    if is_null(value) or is_null(unit) or size is None or zone is None or first_day is None:
        return None
    value_ms, kind, place = _time("$dateTrunc", "date", value), time_unit("$dateTrunc", unit), zone_of(zone)
    count = 1 if size is MISSING else to_integer(size)
    if count is None:
        what = f"{shown(size)} of type {type_name(size)}"
        raise DocumentError(f"$dateTrunc requires 'binSize' to be a 64-bit integer, but got value {what}", 5439017)
    if count <= 0:
        raise DocumentError(f"$dateTrunc requires 'binSize' to be greater than 0, but got value {count}", 5439018)
    weekday = _weekday("$dateTrunc", first_day) if kind == "week" else 0
    return to_date(_start_of_period(value_ms, kind, count, time_zone(place or "UTC"), weekday))


def _start_of_period(value_ms: int, unit: str, count: int, zone: datetime.tzinfo, weekday: int) -> int:
    if unit in _EXACT_MS:
        reference = utc_ms(datetime.datetime(2000, 1, 1, tzinfo=zone))
        return value_ms - (value_ms - reference) % (count * _EXACT_MS[unit])
    local = local_time(value_ms, zone)
    if unit in _DAYS:
        reference_day = _DAY_2000.toordinal()
        if unit == "week":
            reference_day += (weekday - _DAY_2000.weekday()) % 7
        day = local.toordinal() - (local.toordinal() - reference_day) % (count * _DAYS[unit])
        if day < 1:
            raise DocumentError("the date is outside the years 1 to 9999", 31034)
        return utc_ms(datetime.datetime.fromordinal(day).replace(tzinfo=zone))
    months = local.year * 12 + local.month - 1
    return utc_ms(_first_of_month(months - (months - 24_000) % (count * _MONTHS[unit])).replace(tzinfo=zone))


_DIFFERENCE_PARAMETERS = {"startDate": 5166303, "endDate": 5166304, "unit": 5166305, "timezone": 0, "startOfWeek": 0}
_TRUNCATE_PARAMETERS = {"date": 5439009, "unit": 5439010, "binSize": 0, "timezone": 0, "startOfWeek": 0}

OPERATORS: Final[dict[str, Function | Named | Form]] = {
    "$dateFromParts": Named(_from_parts, _PARTS, 40519, 40518),
    "$dateAdd": _shift("$dateAdd", 1),
    "$dateSubtract": _shift("$dateSubtract", -1),
    "$dateDiff": Named(_difference, _DIFFERENCE_PARAMETERS, 5166301, 5166302),
    "$dateTrunc": Named(_truncate, _TRUNCATE_PARAMETERS, 5439007, 5439008),
}
