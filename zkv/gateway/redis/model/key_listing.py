"""Lists the keys of a database in the order of their metadata rows, without their values.

That order is by hash slot, and within a slot by name. So the names with one prefix are one range in each slot, and a
list passes over the rest of the slot. A prefix with a whole hash tag has only one slot.
"""

from bisect import bisect, bisect_left
from collections.abc import AsyncIterator, Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

from zkv.core.shardmap.partitioner import after_prefix
from zkv.core.shardmap.table_layouts import is_same_redis_slot
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.patterns import Glob

if TYPE_CHECKING:
    from zkv.gateway.redis.model.row_store import Rows

_FIRST_ROWS: Final = 32  # of a search; each further request asks for twice as many


class ListedKey(NamedTuple):
    """A metadata row. `kind`: the name of the type; empty: the row is a marker, or its key has expired."""

    row_key: bytes
    kind: str

    @property
    def name(self) -> bytes:
        """The name of the key."""
        return self.row_key[r.SLOT_BYTES + 1 :]


class Names(NamedTuple):
    """The names that a request can return: those with a prefix in some hash slots."""

    prefix: bytes = b""
    slots: range = range(r.SLOTS)

    def start_in(self, slot: int) -> bytes:
        """The lowest row key of these names in a slot."""
        return r.metadata_prefix(r.slot_prefix(slot)) + self.prefix

    def end_in(self, slot: int) -> bytes:
        """The lowest row key above these names in a slot."""
        return after_prefix(self.start_in(slot))

    def slot_from(self, row_key: bytes) -> int | None:
        """The first slot that can have such a name at this row key or after it."""
        place = bisect(self.slots, row_key, key=r.SLOT_FORMAT.__mod__)  # `slot_prefix` would be a call in each step
        if place and row_key < self.end_in(self.slots[place - 1]):
            place -= 1
        return self.slots[place] if place < len(self.slots) else None

    def first_from(self, row_key: bytes) -> bytes | None:
        """The lowest row key from this one on that such a name can have."""
        slot = self.slot_from(row_key)
        return None if slot is None else max(row_key, self.start_in(slot))

    def within(self, slots: range) -> "Names":
        """Those of these names that are in some slots."""
        return Names(self.prefix, range(max(self.slots.start, slots.start), min(self.slots.stop, slots.stop)))

    def in_slot(self, slot: int) -> "Names":
        """Those of these names that are in one slot."""
        return self.within(range(slot, slot + 1))


ALL_NAMES: Final = Names()


def names_for(pattern: Glob) -> Names:
    """The names that a pattern can match."""
    names = Names(pattern.prefix[: r.KEY_BYTES_MAX])
    has_one_slot = pattern.is_literal or r.hash_tag(pattern.prefix) is not None
    return names.in_slot(r.slot_of(pattern.prefix)) if has_one_slot else names


class KeyListing:
    """The metadata rows from `start` up to `end`: all of `names`, and some others.

    `end` None: no further ones follow.
    """

    def __init__(self, database: int, names: Names, start: bytes) -> None:
        self.names = names
        self.start = start
        self.end = names.first_from(start)
        self.listed: list[ListedKey] = []
        self._database = database

    async def read(self, rows: "Rows", count: int, enough: int = 0) -> None:
        """Add so many heads, or as many as there are. It can stop once a slot begins after the first `enough` heads."""
        listed, wanted = self.listed, len(self.listed) + count
        while self.end is not None and len(listed) < wanted:
            listed += await self._next_page(rows, wanted - len(listed), max(enough - len(listed), 0))
            if 0 < enough < len(listed) and not is_same_redis_slot(listed[enough - 1].row_key, listed[-1].row_key):
                return

    async def pages(self, rows: "Rows") -> AsyncIterator[list[ListedKey]]:
        """The remaining heads in growing pages, which the list does not keep."""
        count = _FIRST_ROWS
        while self.end is not None:
            yield await self._next_page(rows, count)
            count = min(2 * count, limits.SCAN_ROWS_MAX)

    async def _next_page(self, rows: "Rows", count: int, enough: int = 0) -> list[ListedKey]:
        assert self.end is not None
        stop, limit = self.names.end_in(self.names.slots[-1]), min(count, limits.SCAN_ROWS_MAX)
        found, position = await rows.metadata_rows(self._database, self.end, stop, limit, enough=enough)
        self.end = None if position is None else self.names.first_from(position)
        return listed_keys(found)

    def reaches(self, row_key: bytes) -> bool:
        """Whether the heads from this row key on are in the list, or are the next that it reads."""
        return self.start <= row_key and (self.end is None or row_key <= self.end)

    def listed_from(self, row_key: bytes, count: int) -> list[ListedKey]:
        """At most so many of the heads that were read."""
        first = bisect_left(self.listed, (row_key,))
        return self.listed[first : first + count]


def listed_keys(rows: Iterable[tuple[bytes, bytes]]) -> list[ListedKey]:
    """The heads for some metadata rows, as of now."""
    now_ms = r.now_ms()
    return [ListedKey(key, r.kind_of(row, now_ms)) for key, row in rows]


async def list_keys(
    rows: "Rows", database: int, names: Names, start: bytes, count: int, enough: int = 0
) -> list[ListedKey]:
    """So many heads from a row key on, or as many as there are. `enough`: see `KeyListing.read`."""
    found = KeyListing(database, names, start)
    await found.read(rows, count, enough)
    return found.listed


async def last_row_key(rows: "Rows", database: int, names: Names, slot: int) -> bytes:
    """The row key of the last of some names in a slot. Without any, it is the lowest that they can have."""
    start = names.start_in(slot)
    end: bytes | None = names.end_in(slot)
    while end is not None:
        found, end = await rows.metadata_rows(database, start, end, 1, reverse=True)
        if found:
            return found[0][0]
    return start
