"""Warns of shards of this node that have no leader for longer than an election takes: they lack a majority."""

from collections.abc import Iterable
from typing import Final

from zkv.core.log_lines import warning
from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.raft.replica import Role
from zkv.core.shard.descriptor import ShardState
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import ShardId

LEADERLESS_MS: Final = 3_000
_CHECK_MS: Final = 1_000
_SHOWN: Final = 8


class LeaderlessShards:
    """Logs when the first shard has had no leader for LEADERLESS_MS, and when the last one has a leader again."""

    def __init__(self) -> None:
        self._since_ms: dict[ShardId, int] = {}
        self._check_at_ms = 0
        self._has_warned = False

    def check(
        self, hosted: Iterable[LocalReplica[ShardStateMachine]], shard_map: ShardMap | None, now_ms: int
    ) -> list[str]:
        """Return a warning once local shards have had no leader for LEADERLESS_MS, and a log line once none is left.

        At all other times, return no lines.
        """
        if now_ms < self._check_at_ms:
            return []
        self._check_at_ms = now_ms + _CHECK_MS
        lacking = [one.shard for one in hosted if _lacks_leader(one) and not _is_left_over(one, shard_map)]
        self._since_ms = {shard: self._since_ms.get(shard, now_ms) for shard in lacking}
        shards = sorted([shard for shard, since_ms in self._since_ms.items() if now_ms - since_ms >= LEADERLESS_MS])
        if bool(shards) == self._has_warned:
            return []
        self._has_warned = bool(shards)
        if not shards:
            return ["all local shards have a leader again"]
        named = ", ".join([str(shard) for shard in shards[:_SHOWN]]) + (", ..." if len(shards) > _SHOWN else "")
        what = f"no quorum: {len(shards)} local shards ({named}) have had no leader for {LEADERLESS_MS // 1_000} s"
        return [warning(f"{what}; `zkv status` shows which nodes are missing")]


def _lacks_leader(hosted: LocalReplica[ShardStateMachine]) -> bool:
    replica = hosted.replica
    has_leader = replica.role is Role.LEADER or replica.is_hibernating or replica.has_leader_contact
    return hosted.machine is not None and not hosted.installing and not has_leader


def _is_left_over(hosted: LocalReplica[ShardStateMachine], shard_map: ShardMap | None) -> bool:
    """Whether the map lacks the replica's shard, shows it as being dropped, or lacks the replica among its voters."""
    if shard_map is None:
        return False
    shard = shard_map.shards.get(hosted.shard)
    if shard is None or shard.state == ShardState.DROPPING:
        return True
    return all(voter.replica != hosted.replica.id for voter in shard.membership.voters)
