"""Durations that callers pass: seconds, or a timedelta."""

from datetime import timedelta
from math import isnan
from typing import TypeAlias

from zkv.errors import InvalidRequest

Duration: TypeAlias = float | timedelta


def seconds(duration: Duration, name: str) -> float:
    """The duration in seconds. `name`: that of the argument. Raises InvalidRequest if it is no duration."""
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    try:
        if not isnan(duration):
            return float(duration)
    except (TypeError, ValueError, OverflowError):
        pass
    raise InvalidRequest(f"{name} must be a number of seconds or a timedelta, not {duration!r}")


def optional_seconds(duration: Duration | None, name: str) -> float | None:
    """As `seconds`; None stays None."""
    return None if duration is None else seconds(duration, name)
