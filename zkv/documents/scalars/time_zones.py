"""Time zones by name or offset, and local time."""

import datetime
import functools
import re
from zoneinfo import ZoneInfo

from zkv.documents.errors import DocumentError
from zkv.documents.scalars.dates import EPOCH, MILLISECOND

_OFFSET = re.compile(r"([+-])(\d\d):?(\d\d)?\Z")
_NAME_CHARACTERS = 100  # more than any zone has
_NAMES_OF_UTC = ("UTC", "GMT", "Z")


@functools.lru_cache(maxsize=256)
def time_zone(name: str) -> datetime.tzinfo:
    """Return the zone with an Olson name such as Europe/Berlin, or with an offset such as +05:30.

    Raises DocumentError for an unknown name.
    """
    if name in _NAMES_OF_UTC:
        return datetime.UTC
    found = _OFFSET.match(name)
    if found is not None:
        sign, hours, minutes = found.groups(default="0")
        offset = datetime.timedelta(hours=int(hours), minutes=int(minutes))
        if offset < datetime.timedelta(days=1):
            return datetime.timezone(-offset if sign == "-" else offset)
    try:
        return ZoneInfo(name[:_NAME_CHARACTERS])
    except ValueError, OSError, LookupError, TypeError:
        raise DocumentError(f'unrecognized time zone identifier: "{name[:200]}"', 40485) from None


def local_time(value_ms: int, zone: datetime.tzinfo) -> datetime.datetime:
    """Convert milliseconds since 1970 to a datetime in the zone. Raises DocumentError outside the years 1 to 9999."""
    try:
        return (EPOCH + datetime.timedelta(milliseconds=value_ms)).replace(tzinfo=datetime.UTC).astimezone(zone)
    except OverflowError:
        raise DocumentError("dates outside the years 1 to 9999 have no parts", 31034) from None


def utc_ms(local: datetime.datetime) -> int:
    """Convert a datetime to milliseconds since 1970. One without a zone counts as UTC."""
    offset = local.utcoffset() or datetime.timedelta()
    return (local.replace(tzinfo=None) - EPOCH - offset) // MILLISECOND


def last_utc_ms(local: datetime.datetime) -> int:
    """Convert a datetime to milliseconds since 1970. If summer time makes it ambiguous, take the later one."""
    return max(utc_ms(local), utc_ms(local.replace(fold=1)))


def offset_minutes(local: datetime.datetime) -> int:
    """Return how many minutes the datetime's zone is ahead of UTC, or 0 if it has no zone."""
    return int((local.utcoffset() or datetime.timedelta()).total_seconds() // 60)
