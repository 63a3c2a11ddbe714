"""Sets of key names, as ranges of row keys, and the keys that a listing finds in them."""

from bisect import bisect
from typing import Final, NamedTuple

from zkv.core.shard.key_tallies import NAME_PART_BYTES_MAX
from zkv.core.shardmap.partitioner import after_prefix
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.protocol.patterns import Glob


class ListedKey(NamedTuple):
    """A key in a listing. `kind` is the name of its type, and is empty for a marker or an expired key."""

    row_key: bytes
    kind: str

    @property
    def name(self) -> bytes:
        """The name of the key."""
        return self.row_key[r.SLOT_BYTES + 1 :]


class Names(NamedTuple):
    """A set of key names: those that begin with `prefix`, belong to one of `slots`, and contain `part`."""

    prefix: bytes = b""
    slots: range = range(r.SLOTS)
    part: bytes = b""

    @property
    def row_key_part(self) -> bytes:
        """Some bytes that the row keys of all these names contain. The nodes leave out other keys."""
        is_prefix = len(self.prefix) >= len(self.part)
        return (r.metadata_prefix(b"/") + self.prefix if is_prefix else self.part)[-NAME_PART_BYTES_MAX:]

    def start_in(self, slot: int) -> bytes:
        """The lowest row key of these names in a slot."""
        return r.metadata_prefix(r.slot_prefix(slot)) + self.prefix

    def end_in(self, slot: int) -> bytes:
        """The lowest row key above these names in a slot."""
        return after_prefix(self.start_in(slot))

    def slot_from(self, row_key: bytes) -> int | None:
        """Return the first slot that can have one of these names at `row_key` or after it."""
        place = bisect(self.slots, row_key, key=r.SLOT_FORMAT.__mod__)  # `slot_prefix` would be a call in each step
        if place and row_key < self.end_in(self.slots[place - 1]):
            place -= 1
        return self.slots[place] if place < len(self.slots) else None

    def first_from(self, row_key: bytes) -> bytes | None:
        """Return the lowest possible row key of these names that is not below `row_key`, or None."""
        slot = self.slot_from(row_key)
        return None if slot is None else max(row_key, self.start_in(slot))

    def within(self, slots: range) -> "Names":
        """Restrict these names to a range of slots."""
        return self._replace(slots=range(max(self.slots.start, slots.start), min(self.slots.stop, slots.stop)))

    def in_slot(self, slot: int) -> "Names":
        """Restrict these names to one slot."""
        return self.within(range(slot, slot + 1))


ALL_NAMES: Final = Names()


def names_for(pattern: Glob) -> Names:
    """Return the names to list for a pattern: those with its literal prefix, in one slot if the pattern fixes that.

    The caller must still match each name against the pattern.
    """
    part = b"" if pattern.longest_literal == pattern.prefix else pattern.longest_literal
    names = Names(pattern.prefix[: r.KEY_BYTES_MAX], part=part)
    has_one_slot = pattern.is_literal or r.hash_tag(pattern.prefix) is not None
    return names.in_slot(r.slot_of(pattern.prefix)) if has_one_slot else names
