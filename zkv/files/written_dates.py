"""Reads dates and times as people and spreadsheets write them."""

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time
from typing import Final

ORDERS: Final = ("dmy", "mdy")
_NAMES: Final = "january february march april may june july august september october november december"
_MONTHS: Final = {name[:end]: at for at, name in enumerate(_NAMES.split(), 1) for end in (3, 4, None)}
_PART: Final = r"([0-9]+|[a-z]+)(?:st|nd|rd|th)?"
_TIME: Final = re.compile(
    r"(?P<hour>[0-9]{1,2})(?P<rest>:[0-9]{2}(?::[0-9]{2}(?:[.,][0-9]+)?)?)"
    r" ?(?P<half>am|pm)? ?(?P<utc>z|utc|gmt)?(?P<offset>[-+][0-9:]+)?"
)
_WRITTEN: Final = re.compile(rf"{_PART}[-/., ]+{_PART}[-/., ]+([0-9]+)\.?(?:[t, ]+{_TIME.pattern})?")
_COMPACT: Final = re.compile(r"(?:19|20)[0-9]{6}(?:T.+)?")  # with other centuries, 01021203 would be a date
_FIRST_YEAR: Final = re.compile(r"@([1-9][0-9]{3})\Z")


def read_date(text: str, form: str) -> datetime:
    """Return the time in UTC, which is also the zone of a text without one. Raises ValueError and OverflowError.

    `form` is a format of `strptime`, or one of ORDERS. An order matters only for a text such as 01/02/2024. After a
    format with a year of two digits, `@1930` says that the years are 1930 to 2029.
    """
    text = " ".join(text.split())
    found = _in_order(text, form) if form in ORDERS else _in_format(text, form)
    return found.astimezone(UTC) if found.tzinfo else found.replace(tzinfo=UTC)


def read_time(text: str) -> time:
    """Return a time of day, such as 9:30 or 2:30 PM. Raises ValueError."""
    found = _TIME.fullmatch(" ".join(text.lower().split()))
    if found is None:
        raise ValueError(text)
    return _time(found)


def is_date_form(form: str) -> bool:
    """Whether `read_date` takes this form. A format needs a year. It cannot have %Z, which `strptime` ignores."""
    pattern = _FIRST_YEAR.sub("", form)
    with suppress(ValueError, re.error):
        if pattern != form and not guesses_century(pattern):
            return False
        return form in ORDERS or ("%Z" not in form and _year_after_reading(2001, pattern) == 2001)
    return False


def guesses_century(form: str) -> bool:
    """Whether the form has a year of two digits and no first year. Its years are then 1969 to 2068."""
    return form not in ORDERS and not _FIRST_YEAR.search(form) and _year_after_reading(1901, form) != 1901


def _year_after_reading(year: int, pattern: str) -> int:
    return read_date(datetime(year, 2, 3, tzinfo=UTC).strftime(pattern), pattern).year


def _in_format(text: str, form: str) -> datetime:
    first = _FIRST_YEAR.search(form)
    if first is None:
        return datetime.strptime(text, form)
    pattern, first_year = form[: first.start()], int(first[1])
    year = first_year + (datetime.strptime(text, pattern).year - first_year) % 100
    return datetime.strptime(f"{text} {year}", f"{pattern} %Y")  # the last year counts


def _in_order(text: str, order: str) -> datetime:
    if _COMPACT.fullmatch(text):
        return datetime.fromisoformat(text)
    found = _WRITTEN.fullmatch(text.lower())
    if found is None:
        raise ValueError(text)
    return datetime.combine(_day(found[1], found[2], found[3], order), _time(found))


def _day(first: str, second: str, third: str, order: str) -> date:
    if len(first) == 4 and first.isdigit():
        year, month, day = first, second, third
    elif first in _MONTHS or (order == "mdy" and second not in _MONTHS):
        month, day, year = first, second, third
    else:
        day, month, year = first, second, third
    if len(year) != 4:
        raise ValueError("the century is unknown")
    return date(int(year), _MONTHS.get(month) or int(month), int(day))


def _time(found: re.Match[str]) -> time:
    hour = int(found["hour"] or 0)
    if found["half"]:
        if not 1 <= hour <= 12:
            raise ValueError("no hour of a half day")
        hour = hour % 12 + (12 if found["half"] == "pm" else 0)
    zone = found["offset"] or ("Z" if found["utc"] else "")
    return time.fromisoformat(f"{hour:02}{found['rest'] or ''}{zone}")
