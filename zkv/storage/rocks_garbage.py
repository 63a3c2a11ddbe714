"""Where deleted rows still take space in the files of RocksDB, and which of these places are worth a compaction.

All of it is a hint: a wrong or lost span costs space or time, and never a row.
"""

from bisect import bisect_left
from typing import Final, NamedTuple

from zkv.storage.disk_reserve import Pressure

LARGE: Final = 1 << 50  # the size of a range that was too large to measure; it is always worth a compaction
_MIB: Final = 1024 * 1024
_SPANS_MAX: Final = 256  # drops, and as many deletions
_KEY_BYTES_MAX: Final = 64
# A compaction needs this many deleted bytes, and may rewrite this multiple of them.
_WORTH: Final = (8 * _MIB, 4)
_WORTH_WHEN_FULL: Final = (_MIB, 50)


class Span(NamedTuple):
    """The keys from `start` to `end`, both included, have about `size` deleted bytes."""

    start: bytes
    end: bytes
    size: int


class Garbage:
    """The key ranges with deleted rows for which no compaction was requested yet.

    `drops` has the rows of deleted replicas. `deletions` has all other deleted rows; many workloads produce these
    without a pause.
    """

    def __init__(self) -> None:
        self.drops: list[Span] = []
        self.deletions: list[Span] = []

    def add(self, span: Span, *, is_drop: bool) -> None:
        """Add a key range with deleted rows to `drops` or `deletions`. Above _SPANS_MAX, neighbours are merged."""
        spans = self.drops if is_drop else self.deletions
        end = span.end if len(span.end) <= _KEY_BYTES_MAX else span.end[: _KEY_BYTES_MAX - 1] + b"\xff"
        spans.append(Span(span.start[:_KEY_BYTES_MAX], end, span.size))
        if len(spans) > _SPANS_MAX:
            spans[:] = _fewer(sorted(spans))

    def size(self) -> int:
        """The deleted bytes of all spans."""
        return sum([span.size for span in self.drops + self.deletions])

    def may_be_worth(self, pressure: Pressure, *, with_deletions: bool) -> bool:
        """Whether the deleted bytes reach the minimum for a compaction, which is lower on a full disk.

        Without `with_deletions`, only `drops` count.
        """
        size = self.size() if with_deletions else sum([span.size for span in self.drops])
        return size >= _worth(pressure)[0]

    def take(self, files: list[Span], fixed_bytes: int, pressure: Pressure, *, with_deletions: bool) -> list[Span]:
        """Remove and return the spans whose compaction rewrites no more than a multiple of what it frees.

        The result is empty if they free too little together. Without `with_deletions`, only `drops` are considered.
        `files` lists the files of the last level, in key order. `fixed_bytes` is what any compaction rewrites in the
        upper levels.
        """
        least, ratio = _worth(pressure)
        groups = _by_files(sorted(self.drops + self.deletions if with_deletions else self.drops), files)
        chosen = [(spans, cost) for spans, cost in groups if _merged(spans).size * ratio >= cost]
        freed = sum([_merged(spans).size for spans, _ in chosen])
        if freed < least or freed * ratio < fixed_bytes + sum([cost for _, cost in chosen]):
            return []
        taken = {span for spans, _ in chosen for span in spans}
        self.drops = [span for span in self.drops if span not in taken]
        self.deletions = [span for span in self.deletions if span not in taken]
        return [_merged(spans) for spans, _ in chosen]


def _worth(pressure: Pressure) -> tuple[int, int]:
    return _WORTH_WHEN_FULL if pressure is Pressure.FULL else _WORTH


def _merged(spans: list[Span]) -> Span:
    """Return one span that covers these sorted spans, with the sum of their sizes, but at most LARGE."""
    return Span(spans[0].start, max([span.end for span in spans]), min(sum([span.size for span in spans]), LARGE))


def _fewer(spans: list[Span]) -> list[Span]:
    """Halve the number of sorted spans by merging the neighbours whose keys are closest."""
    nearest = sorted(range(1, len(spans)), key=lambda at: _distance(spans[at - 1].end, spans[at].start))
    joined = set(nearest[: len(spans) // 2])
    groups: list[list[Span]] = []
    for at, span in enumerate(spans):
        if at in joined:
            groups[-1].append(span)
        else:
            groups.append([span])
    return [_merged(group) for group in groups]


def _distance(first: bytes, second: bytes) -> int:
    low, high = first.ljust(_KEY_BYTES_MAX, b"\0"), second.ljust(_KEY_BYTES_MAX, b"\0")
    return int.from_bytes(high, "big") - int.from_bytes(low, "big")


def _by_files(spans: list[Span], files: list[Span]) -> list[tuple[list[Span], int]]:
    """Group the sorted spans that overlap the same RocksDB files. Returns each group with the bytes of its files."""
    ends = [file.end for file in files]
    groups: list[tuple[list[Span], int]] = []
    reached = -1  # the last file of the last group
    for span in spans:
        first, last = bisect_left(ends, span.start), bisect_left(ends, span.end)
        members, cost = groups.pop() if first <= reached else ([], 0)
        members.append(span)
        groups.append((members, cost + sum([file.size for file in files[max(first, reached + 1) : last + 1]])))
        reached = max(reached, last)
    return groups
