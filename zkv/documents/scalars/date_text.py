"""Dates as text: formats with `%`. `date_spellings` reads a date without a format."""

import datetime
import re
from collections.abc import Callable
from typing import Any, Final

from zkv.documents import limits
from zkv.documents.errors import DocumentError
from zkv.documents.scalars.date_spellings import read_date
from zkv.documents.scalars.time_zones import local_time, offset_minutes, time_zone
from zkv.documents.scalars.written_dates import MONTHS, WrittenDate, unreadable

_ISO_FORMAT = "%Y-%m-%dT%H:%M:%S.%L"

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
    "b": lambda date: MONTHS[date.month - 1][:3],
    "B": lambda date: MONTHS[date.month - 1],
    "z": lambda date: _offset_text(offset_minutes(date)),
    "Z": lambda date: str(offset_minutes(date)),
    "%": lambda date: "%",
}
# Each takes as much as it can, and gives nothing back. The groups are those of `WrittenDate.add`.
_READERS: Final = {
    letter: re.compile(text, re.ASCII)
    for letter, text in {
        "Y": r"(?P<Y>\d{1,4})",
        "m": r"(?P<m>\d{1,2})",
        "d": r"(?P<d>\d{1,2})",
        "H": r"(?P<H>\d{1,2})",
        "M": r"(?P<M>\d{1,2})",
        "S": r"(?P<S>\d{1,2})",
        "L": r"(?P<L>\d{1,3})",
        "j": r"(?P<j>\d{1,3})",
        "G": r"\D*+(?P<Y>\d{1,4})",
        "V": r"\D*+(?P<V>\d{1,2})",
        "u": r"\D*+(?P<u>\d)",
        "b": r"(?P<b>[A-Za-z]+)",
        "B": r"(?P<b>[A-Za-z]+)",
        "z": r"[ \t(]*+(?P<z>(?:GMT)?[+-][\d:]*+|[\w/+-]++)\)*+",
        "Z": r"(?P<Z>[+-]?\d{1,9})",
        "%": "%",
    }.items()
}


def week_of_year(date: datetime.datetime) -> int:
    """Return the number of the week, 0 to 53. Weeks begin on Sunday; days before the first Sunday are in week 0."""
    return (date.timetuple().tm_yday + 6 - date.isoweekday() % 7) // 7


def _offset_text(minutes: int) -> str:
    return f"{'-' if minutes < 0 else '+'}{abs(minutes) // 60:02}{abs(minutes) % 60:02}"


def _parts(text: str, known: dict[str, Any]) -> list[str]:
    """Split a date format into literal texts at the even indexes, and the letters after `%` at the odd ones.

    Raises DocumentError if the format is too long or has a letter that is not in `known`.
    """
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
    """Format a time as local time in `zone`, by the `%` format `text`. The defaults are UTC and ISO 8601."""
    date = local_time(value_ms, time_zone(zone or "UTC"))
    if text is None:
        text = _ISO_FORMAT + ("Z" if date.tzinfo == datetime.UTC and zone != "GMT" else "")
    parts = _parts(text, _WRITERS)
    return "".join(_WRITERS[part](date) if place % 2 else part for place, part in enumerate(parts))


def parse_date(text: str, zone: str | None, pattern: str | None = None) -> int:
    """Parse a date by the `%` format `pattern`, or in any known spelling, into milliseconds since 1970.

    `zone` applies if the text has no zone of its own. Raises DocumentError if the text cannot be read, or if it has a
    zone and `zone` is not UTC.
    """
    return (read_date(text) if pattern is None else _read_format(text, pattern)).moment_ms(zone)


def _read_format(text: str, pattern: str) -> WrittenDate:
    date, parts, start = WrittenDate(text), _parts(pattern, _READERS), 0
    for place, part in enumerate(parts):
        found = _READERS[part].match(text, start) if place % 2 else None
        if found is not None:
            date.add(found.groupdict())
        elif place % 2 or not text.startswith(part, start):
            raise unreadable(text, f"it does not have the format '{pattern}'")
        start = start + len(part) if found is None else found.end()
    if start < len(text):
        raise unreadable(text, "Trailing data")
    letters = set(parts[1::2])
    if letters & set("GVu"):
        if letters & set("YmdbBj"):
            raise unreadable(text, "Mixing of ISO dates with natural dates is not allowed")
        if not (1 <= date.numbers.setdefault("V", 1) <= 53 and 1 <= date.numbers.get("u", 1) <= 7):
            raise unreadable(text, "a week must be from 1 to 53, and its day from 1 to 7")
    date.numbers = {"m": 1, "d": 1} | date.numbers
    return date
