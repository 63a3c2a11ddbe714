"""Dates as milliseconds since 1970, and back."""

import datetime
from typing import Any

from bson import DatetimeMS, ObjectId, Timestamp

from zkv.documents.values.order import milliseconds

EPOCH = datetime.datetime(1970, 1, 1)
MILLISECOND = datetime.timedelta(milliseconds=1)
_MS_MIN = (datetime.datetime.min - EPOCH) // MILLISECOND
_MS_MAX = (datetime.datetime.max - EPOCH) // MILLISECOND


def to_date(value_ms: int) -> datetime.datetime | DatetimeMS:
    """Convert milliseconds since 1970 to a naive datetime in UTC, or to a `DatetimeMS` outside the years 1 to 9999."""
    if _MS_MIN <= value_ms <= _MS_MAX:
        return EPOCH + datetime.timedelta(milliseconds=value_ms)
    return DatetimeMS(value_ms)


def is_date(value: object) -> bool:
    """Return whether the value has the type date."""
    return isinstance(value, datetime.datetime | DatetimeMS)


def date_ms(value: Any) -> int | None:
    """Return the time of a date, timestamp or ObjectId in milliseconds since 1970, or None for any other value."""
    if isinstance(value, datetime.datetime | DatetimeMS):
        return milliseconds(value)
    if isinstance(value, Timestamp):
        return value.time * 1000
    if isinstance(value, ObjectId):
        return milliseconds(value.generation_time)
    return None
