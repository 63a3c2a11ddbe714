"""The background work on one replica's expiry index: it builds missing hints, and sweeps stale ones."""

from zkv import limits
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.multiraft.work_budget import SEEK_UNITS, units_of
from zkv.core.node.expiry.hint_check import HintCheck
from zkv.core.shard.resumable_scan import ResumableScan
from zkv.core.shard.state_machine import ShardStateMachine


def needs_upkeep(machine: ShardStateMachine) -> bool:
    """Whether the replica's index is incomplete, or has hints that may be removed."""
    if not machine.expirations.in_rows:
        return False
    index = machine.rows.index
    is_due = index.floor[0] <= machine.expirations.clock_ms
    return is_due or index.has_outdated or index.unbuilt is not None or index.is_bloated(machine.rows.sample.size)


class IndexUpkeep:
    """One pass of that work, for one range version. It ends at a due hint whose rows the leader has yet to delete."""

    def __init__(self, host: MultiRaft[ShardStateMachine], machine: ShardStateMachine) -> None:
        self.machine = machine
        self._host = host
        self._range_version = machine.descriptor.range_version
        self._check: HintCheck | None = None
        self._needed: set[int] = set()  # the numbers of the checked hints that are not stale

    def step(self) -> int | None:
        """Do one step and return its units. 0: the pass has ended. None: it continues in a later turn."""
        machine, index, effects = self.machine, self.machine.rows.index, self._host.effects
        if machine.descriptor.range_version != self._range_version:
            return 0
        if self._check is not None:
            return self._sweep(self._check)
        if self._needed or not needs_upkeep(machine):
            return 0
        if index.has_outdated:
            effects.delete_later += index.take_outdated(effects.changes)
            return SEEK_UNITS
        if index.is_bloated(machine.rows.sample.size):
            index.begin_generation(effects.changes, machine.descriptor)
        if index.unbuilt is not None:
            return self._build(index.unbuilt)
        if not index.raise_floor(effects.changes):
            return None
        due = index.read(index.floor, machine.expirations.clock_ms + 1, limits.EXPIRY_SCAN_ROWS)
        self._check = HintCheck(machine, due) if due else None
        return SEEK_UNITS + len(due)

    def _build(self, start: bytes) -> int:
        rows = self.machine.rows
        scan = ResumableScan(rows.engine, rows.spaces.ranges(start, self.machine.descriptor.end), rows.tombstones)
        found, is_more = scan.read(limits.BACKGROUND_ROWS)
        hints = rows.index.build(self._host.effects.changes, found, scan.next_key if is_more else None)
        return hints + units_of(found, is_cut=is_more and scan.is_paused)

    def _sweep(self, check: HintCheck) -> int | None:
        current, units = check.step(self._host.loads)
        self._needed.update([hint.number for _, hint in current])
        if check.is_done:
            self._check = None
            if stale := [hint for hint in check.hints if hint.number not in self._needed]:
                self.machine.rows.index.remove(self._host.effects.changes, stale)
        return units or None
