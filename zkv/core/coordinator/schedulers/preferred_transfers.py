"""Transfers the leaders that `leader_preferences` bars to voters that it allows.

A shard that a preferred node does not lead may show that this node has just stopped or died, and a transfer to such a
node pauses the shard. So a transfer waits for a heartbeat that the target has sent after the shard was found.
"""

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import Final

from zkv import limits
from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.schedulers.leader_preferences import LeaderPreferences
from zkv.core.coordinator.schedulers.leaders import STABLE_MS, movable_leader
from zkv.core.coordinator.state.indexed_map import IndexedMap
from zkv.core.placement.sliced_work import SlicedWork, Steps, in_slices
from zkv.core.protocol.messages import TransferLeader
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor, leader_of
from zkv.ids import NodeId, ShardId

ROUND_MS: Final = limits.REGISTER_MS + 50
TRANSFERS_MAX: Final = 32  # in a round
RETRY_MS: Final = 2_000  # until the second transfer of a shard; then it doubles, whatever the outcome
_RETRY_MS_MAX: Final = 600_000

_Misplaced = tuple[ShardDescriptor, list[Member]]  # a shard, and the voters of which one should lead it


class PreferredTransfers:
    """Orders leader transfers in rounds: a round orders those that the previous one has found."""

    def __init__(self, liveness: Liveness, can_lead: Callable[[NodeId], bool]) -> None:
        self._can_lead = can_lead
        self._liveness = liveness
        self._preferences = LeaderPreferences()
        self._version = -1  # of the map, at the last search
        self._search: SlicedWork[list[_Misplaced]] = SlicedWork()
        self._found: list[_Misplaced] = []
        self._found_ms = self._next_ms = 0
        self._retries: dict[ShardId, tuple[NodeId, int, int]] = {}  # the last target, the next time, the last pause

    def is_due(self, preferences: LeaderPreferences) -> bool:
        """Whether `orders` must be called: the preferences have changed, or there are some and a round is due."""
        is_new = preferences is not self._preferences
        return is_new or (not preferences.is_empty and self._liveness.now_ms >= self._next_ms)

    def orders(
        self, shard_map: IndexedMap, preferences: LeaderPreferences, staying: Collection[ShardId]
    ) -> list[tuple[NodeId, TransferLeader]]:
        """Run one round: return its transfer commands, each with the leader's node, and search for further ones.

        The shards in `staying` keep their leaders.
        """
        if preferences is not self._preferences:
            self._preferences, self._version, self._found, self._search.steps = preferences, -1, [], None
            self._retries = {shard: retry for shard, retry in self._retries.items() if retry[0] in preferences.homes}
        if len(self._retries) > 2 * len(shard_map.shards):
            self._retries = {shard: retry for shard, retry in self._retries.items() if shard in shard_map.shards}
        orders = self._ready(shard_map, staying) if self._search.steps is None else []
        if self._search.steps is None and shard_map.version != self._version:
            self._version, self._search.steps = shard_map.version, _misplaced(shard_map, preferences)
        if (found := self._search.advance()) is not None:
            self._found, self._found_ms = found, self._liveness.now_ms
        self._next_ms = self._liveness.now_ms + ROUND_MS if self._search.steps is None else 0
        return orders

    def _ready(self, shard_map: IndexedMap, staying: Collection[ShardId]) -> list[tuple[NodeId, TransferLeader]]:
        """Return the due transfers. Each goes to the voter with the fewest leaders, but a retry prefers another one."""
        orders: list[tuple[NodeId, TransferLeader]] = []
        now_ms, led = self._liveness.now_ms, Counter(shard_map.leader_counts)
        for info, voters in self._found:
            last, retry_ms, pause_ms = self._retries.get(info.shard, (NodeId(""), now_ms, 0))
            if now_ms < retry_ms or info.shard in staying or shard_map.shards.get(info.shard) != info:
                continue
            ranks = [(one.node == last, led[one.node], one.node, one.replica) for one in voters if self._runs(one.node)]
            if ranks and movable_leader(shard_map, info):
                _, _, node, replica = min(ranks)
                led[node] += 1
                is_retry = pause_ms > 0 and now_ms < retry_ms + _RETRY_MS_MAX
                pause_ms = min(2 * pause_ms, _RETRY_MS_MAX) if is_retry else RETRY_MS
                self._retries[info.shard] = (node, now_ms + pause_ms, pause_ms)
                orders.append((leader_of(info), TransferLeader(info.shard, replica)))
            if len(orders) == TRANSFERS_MAX:
                break
        return orders

    def _runs(self, node: NodeId) -> bool:
        """Whether the node runs and can lead. Unless it is a home, it first gets time to catch up and be judged."""
        connection = self._liveness.connections.get(node)
        if not self._can_lead(node) or connection is None or connection.last_heard_ms <= self._found_ms:
            return False
        return node in self._preferences.homes or self._liveness.now_ms - connection.heard_since_ms >= STABLE_MS


def _misplaced(shard_map: IndexedMap, preferences: LeaderPreferences) -> Steps[list[_Misplaced]]:
    """Return the shards whose leader is barred. If the home of its machine may lead, that is the only target."""
    homes = preferences.homes
    found: dict[ShardId, _Misplaced] = {}

    def search(part: Sequence[ShardDescriptor]) -> list[tuple[ShardId, _Misplaced]]:
        return [
            (info.shard, (info, [one for one in voters if leader_of(info) in homes.get(one.node, ())] or voters))
            for info in part
            if info.leader_member() not in (voters := preferences.allowed(info))
        ]

    for node in sorted(preferences.slow_disks.union(preferences.slow_links, *homes.values())):
        if shard_map.leader_counts[node]:
            found.update((yield from in_slices(shard_map.shards_on(node), search)))
    for table in preferences.outside_zone:
        found.update((yield from in_slices(list(shard_map.shards_of(table)), search)))
    return list(found.values())
