"""Lists the keys of a database in the order of their metadata rows, without their values.

That order is by hash slot, and within a slot by name. So the names with one prefix are one range in each slot, and a
listing skips the rest of the slot. A prefix that contains a whole hash tag needs only one slot.
"""

from bisect import bisect_left
from collections.abc import AsyncIterator, Iterable
from typing import Final

from zkv.core.formats.redis import is_same_redis_slot
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.key_names import ListedKey, Names
from zkv.gateway.redis.model.row_store import Rows
from zkv.gateway.redis.protocol import limits

_new_tuple: Final = tuple.__new__  # takes half the time of the constructor of a NamedTuple
_FIRST_ROWS: Final = 32  # the rows of a search's first request; each further request asks for twice as many


class KeyListing:
    """A listing of keys that is read step by step.

    `listed` has the keys from the row key `start` up to `end`: all that belong to `names`, and perhaps others. `end` is
    None when no further keys follow.
    """

    def __init__(self, database: int, names: Names, start: bytes) -> None:
        self.names = names
        self.start = start
        self.end = names.first_from(start)
        self.listed: list[ListedKey] = []
        self._database = database

    async def read(self, rows: Rows, count: int, enough: int = 0) -> None:
        """Add `count` keys to `listed`, or as many as there are.

        With `enough`, it can stop earlier, once a new slot begins after that many keys.
        """
        listed, wanted = self.listed, len(self.listed) + count
        while self.end is not None and len(listed) < wanted:
            listed += await self._next_page(rows, wanted - len(listed), max(enough - len(listed), 0))
            if 0 < enough < len(listed) and not is_same_redis_slot(listed[enough - 1].row_key, listed[-1].row_key):
                return

    async def pages(self, rows: Rows) -> AsyncIterator[list[ListedKey]]:
        """Yield the remaining keys in pages of growing size, without adding them to `listed`."""
        count = _FIRST_ROWS
        while self.end is not None:
            yield await self._next_page(rows, count)
            count = min(2 * count, limits.SCAN_ROWS_MAX)

    async def _next_page(self, rows: Rows, count: int, enough: int = 0) -> list[ListedKey]:
        assert self.end is not None
        stop, limit = self.names.end_in(self.names.slots[-1]), min(count, limits.SCAN_ROWS_MAX)
        found, position = await rows.metadata_rows(self._database, self.end, stop, limit, enough=enough)
        self.end = None if position is None else self.names.first_from(position)
        return listed_keys(found)

    def reaches(self, row_key: bytes) -> bool:
        """Whether `row_key` lies in the range that was read so far, or is its `end`, where reading continues."""
        return self.start <= row_key and (self.end is None or row_key <= self.end)

    def listed_from(self, row_key: bytes, count: int) -> list[ListedKey]:
        """Return at most `count` of the keys that were read, from a row key on."""
        first = bisect_left(self.listed, (row_key,))
        return self.listed[first : first + count]


def listed_keys(rows: Iterable[tuple[bytes, bytes]]) -> list[ListedKey]:
    """Convert (row key, metadata row) pairs to listed keys. Markers and keys that have expired get an empty `kind`."""
    now_ms = r.now_ms()
    return [_new_tuple(ListedKey, (key, r.kind_of(row, now_ms))) for key, row in rows]


async def list_keys(
    rows: Rows, database: int, names: Names, start: bytes, count: int, enough: int = 0
) -> list[ListedKey]:
    """List `count` keys from a row key on, or as many as there are. For `enough`, see `KeyListing.read`."""
    found = KeyListing(database, names, start)
    await found.read(rows, count, enough)
    return found.listed


async def last_row_key(rows: Rows, database: int, names: Names, slot: int) -> bytes:
    """Return the row key of the last key of `names` in a slot. Without such a key, return the start of the range."""
    start = names.start_in(slot)
    end: bytes | None = names.end_in(slot)
    while end is not None:
        found, end = await rows.metadata_rows(database, start, end, 1, reverse=True)
        if found:
            return found[0][0]
    return start
