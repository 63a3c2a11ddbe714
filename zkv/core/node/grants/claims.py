"""The user keys and ranges that a reservation has or asks for, and whether two of them exclude each other."""

from bisect import bisect_left
from typing import Final

from zkv.core.node.grants.changed_keys import ChangedKeys
from zkv.core.shard.atomic_batch import appended_range
from zkv.core.shard.grants.reservations import Reserve
from zkv.core.shard.stamped_reads import (
    keys_to_read,
)

_KEY_BYTES: Final = 128  # the memory of a key or range, beside its bytes


class Claims:
    """The keys and ranges that a reservation has or asks for.

    `keys` and `ranges` are all that is claimed. `written` has the keys that no other holder may claim too.
    """

    __slots__ = ("keys", "ranges", "written")

    def __init__(self) -> None:
        self.keys: set[bytes] = set()
        self.written: set[bytes] = set()
        self.ranges: list[tuple[bytes, bytes]] = []

    def add(self, other: "Claims") -> None:
        """Add the claims of another request."""
        self.keys |= other.keys
        self.written |= other.written
        self.ranges += other.ranges

    def excludes(self, other: "Claims") -> bool:
        """Whether one of the two writes a key that the other claims."""
        return self._has_any(other.written) or other._has_any(self.written)

    def overlaps(self, other: "Claims") -> bool:
        """Whether both claim some key."""
        if self._has_any(other.keys) or other._has_any(self.keys):
            return True
        return any(self._meets_range(start, end) for start, end in other.ranges)

    def is_changed_by(self, changed: ChangedKeys) -> bool:
        """Whether a write can change a claimed row."""
        if self._has_any(changed.keys):
            return True
        if not changed.prefixes:
            return False
        appended = [(first, last + b"\0") for first, last in map(appended_range, changed.prefixes)]
        return _is_in_ranges(self.keys, appended) or any(self._meets_range(start, end) for start, end in appended)

    def first_changed(self, changed: ChangedKeys) -> bytes:
        """The lowest claimed key that a write changes, or else a prefix to which it appends."""
        return min([key for key in changed.keys if self._has_any({key})] or changed.prefixes, default=b"")

    def _has_any(self, keys: set[bytes]) -> bool:
        return not self.keys.isdisjoint(keys) or (bool(self.ranges) and _is_in_ranges(keys, self.ranges))

    def _meets_range(self, start: bytes, end: bytes) -> bool:
        return any((not after or start < after) and (not end or first < end) for first, after in self.ranges)


def claims_of(group: Reserve) -> Claims:
    """What a request asks for."""
    claims = Claims()
    claims.keys, claims.written, claims.ranges = {*group.read, *group.written}, set(group.written), list(group.ranges)
    return claims


def memory_of(group: Reserve) -> int:
    """The bytes that the node counts for a request, until its reservation has ended."""
    keys = [*keys_to_read(group), *group.written, *[start + end for start, end in group.ranges]]
    return sum(map(len, keys)) + _KEY_BYTES * (len(keys) + 8)


def _is_in_ranges(keys: set[bytes], ranges: list[tuple[bytes, bytes]]) -> bool:
    ordered = sorted(keys)
    for start, end in ranges:
        place = bisect_left(ordered, start)
        if place < len(ordered) and (not end or ordered[place] < end):
            return True
    return False
