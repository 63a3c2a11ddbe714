"""The budget that all background work of a process shares, and the record of its use.

The core reads no clock within a turn, so work is measured in units: one for each row and for each KiB that it reads.

Some work must keep up with writes: finding due rows and unused uploads, evicting, and a leader's count for a quota. It
is charged but does not wait. The other work then still gets ten steps a second.
"""

from collections.abc import Sequence
from typing import Final

from zkv import limits

SEEK_UNITS: Final = 10  # the cost of opening an iterator
_TOMBSTONES_UNITS: Final = 1_000
_KINDS: Final = ("backfill", "counts", "expiry", "history", "uploads", "eviction")
_SAVED_MS: Final = 20  # unused budget is kept for the time between two turns with timers
_DEBT_MS: Final = 100


def units_of(rows: Sequence[tuple[bytes, bytes]], *, is_cut: bool = False) -> int:
    """The cost of a scan that has read these rows. `is_cut`: it has ended early because of many tombstones."""
    return SEEK_UNITS + len(rows) + sum([len(value) for _, value in rows]) // 1_024 + is_cut * _TOMBSTONES_UNITS


class WorkBudget:
    """Limits background work to BACKGROUND_UNITS_PER_MS. `used` has the units since the start, by kind of work.

    Work that writes or quotas depend on does not ask `allows`, but is charged too. It delays the other work by at most
    _DEBT_MS for each step, so that work never starves.
    """

    def __init__(self) -> None:
        self.used = dict.fromkeys(_KINDS, 0)
        self._spent = 0  # the time up to which the budget is used, in units
        self._allowed_ms = 0

    def next_ms(self) -> int:
        """When the next step is allowed."""
        return self._spent // limits.BACKGROUND_UNITS_PER_MS

    def allows(self, now_ms: int) -> bool:
        """Whether a step of work may begin. The caller then calls `spend`."""
        if now_ms < self.next_ms():
            return False
        self._allowed_ms = now_ms
        return True

    def spend(self, kind: str, units: int, now_ms: int) -> None:
        """Charge work that is done."""
        self.used[kind] += units
        rate = limits.BACKGROUND_UNITS_PER_MS
        self._spent = min(max(self._spent, (now_ms - _SAVED_MS) * rate) + units, (self._allowed_ms + _DEBT_MS) * rate)
