"""Durations that callers pass: seconds, or a timedelta."""

from datetime import timedelta
from math import isnan
from typing import TypeAlias

from zkv.errors import InvalidRequest

Duration: TypeAlias = float | timedelta


def seconds(duration: Duration, name: str) -> float:
    """Return the duration in seconds. Negative and infinite numbers pass.

    Raises InvalidRequest, with the argument's `name`, for NaN and for anything but a number or a timedelta.
    """
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    try:
        if not isnan(duration):
            return float(duration)
    except TypeError, ValueError, OverflowError:
        pass
    raise InvalidRequest(f"{name} must be a number of seconds or a timedelta, not {duration!r}")


def optional_seconds(duration: Duration | None, name: str) -> float | None:
    """Return the duration in seconds as `seconds` does, or None for None."""
    return None if duration is None else seconds(duration, name)
