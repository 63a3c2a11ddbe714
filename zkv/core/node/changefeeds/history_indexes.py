"""Builds and trims the indexes by key group, in the led shards that have a feed of collections (rule 36)."""

from typing import Final

from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.multiraft.work_budget import SEEK_UNITS
from zkv.core.raft.replica import Role
from zkv.core.shard.changefeed.group_index import GroupIndex
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import ShardId

STEP_ROWS = 1_000
_CHECK_MS: Final = 1_000


class HistoryIndexes:
    """An index begins empty, gets each new change, and is extended backwards over the kept changes in steps."""

    def __init__(self, host: MultiRaft[ShardStateMachine]) -> None:
        self._host = host
        self._unfinished: dict[ShardId, None] = {}
        self._check_at_ms = 0

    def demand(self, machine: ShardStateMachine) -> GroupIndex:
        """Return the index of a led shard, and begin it if there is none."""
        history = machine.history
        if history.index is None:
            history.index = GroupIndex(machine.counter)
            self._unfinished[machine.descriptor.shard] = None
        return history.index

    def extend(self, machine: ShardStateMachine) -> None:
        """Add the next earlier changes to the shard's index."""
        rows = machine.history.index_earlier(STEP_ROWS)
        self._host.budget.spend("history", SEEK_UNITS + rows, self._host.now_ms)

    def run(self) -> None:
        """Do one step of a build. If the shard must drop changes, the step does not wait for the budget."""
        host = self._host
        if host.now_ms >= self._check_at_ms:
            self._check_at_ms = host.now_ms + _CHECK_MS
            self._check()
        for shard in list(self._unfinished):
            hosted = host.hosted.get(shard)
            machine = None if hosted is None or hosted.installing else hosted.machine
            if machine is None or machine.history.index is None or machine.history.is_indexed:
                del self._unfinished[shard]
            elif machine.history.surplus or host.budget.allows(host.now_ms):
                self.extend(machine)
                return

    def _check(self) -> None:
        for hosted in self._host.hosted.values():
            machine = hosted.machine
            if machine is None:
                continue
            history = machine.history
            if hosted.replica.role is not Role.LEADER or not history.keep_ms:
                history.index = None
            elif history.index is not None or history.dropped_groups.is_kept:
                self.demand(machine)
                if not history.is_indexed:
                    self._unfinished[hosted.shard] = None
