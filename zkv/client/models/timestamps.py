"""Finds the dates that a validator takes from the clock, so that a migration does not set them to its own time.

The model also reads a probe: the same document with earlier dates. A date that is the same in both results is not
derived from a stored one. A date can also be a Unix time or a text.
"""

import re
from datetime import MINYEAR, datetime, timedelta
from typing import Any, Final

_SHIFT: Final = timedelta(weeks=53)  # changes the year, and keeps the day of the week
_SHIFT_S: Final = int(_SHIFT.total_seconds())
_SHIFT_YEARS: Final = 28  # of a text; keeps the day of the week and the leap day
_YEAR: Final = re.compile(r"\b20\d\d(?=[-/]\d\d[-/]\d\d| \d\d:\d\d)|(?<=\d\d[-./]\d\d[-./])20\d\d\b")


def with_earlier_dates(stored: Any) -> Any:
    """Return the probe for a stored value."""
    if isinstance(stored, dict):
        return {name: with_earlier_dates(one) for name, one in stored.items()}
    if isinstance(stored, list):
        return list(map(with_earlier_dates, stored))
    if isinstance(stored, str):
        return _YEAR.sub(lambda year: str(int(year[0]) - _SHIFT_YEARS), stored)
    if unit := _per_second(stored):
        return stored - _SHIFT_S * unit
    return stored - _SHIFT if isinstance(stored, datetime) and stored.year > MINYEAR + 1 else stored


def with_stored_timestamps(stored: Any, read: Any, probe: Any, now_s: float) -> Any:
    """Return `read` with the stored date wherever the read of the probe has the same date. All are BSON."""
    kinds = {type(stored), type(read), type(probe)}
    if kinds == {dict}:
        return {
            name: with_stored_timestamps(stored.get(name), one, probe.get(name), now_s) for name, one in read.items()
        }
    if kinds == {list} and len(stored) == len(read) == len(probe):
        return [with_stored_timestamps(*items, now_s) for items in zip(stored, read, probe, strict=True)]
    if kinds == {str}:
        is_date = bool(_YEAR.search(stored) and _YEAR.search(read))
    elif unit := _per_second(stored):  # a number far from the present is rather an amount
        is_date = _per_second(read) == unit and abs(read / unit - now_s) < _SHIFT_S
    else:
        is_date = kinds == {datetime}
    return stored if is_date and read == probe else read


def _per_second(value: Any) -> int:
    """Return the units in a second if the value can be a Unix time of this century, or else 0."""
    if not isinstance(value, int | float):
        return 0
    return next((unit for unit in (1, 10**3, 10**6, 10**9) if 1e9 <= value / unit < 4e9), 0)
