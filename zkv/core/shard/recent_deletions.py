"""Remembers which rows a replica has deleted recently, because an absent row has no version of its own (rule 88)."""

from bisect import bisect_left, insort
from collections.abc import Iterable
from typing import Final

from zkv import limits
from zkv.core.shard.stamped_reads import ReadStamp

_KEY_BYTES: Final = 128  # the memory of a key, beside its bytes


class RecentDeletions:
    """The deleted partition keys of one replica during one `epoch`, in memory. No entry of the log depends on them.

    Invariant: the version of a deletion is above that of each stamp from before it, and a forgotten deletion has at
    most the version `_floor`. `version` is the shard's counter at the beginning of the epoch.
    """

    def __init__(self, epoch: int, version: int) -> None:
        self._epoch = epoch
        self._floor = self._stamped = version
        self._versions: dict[bytes, int] = {}  # the oldest deletion first
        self._sorted: list[bytes] = []
        self._size = 0

    def stamp(self, version: int, absent_since: int) -> ReadStamp:
        """Return the stamp of a read that shows the shard at this version."""
        assert version >= self._stamped
        self._stamped = version
        return ReadStamp(self._epoch, version, absent_since)

    def last_of(self, keys: Iterable[bytes]) -> int:
        """Return a version after which none of these keys was deleted."""
        return max([self._versions.get(key, self._floor) for key in keys], default=0)

    def last_in(self, start: bytes, end: bytes) -> int:
        """Return a version after which no key of [start, end) was deleted. An `end` of b"" means no end."""
        inside = self._sorted[bisect_left(self._sorted, start) : bisect_left(self._sorted, end) if end else None]
        return max(map(self._versions.__getitem__, inside), default=self._floor)

    def add(self, keys: Iterable[bytes]) -> None:
        """Remember deletions that have happened after the last stamp."""
        for key in keys:
            if self._floor > self._stamped:  # the floor covers all deletions until the next stamp, so they cost nothing
                return
            if self._versions.pop(key, None) is None:
                insort(self._sorted, key)
                self._size += len(key) + _KEY_BYTES
            self._versions[key] = self._stamped + 1
            if self._size > limits.RECENT_DELETION_BYTES:
                self._forget_older_half()

    def _forget_older_half(self) -> None:
        self._floor = list(self._versions.values())[len(self._versions) // 2]
        self._versions = {key: version for key, version in self._versions.items() if version > self._floor}
        self._sorted = [key for key in self._sorted if key in self._versions]
        self._size = sum(map(len, self._sorted)) + _KEY_BYTES * len(self._sorted)
