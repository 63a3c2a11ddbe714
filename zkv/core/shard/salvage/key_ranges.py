"""A set of partition keys, kept as ranges."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from typing import Final

from zkv.core.shard.large_values.rows import PADDED_BYTES
from zkv.core.shard.salvage.records import KeyRange

_NO_END: Final = b"\xff" * 2 * PADDED_BYTES  # above every key


def only(key: bytes) -> KeyRange:
    """Return the range that has only this key."""
    return key, key + b"\0"


class KeyRanges:
    """Ranges that neither overlap nor touch. `_bounds` has the start and the end of each, in order."""

    def __init__(self, ranges: Iterable[KeyRange] = ()) -> None:
        self._bounds: list[bytes] = []
        for one in ranges:
            self.add(one)

    def add(self, keys: KeyRange) -> None:
        """Add the keys of a range."""
        self._set(keys, is_inside=True)

    def remove(self, keys: KeyRange) -> None:
        """Remove the keys of a range."""
        self._set(keys, is_inside=False)

    def has(self, key: bytes) -> bool:
        """Whether the key is in the set."""
        return bisect_right(self._bounds, key) % 2 == 1

    def overlaps(self, keys: KeyRange) -> bool:
        """Whether any key of the range is in the set."""
        start, end = keys
        return self.has(start) or bisect_right(self._bounds, start) < bisect_left(self._bounds, end or _NO_END)

    def covers(self, keys: KeyRange) -> bool:
        """Whether all keys of the range are in the set."""
        start, end = keys
        return self.has(start) and (end or _NO_END) <= self._bounds[bisect_right(self._bounds, start)]

    def within(self, start: bytes = b"", end: bytes = b"") -> tuple[KeyRange, ...]:
        """Return the ranges of the set, cut to the keys [start, end)."""
        pairs = zip(self._bounds[::2], self._bounds[1::2], strict=True)
        parts = [(max(first, start), min(after, end or _NO_END)) for first, after in pairs]
        return tuple([(first, b"" if after == _NO_END else after) for first, after in parts if first < after])

    def _set(self, keys: KeyRange, *, is_inside: bool) -> None:
        start, end = keys[0], keys[1] or _NO_END
        if start < end:
            low, high = bisect_left(self._bounds, start), bisect_right(self._bounds, end)
            ends = [(start, low), (end, high)]
            self._bounds[low:high] = [bound for bound, place in ends if bool(place % 2) != is_inside]
