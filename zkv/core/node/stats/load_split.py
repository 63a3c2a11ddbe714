"""Chooses the key at which a shard is split by load. One rule holds for all tables.

A border must leave the busier side at most BUSIER_MAX of the shard's work. The older half of a sample proposes borders,
and the newer half must confirm them. So no border is found for one hot key, for ascending keys, or where the commits
that it divides cost more than it saves.

The weights are rough ratios of a leader's CPU times, with the read of one row as the unit.
"""

from bisect import bisect_left
from collections.abc import Callable
from itertools import accumulate
from operator import itemgetter
from typing import Final

from zkv.core.formats.app_borders import border_between_apps, outside_partitions
from zkv.core.formats.apps import partition_of
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.node.stats.key_sampler import Sampled
from zkv.core.node.stats.short_borders import shortened

ENOUGH: Final = 40  # a smaller sample gives no split key
BUSIER_MAX: Final = 0.75
READ: Final = 1
WRITE: Final = 8
TWO_PHASES: Final = 3 * WRITE  # for each side, and each row of a commit that had one phase before the split
_BORDERS: Final = 16  # so many keys of a sample are tried


class Work:
    """The work of some sampled operations, and what a border would make of it."""

    def __init__(self, sample: list[Sampled]) -> None:
        self._begun = _Sums([(one.lowest, one.work, one.work_if_divided) for one in sample])
        self._ended = _Sums([(one.highest, one.work, one.work_if_divided) for one in sample])
        self.total = self._begun.work[-1]

    def divided(self, border: bytes) -> int:
        """The work of each side for the commits and pages that have keys on both sides."""
        return self._begun.below(border)[1] - self._ended.below(border)[1]

    def busier_share(self, border: bytes) -> float:
        """The work of the busier side, as a share of the work without a split. It can exceed 1."""
        left, right = self._ended.below(border)[0], self.total - self._begun.below(border)[0]
        return (max(left, right) + self.divided(border)) / self.total

    def first_keys(self) -> list[bytes]:
        """Keys at which requests begin, with equal work between them."""
        begun = self._begun
        return [begun.keys[bisect_left(begun.work, self.total * n // _BORDERS + 1) - 1] for n in range(_BORDERS)]


class _Sums:
    """Running sums of `work` and `work_if_divided`, in the order of the keys."""

    def __init__(self, rows: list[tuple[bytes, int, int]]) -> None:
        rows.sort(key=itemgetter(0))
        self.keys = [row[0] for row in rows]
        self.work = [0, *accumulate([row[1] for row in rows])]
        self._if_divided = [0, *accumulate([row[2] for row in rows])]

    def below(self, border: bytes) -> tuple[int, int]:
        place = bisect_left(self.keys, border)
        return self.work[place], self._if_divided[place]


def mostly_writes_tenants(sample: list[Sampled]) -> bool:
    """Whether writes in partitions are more than half of the work, in a sample of the table `documents`."""
    some = sample[:: max(len(sample) // ENOUGH, 1)]
    written = [one.work for one in some if one.work == WRITE and partition_of(one.key)]
    return 2 * sum(written) > sum([one.work for one in some])


def load_split_key(sample: list[Sampled], unit_of: Callable[[bytes], bytes], burst: Work | None, table: str) -> bytes:
    """Return a border that lowers the work in both halves of a sample in the order of time; b"": none does.

    `unit_of` returns the nearest possible border at or below a key. In an earlier `burst` of commits, the divided ones
    may cost no more than the half that a split can save. The best border divides no request, then lies between apps,
    and then leaves the least work. None lies inside a partition, even while its tenants are only read.
    """
    middle, has_apps = len(sample) // 2, table == DOCUMENTS
    older, newer = Work(sample[:middle]), Work(sample[middle:])
    borders = {unit_of(key) for key in older.first_keys()}
    if has_apps:
        borders = {outside_partitions(key) for key in borders}
    between_apps = {border_between_apps(b"", key) for key in borders if has_apps}
    choices: list[tuple[bool, bool, float, bytes]] = []
    for border in borders | between_apps:
        share = max(older.busier_share(border), newer.busier_share(border))
        if share <= BUSIER_MAX and (burst is None or 2 * burst.divided(border) <= burst.total):
            divides = older.divided(border) + newer.divided(border) > 0
            choices.append((divides, border not in between_apps, share, border))
    if not choices:
        return b""
    best = min(choices)[3]
    below = [key for one in sample for key in (one.lowest, one.key, one.highest) if key < best]
    return shortened(best, max(below), table)
