"""Dates as text: formats with `%`, and the usual ways to write a date."""

import datetime
import re
from collections.abc import Callable
from typing import Any, Final

from zkv.documents import limits
from zkv.documents.errors import DocumentError
from zkv.documents.scalars.time_zones import local_time, offset_minutes, time_zone, utc_ms

UNREADABLE = 241  # ConversionFailure

_ISO_FORMAT = "%Y-%m-%dT%H:%M:%S.%L"
_MONTHS = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
]

_WRITERS: Final[dict[str, Callable[[datetime.datetime], str]]] = {
    "Y": lambda date: f"{date.year:04}",
    "m": lambda date: f"{date.month:02}",
    "d": lambda date: f"{date.day:02}",
    "H": lambda date: f"{date.hour:02}",
    "M": lambda date: f"{date.minute:02}",
    "S": lambda date: f"{date.second:02}",
    "L": lambda date: f"{date.microsecond // 1000:03}",
    "j": lambda date: f"{date.timetuple().tm_yday:03}",
    "u": lambda date: str(date.isoweekday()),
    "w": lambda date: str(date.isoweekday() % 7 + 1),
    "U": lambda date: f"{week_of_year(date):02}",
    "V": lambda date: f"{date.isocalendar().week:02}",
    "G": lambda date: f"{date.isocalendar().year:04}",
    "b": lambda date: _MONTHS[date.month - 1][:3],
    "B": lambda date: _MONTHS[date.month - 1],
    "z": lambda date: _offset_text(offset_minutes(date)),
    "Z": lambda date: str(offset_minutes(date)),
    "%": lambda date: "%",
}
_READERS: Final = {
    "Y": r"(?P<Y>\d{4})",
    "m": r"(?P<m>\d{1,2})",
    "d": r"(?P<d>\d{1,2})",
    "H": r"(?P<H>\d{1,2})",
    "M": r"(?P<M>\d{1,2})",
    "S": r"(?P<S>\d{1,2})",
    "L": r"(?P<L>\d{1,3})",
    "j": r"(?P<j>\d{1,3})",
    "G": r"(?P<G>\d{4})",
    "V": r"(?P<V>\d{1,2})",
    "u": r"(?P<u>\d)",
    "b": r"(?P<b>[A-Za-z]{3})",
    "B": r"(?P<b>[A-Za-z]{3,9})",
    "z": r"(?P<z>[+-]\d\d:?\d\d|Z|UTC|GMT)",
    "Z": r"(?P<Z>[+-]?\d{1,9})",
    "%": "%",
}
_TIME = r"(?P<H>\d{1,2}):?(?P<M>\d\d)(:?(?P<S>\d\d)([.,](?P<L>\d{1,3})\d*)?)?\s*(?P<z>[+-]\d\d:?(\d\d)?|Z|UTC|GMT)?"
_USUAL: Final = [
    re.compile(date + rf"([T ]\s*{_TIME})?\Z", re.IGNORECASE)
    for date in (
        r"(?P<Y>\d{4})-(?P<m>\d{1,2})(-(?P<d>\d{1,2}))?",
        r"(?P<Y>\d{4})(?P<m>\d\d)(?P<d>\d\d)",
        r"(?P<Y>\d{4})/(?P<m>\d{1,2})/(?P<d>\d{1,2})",
        r"(?P<m>\d{1,2})/(?P<d>\d{1,2})/(?P<Y>\d{4})",
        r"(?P<b>[A-Z]{3,9})\.? (?P<d>\d{1,2})(st|nd|rd|th)?,? (?P<Y>\d{4})",
        r"([A-Z]{3,9},? )?(?P<d>\d{1,2})[ -](?P<b>[A-Z]{3,9})[ -](?P<Y>\d{4})",
    )
]


def week_of_year(date: datetime.datetime) -> int:
    """Return the number of the week, 0 to 53. Weeks begin on Sunday; days before the first Sunday are in week 0."""
    return (date.timetuple().tm_yday + 6 - date.isoweekday() % 7) // 7


def _offset_text(minutes: int) -> str:
    return f"{'-' if minutes < 0 else '+'}{abs(minutes) // 60:02}{abs(minutes) % 60:02}"


def _parts(text: str, known: dict[str, Any]) -> list[str]:
    """Return the format as literal text and, at each odd place, the letter after a `%`."""
    if len(text) > limits.DATE_FORMAT_CHARACTERS_MAX:
        raise DocumentError(f"a format can have at most {limits.DATE_FORMAT_CHARACTERS_MAX} characters")
    parts = re.split(r"%(.?)", text, flags=re.DOTALL)
    for letter in parts[1::2]:
        if not letter:
            raise DocumentError("Unmatched '%' at end of format string", 18535)
        if letter not in known:
            raise DocumentError(f"Invalid format character '%{letter}' in format string", 18536)
    return parts


def format_date(value_ms: int, text: str | None, zone: str | None) -> str:
    """Return the date in the format. Without one it is ISO 8601, with a `Z` in UTC."""
    date = local_time(value_ms, time_zone(zone or "UTC"))
    if text is None:
        text = _ISO_FORMAT + ("Z" if zone in (None, "UTC", "GMT", "Z") else "")
    parts = _parts(text, _WRITERS)
    return "".join(_WRITERS[part](date) if place % 2 else part for place, part in enumerate(parts))


def parse_date(text: str, zone: str | None, pattern: str | None = None) -> int:
    """Return the date in milliseconds since 1970. `pattern` is its format; without one the usual formats count."""
    found = _match(text, pattern)
    if found is None:
        reason = "an incomplete date/time string has been found, with elements missing"
        raise DocumentError(f'{reason}: "{text[:200]}"', UNREADABLE)
    values = {name: value for name, value in found.groupdict().items() if value is not None}
    own_zone = values.pop("z", None)
    if own_zone is not None and zone is not None:
        message = "you cannot pass in a date/time string with time zone information"
        raise DocumentError(f"{message} ('{own_zone}') together with a timezone argument", UNREADABLE)
    minutes = int(values.pop("Z", 0))
    try:
        date = _date(values)
    except (ValueError, OverflowError) as error:
        raise DocumentError(f"Error parsing date string '{text[:200]}': {error}", UNREADABLE) from None
    place = own_zone.upper() if own_zone is not None else zone or "UTC"
    return utc_ms(date.replace(tzinfo=time_zone(place))) - minutes * 60_000


def _match(text: str, pattern: str | None) -> re.Match[str] | None:
    if pattern is None:
        return next((found for usual in _USUAL if (found := usual.match(text.strip())) is not None), None)
    parts = _parts(pattern, _READERS)
    regex = "".join(_READERS[part] if place % 2 else re.escape(part) for place, part in enumerate(parts))
    try:
        return re.compile(regex + r"\Z").match(text)
    except re.error:
        raise DocumentError(f"the format '{pattern}' has a part twice", UNREADABLE) from None


def _date(values: dict[str, str]) -> datetime.datetime:
    month = values.pop("b", None)
    numbers = {name: int(value.ljust(3, "0") if name == "L" else value) for name, value in values.items()}
    if month is not None:
        names = [name.upper()[: len(month)] for name in _MONTHS]
        numbers["m"] = names.index(month.upper()) + 1
    if "G" in numbers:
        date = datetime.datetime.fromisocalendar(numbers["G"], numbers.get("V", 1), numbers.get("u", 1))
    elif "Y" not in numbers:
        raise ValueError("the year is missing")
    else:
        date = datetime.datetime(numbers["Y"], numbers.get("m", 1), numbers.get("d", 1))
        date += datetime.timedelta(days=numbers.get("j", 1) - 1)
    clock = datetime.time(numbers.get("H", 0), numbers.get("M", 0), numbers.get("S", 0), numbers.get("L", 0) * 1000)
    return datetime.datetime.combine(date.date(), clock)
