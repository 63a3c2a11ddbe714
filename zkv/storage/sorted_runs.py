"""Finds the rows of a memtable that arrived in key order, as those of a snapshot or a restore do.

Such rows usually fill a range that has no stored rows yet. The result is only a hint: it decides where files end, and
never what is stored.
"""

from bisect import bisect_left
from itertools import compress, count, islice, pairwise
from operator import gt

from zkv.core.shard.key_layout import SPACE_BYTES, WriteBatch, numbered_range

ROWS_PER_DESCENT = 8  # random keys have 2; the simulator lowers it


class SortedRuns:
    """The order in which users' rows were added to one memtable. Its dict `rows` keeps that order."""

    def __init__(self, rows: WriteBatch) -> None:
        self._rows = rows
        self._seen: int = 0
        self._arrived: list[bytes] = []
        self._descents: int = 0  # keys that arrived directly after a higher one

    def is_mostly_sorted(self) -> bool:
        """Whether there are users' rows, and few of them have arrived after a higher key. It reads only new rows."""
        if len(self._rows) > self._seen:
            new = [key for key in islice(reversed(self._rows), len(self._rows) - self._seen) if b"r" <= key < b"s"]
            self._descents += sum(map(gt, new[1:] + self._arrived[-1:], new))
            self._arrived += new[::-1]
            self._seen = len(self._rows)
        return self._descents * ROWS_PER_DESCENT < len(self._arrived)

    def runs(self, keys: list[bytes]) -> list[tuple[int, int]]:
        """Return [start, end) of each run in `keys`, the sorted keys of the memtable, or [] for unsorted rows.

        A run ends with its space. It also ends before a key that arrived much earlier than its neighbour: that key
        belongs to another shard, so stored rows can lie between the two.
        """
        if not self.is_mostly_sorted():
            return []
        first, end = bisect_left(keys, b"r"), bisect_left(keys, b"s")
        arrival = dict(zip(self._arrived, count()))
        times, much = [arrival[key] for key in keys[first:end]], (end - first) // 2
        borders = {first, *compress(count(first + 1), [one - other > much for one, other in pairwise(times)])}
        while first < end:
            space = int.from_bytes(keys[first][1:SPACE_BYTES], "big")
            first = bisect_left(keys, numbered_range(b"r", space)[1], first + 1)
            borders.add(first)
        return list(pairwise(sorted(borders)))
