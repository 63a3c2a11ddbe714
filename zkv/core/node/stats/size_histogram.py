"""The distribution of the bytes of a shard over its keys, with at most 2 * MARKS_MAX keys."""

from collections.abc import Callable
from itertools import pairwise
from typing import Final

from zkv.core.formats.app_borders import border_between_apps, border_between_tenants
from zkv.core.formats.apps import partition_of
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.node.stats.short_borders import shortened
from zkv.core.shardmap.key_groups import unit_start

MARKS_MAX: Final = 64  # when thinned; twice as many before that


class SizeHistogram:
    """Bytes by key. Rows may be added in any order. A deleted row is added with negative bytes."""

    def __init__(self) -> None:
        self.bytes = 0
        self.marks: list[tuple[bytes, int]] = []
        self._middle: tuple[object, bytes] | None = None  # the arguments and the key; None: not computed yet

    def add(self, key: bytes, size: int) -> None:
        """Add `size` bytes at a key."""
        self.marks.append((key, size))
        self.bytes += size
        self._middle = None
        if len(self.marks) >= 2 * MARKS_MAX:
            self._thin()

    def add_sorted(self, rows: list[tuple[bytes, int]]) -> None:
        """Add the keys and sizes of adjacent rows. Those that are too small for marks of their own share one."""
        unmarked = 0
        for key, size in rows:
            unmarked += size
            if unmarked * 4 * MARKS_MAX >= self.bytes:
                self.add(key, unmarked)
                unmarked = 0
        if unmarked:
            self.add(rows[-1][0], unmarked)

    def middle(self, delimiter: bytes = b"", cut: tuple[bytes, ...] = (), table: str = "") -> bytes:
        """The known key that is nearest to the middle of the bytes, `shortened`; b"" if there is none.

        With a delimiter, the key lies between two key groups, or inside one of the key groups in `cut`.
        In the table `documents`, it is a border between apps if one is near. It lies inside a partition
        only if that has all the bytes, and inside a tenant only if the partition has no other.
        """
        arguments, has_apps = (delimiter, cut, table), table == DOCUMENTS
        if self._middle is None or self._middle[0] != arguments:  # cached: most shards change rarely
            middle = self._find_middle(delimiter, cut, table)
            if has_apps and partition_of(middle):
                middle = self._most_even(border_between_apps) or self._most_even(border_between_tenants) or middle
            elif has_apps and middle:
                middle = self._between_apps(middle)
            self._middle = (arguments, middle)
        return self._middle[1]

    def _most_even(self, border_between: Callable[[bytes, bytes], bytes]) -> bytes:
        """Return the most even border of this kind that has bytes on both sides, or b"" if there is none."""
        found: list[tuple[int, bytes]] = []
        before = 0
        for (previous, size), (key, _) in pairwise(sorted(self.marks)):
            before += size
            if 0 < before < self.bytes and (border := border_between(previous, key)):
                found.append((abs(2 * before - self.bytes), border))
        return min(found)[1] if found else b""

    def _between_apps(self, middle: bytes) -> bytes:
        """Return the most even border between apps, if it is at `middle` or leaves each side a quarter of the bytes."""
        near: list[tuple[int, bytes]] = []
        before = 0
        for (previous, size), (key, _) in pairwise(sorted(self.marks)):
            before += size
            border, off = border_between_apps(previous, key), abs(2 * before - self.bytes)
            if border and (2 * off <= self.bytes or previous < middle <= key):
                near.append((off, border))
        return min(near)[1] if near else middle

    def _find_middle(self, delimiter: bytes, cut: tuple[bytes, ...], table: str) -> bytes:
        marks, previous, before = sorted(self.marks), b"", 0
        if delimiter and marks:
            (previous, before), *marks = _by_group(marks, delimiter, cut)
        best, below, off = b"", b"", self.bytes
        for key, size in marks:
            if not best or abs(2 * before - self.bytes) < off:
                best, below, off = key, previous, abs(2 * before - self.bytes)
            before, previous = before + size, key
        return shortened(best, below, table) if below else best

    def _thin(self) -> None:
        """Combine small neighbours. The key with more bytes is kept, so that few bytes move to another key."""
        least = sum(abs(size) for _, size in self.marks) / MARKS_MAX
        thinned: list[tuple[bytes, int]] = []
        for key, size in sorted(self.marks):
            if thinned and (thinned[-1][1] < least or size < 0):
                before, held = thinned[-1]
                thinned[-1] = (before if held >= abs(size) else key, held + size)
            else:
                thinned.append((key, size))
        self.marks = thinned


def _by_group(marks: list[tuple[bytes, int]], delimiter: bytes, cut: tuple[bytes, ...]) -> list[tuple[bytes, int]]:
    sizes: dict[bytes, int] = {}
    for key, size in marks:
        group = unit_start(key, delimiter, cut)
        sizes[group] = sizes.get(group, 0) + size
    return list(sizes.items())
