"""Finds the dates that a validator takes from the clock, so that a migration does not set them to its own time.

The model also reads a probe: the same document with earlier dates. A date that is the same in both results is not
derived from a stored one.
"""

from datetime import MINYEAR, datetime, timedelta
from typing import Any, Final

_SHIFT: Final = timedelta(weeks=53)  # changes the year, and keeps the day of the week


def with_earlier_dates(stored: Any) -> Any:
    """Return the probe for a stored value."""
    if isinstance(stored, dict):
        return {name: with_earlier_dates(one) for name, one in stored.items()}
    if isinstance(stored, list):
        return list(map(with_earlier_dates, stored))
    return stored - _SHIFT if isinstance(stored, datetime) and stored.year > MINYEAR + 1 else stored


def with_stored_timestamps(stored: Any, read: Any, probe: Any) -> Any:
    """Return `read` with the stored date wherever the read of the probe has the same date. All are BSON."""
    kinds = {type(stored), type(read), type(probe)}
    if kinds == {dict}:
        return {name: with_stored_timestamps(stored.get(name), one, probe.get(name)) for name, one in read.items()}
    if kinds == {list} and len(stored) == len(read) == len(probe):
        return list(map(with_stored_timestamps, stored, read, probe))
    return stored if kinds == {datetime} and read == probe else read
