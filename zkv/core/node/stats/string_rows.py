"""Sums up many rows of Redis strings at once, which costs an exact count much less than one row after the other."""

import re
from collections.abc import Iterable
from itertools import compress
from typing import Final, NamedTuple

from zkv.core.shard.key_layout import FLAGS_AT, SPACE_BYTES

# After the version: no flags, the type and no expiry time in the value; or only HAS_EXPIRY, the time and the type.
# Such a row cannot be or leave garbage.
_STRING: Final = re.compile(rb".{8}(?:\x00s\x00{8}|\x01.{8}s)", re.DOTALL)


class StringRows(NamedTuple):
    """The number of some rows, the bytes of their partition keys and stored rows, and those with an expiry time."""

    rows: int
    size: int
    expiring: list[bytes]


def sum_strings(engine_keys: Iterable[bytes], stored: list[bytes | None]) -> StringRows | None:
    """Sum up the existing ones of these metadata rows. Return None if one of them is not a short string."""
    rows = [*filter(None, stored)]
    if not all(map(_STRING.match, rows)):
        return None
    size = sum(map(len, compress(engine_keys, stored))) - SPACE_BYTES * len(rows) + sum(map(len, rows))
    return StringRows(len(rows), size, [row for row in rows if row[FLAGS_AT]])
