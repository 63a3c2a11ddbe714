"""Brings the role of the cluster into the log of each shard, and tells when all shards have applied it (rule 120)."""

from collections.abc import Iterator

from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.roles import ApplyRole, RoleApplied
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shard.roles import NO_ROLE, ShardRole
from zkv.ids import ShardId


class RoleSpread:
    """Tracks the shards that have not reported the role of the map. It does nothing until the role first changes.

    The reports are kept only in memory, so a new leader asks each shard again. `newest` is the latest role that a
    shard has reported. It is later than that of the map only if the map was recovered from an old copy.
    """

    def __init__(self, state: CoordinatorState) -> None:
        self.newest = NO_ROLE
        self._state = state
        self._reports: dict[ShardId, RoleApplied] = {}
        self._awaited: dict[ShardId, ShardDescriptor] = {}
        self._role: ShardRole | None = None  # `_awaited` is for this role, and for that version of the map
        self._version = 0

    def clear(self) -> None:
        """Forget all reports."""
        self._role = None

    def record(self, report: RoleApplied) -> None:
        """Store the report of a shard's leader."""
        self.newest = max(self.newest, report.role)
        if report.shard in self.awaited() and report.role == self._role:
            self._reports[report.shard] = report
            self._check(report.shard)

    def awaited(self) -> dict[ShardId, ShardDescriptor]:
        """Return the shards that may still have an earlier role than the map."""
        shard_map = self._state.map
        if shard_map.role.epoch and (shard_map.role, shard_map.version) != (self._role, self._version):
            changes = shard_map.changes_since(self._version) if shard_map.role == self._role else None
            if changes is None:
                self._reports, self._awaited = {}, {}
            self._role, self._version = shard_map.role, shard_map.version
            for shard in shard_map.shards if changes is None else [shard for shard, _ in changes]:
                self._check(shard)
        return self._awaited

    def orders(self) -> Iterator[tuple[Member, ApplyRole]]:
        """Yield the command for each awaited shard that has a leader, with that leader."""
        for info in self.awaited().values():
            if (leader := info.leader_member()) is not None:
                yield leader, ApplyRole(info.shard, self._state.map.role)

    def _check(self, shard: ShardId) -> None:
        """A report counts for the range and the members in the map. A recovery from one copy can lose the role."""
        info, report = self._state.map.shards.get(shard), self._reports.get(shard)
        if info is None or info.state == ShardState.DROPPING:
            self._reports.pop(shard, None)
            self._awaited.pop(shard, None)
        elif report and (report.start, report.end) == (info.start, info.end) and _has_members(report, info):
            self._awaited.pop(shard, None)
        else:
            self._awaited[shard] = info


def _has_members(report: RoleApplied, info: ShardDescriptor) -> bool:
    return report.member_version >= info.membership.version
