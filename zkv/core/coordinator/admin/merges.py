"""Requests to merge two neighbouring shards."""

from typing import Final

from zkv import limits
from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.admin.tables import is_being_dropped
from zkv.core.coordinator.operators.merge import plan_merge
from zkv.core.coordinator.schedulers.hash_borders import HashBorders, serving_nodes
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import settings
from zkv.core.protocol.messages import AdminError, AdminOk, MergeTable
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import Partitioner, TableInfo
from zkv.core.shardmap.slots import border_at
from zkv.ids import TableId

MERGE_WAIT_MS: Final = 20_000  # then the reply is Timeout; a planned merge continues

_Pair = tuple[ShardDescriptor, ShardDescriptor]


class MergeRequests(PendingRequests[MergeTable]):
    """Pending requests to merge two neighbouring shards."""

    limit = 100
    kind = "merge requests"

    def apply_to(self, changeset: Changeset) -> None:
        """Plan each requested merge once."""
        for pending in self._pending.values():
            request = pending.request
            table = self._state.map.table(request.name)
            if table is None or pending.plan:
                continue
            pair = neighbours(changeset.shards(), table.table, border_at(table.partitioner, request.at))
            if pair is None or _reject_reason(self._state, table, pair):
                continue
            existing = next((plan for plan in changeset.merges() if plan.merge.source == pair[1].shard), None)
            plan = existing or plan_merge(changeset, *pair, "requested by an administrator", self._state.map.version)
            pending.plan = plan.id if plan is not None else 0

    def _result(self, pending: PendingRequest[MergeTable], now_ms: int) -> AdminReply | None:
        request, shard_map = pending.request, self._state.map
        table = shard_map.table(request.name)
        if table is None:
            return AdminError(request.id, "NoSuchTable", f"there is no table {request.name!r}", EFFECT_NONE)
        pair = neighbours(list(shard_map.shards_of(table.table)), table.table, border_at(table.partitioner, request.at))
        reason = _reject_reason(self._state, table, None if pending.plan else pair)
        if not reason and pair is None:
            return AdminOk(request.id, shard_map.version)
        reason = reason or self._abort_reason(pending.plan)
        if reason:
            return AdminError(request.id, "NotPossible", reason, EFFECT_NONE)
        if now_ms - pending.since_ms >= MERGE_WAIT_MS:
            if pending.plan:
                return AdminError(request.id, "Timeout", "the merge is still in progress", EFFECT_UNKNOWN)
            what = "another change of the shards is still in progress; retry later"
            return AdminError(request.id, "Timeout", what, EFFECT_NONE)
        return None

    def _abort_reason(self, plan: int) -> str:
        """Return the error text if the plan with this number has ended. Empty: it has not, or there is none.

        The caller has checked that the shards are not merged, so a plan that has ended was aborted.
        """
        if not plan or plan in self._state.merges or plan >= self._state.counters.operator:
            return ""
        bytes_max = self._state.setting(settings.MERGE_BYTES) or limits.MERGE_BYTES
        return (
            f"the merge was aborted: the right shard has more than {bytes_max} bytes (see zkv tune --merge), or one of "
            "the shards changed meanwhile; the log of the left shard's leader has the reason"
        )


def neighbours(shards: list[ShardDescriptor], table: TableId, at: bytes) -> _Pair | None:
    """Return the two shards of the table with a border at this partition key. None: there is no border."""
    by_start = {info.start: info for info in shards if info.table == table}
    right = by_start.get(at)
    left = next((info for info in by_start.values() if info.end == at), None)
    return (left, right) if at and left is not None and right is not None else None


def _reject_reason(state: CoordinatorState, table: TableInfo, pair: _Pair | None) -> str:
    """Return why the table allows no merge at all, or why the two shards in `pair` must stay apart. Empty: neither."""
    if is_being_dropped(state, table.table):
        return f"table {table.name} is being dropped"
    if state.map.role.is_standby and pair is not None:
        return "a standby merges no shards, because each has the clock of its keys in the source"
    if table.partitioner != Partitioner.HASH or pair is None:
        return ""
    reason = HashBorders.of(state, table.table, serving_nodes(state.map.nodes.values())).reason_to_keep(*pair)
    return reason and f"shards {pair[0].shard} and {pair[1].shard} of table {table.name} cannot be merged: {reason}"
