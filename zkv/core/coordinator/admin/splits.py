"""Requests to split a shard."""

from typing import Final

from zkv import limits
from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.admin.tables import is_being_dropped
from zkv.core.coordinator.operators.split import plan_split
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.merge_plan import shards_in_merge
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.messages import AdminError, AdminOk, SplitTable
from zkv.core.protocol.spreading import CutGroup
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN
from zkv.core.shardmap.key_groups import group_start, key_text, split_key_between_groups
from zkv.core.shardmap.messages import TableInfo
from zkv.core.shardmap.shard_map import ShardMap
from zkv.core.shardmap.slots import border_at

SPLIT_WAIT_MS: Final = 10_000  # then the reply is Timeout; a planned split continues


class SplitRequests(PendingRequests[SplitTable]):
    """Pending requests to split a shard at a key."""

    limit = 100
    kind = "split requests"

    def apply_to(self, changeset: Changeset) -> None:
        """Plan the requested splits, one at a time for each shard."""
        for pending in self._pending.values():
            request = pending.request
            table = self._state.map.table(request.name)
            if table is None or pending.plan:
                continue
            at = border_at(table.partitioner, request.at)
            if _reject_reason(self._state, request, table, at):
                continue
            shards = [info for info in changeset.shards() if info.table == table.table and info.owns(at)]
            busy = {plan.shard for plan in changeset.splits() if not plan.is_applied}
            busy |= shards_in_merge(changeset.merges())
            if shards and shards[0].start != at and shards[0].shard not in busy:
                plan = plan_split(changeset, shards[0], at, "requested by an administrator")
                pending.plan = plan.id if plan is not None else 0

    def _result(self, pending: PendingRequest[SplitTable], now_ms: int) -> AdminReply | None:
        request, shard_map = pending.request, self._state.map
        table = shard_map.table(request.name)
        if table is None:
            return AdminError(request.id, "NoSuchTable", f"there is no table {request.name!r}", EFFECT_NONE)
        at = border_at(table.partitioner, request.at)
        info = shard_map.locate(table.table, at)
        if info is not None and info.start == at:
            return AdminOk(request.id, shard_map.version)
        reason = _reject_reason(self._state, request, table, at)
        if reason:
            return AdminError(request.id, "NotPossible", reason, EFFECT_NONE)
        if self._was_aborted(pending.plan):
            what = "the split was aborted: it was cancelled, or the shard was merged into another"
            return AdminError(request.id, "NotPossible", what, EFFECT_NONE)
        if now_ms - pending.since_ms >= SPLIT_WAIT_MS:
            if pending.plan:
                return AdminError(request.id, "Timeout", "the split is still in progress", EFFECT_UNKNOWN)
            what = "another change of the shard is still in progress; retry later"
            return AdminError(request.id, "Timeout", what, EFFECT_NONE)
        return None

    def _was_aborted(self, plan: int) -> bool:
        """Whether the split plan with this id was committed and has ended, with or without success.

        The caller must first check whether the map shows the split.
        """
        return 0 < plan < self._state.counters.operator and plan not in self._state.splits


def _reject_reason(state: CoordinatorState, request: SplitTable, table: TableInfo, at: bytes) -> str:
    """Return why the table cannot be split at this key. Empty: it can."""
    shard_map = state.map
    if shard_map.bytes >= limits.MAP_BYTES_MAX:
        return "the shard map is full: drop a table or merge shards"
    if is_being_dropped(state, table.table):
        return f"table {table.name} is being dropped"
    if isinstance(request, CutGroup):
        return ""
    return _group_reject_reason(shard_map, table, at)


def _group_reject_reason(shard_map: ShardMap, table: TableInfo, at: bytes) -> str:
    """Return the refusal of a split inside a key group, with a key to use instead. Empty: it is allowed."""
    delimiter, info = table.delimiter, shard_map.locate(table.table, at)
    if not delimiter or info is None or group_start(at, delimiter) == at:
        return ""
    nearest = split_key_between_groups(at, info.start, info.end, delimiter)
    if nearest == at:  # the key group is cut
        return ""
    advice = f"split at {key_text(nearest)} instead" if nearest else f"shard {info.shard} has no other group"
    what = f"all keys with the prefix {key_text(group_start(at, delimiter))} stay in one shard"
    return f"{what}, because table {table.name} has the delimiter {key_text(delimiter)}: {advice}"
