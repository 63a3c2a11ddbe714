"""Transfers leaders to the home of their machine: the one node there that should lead (`leader_gathering`).

A shard that is not led by its home may show that the home has just stopped or died, and a transfer to such a node
pauses the shard. So a transfer waits for a heartbeat that the home has sent after the shard was found.
"""

from collections.abc import Collection, Sequence
from functools import partial
from typing import Final

from zkv import limits
from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.schedulers.leader_gathering import Homes
from zkv.core.coordinator.schedulers.leaders import Transfer, movable_leader
from zkv.core.coordinator.state.indexed_map import IndexedMap
from zkv.core.placement.sliced_work import SlicedWork, Steps, in_slices
from zkv.core.protocol.messages import TransferLeader
from zkv.core.shard.descriptor import ShardDescriptor, leader_of
from zkv.ids import NodeId, ShardId

ROUND_MS: Final = limits.REGISTER_MS + 50
TRANSFERS_MAX: Final = 32  # in a round
RETRY_MS: Final = 2_000  # until the second transfer of a shard; then it doubles, whatever the outcome
_RETRY_MS_MAX: Final = 600_000


class HomeTransfers:
    """Orders leader transfers to the homes in rounds: a round orders those that the previous one has found."""

    def __init__(self, liveness: Liveness) -> None:
        self._liveness = liveness
        self._homes: Homes = {}
        self._version = -1  # of the map, at the last search
        self._search: SlicedWork[list[Transfer]] = SlicedWork()
        self._found: list[Transfer] = []
        self._found_ms = self._next_ms = 0
        self._retries: dict[ShardId, tuple[NodeId, int, int]] = {}  # the last target, the next time, the last pause

    def is_due(self, homes: Homes) -> bool:
        """Whether `orders` must be called: the homes have changed, or there are homes and a round is due."""
        return homes is not self._homes or (bool(homes) and self._liveness.now_ms >= self._next_ms)

    def orders(
        self, shard_map: IndexedMap, homes: Homes, staying: Collection[ShardId]
    ) -> list[tuple[NodeId, TransferLeader]]:
        """Run one round: return its transfer commands, each with the leader's node, and search for further ones.

        The shards in `staying` keep their leaders.
        """
        if homes is not self._homes:
            self._homes, self._version, self._found, self._search.steps = homes, -1, [], None
            self._retries = {shard: retry for shard, retry in self._retries.items() if retry[0] in homes}
        if len(self._retries) > 2 * len(shard_map.shards):
            self._retries = {shard: retry for shard, retry in self._retries.items() if shard in shard_map.shards}
        orders = self._ready(shard_map, staying) if self._search.steps is None else []
        if self._search.steps is None and shard_map.version != self._version:
            self._version, self._search.steps = shard_map.version, _away_from_home(shard_map, homes)
        if (found := self._search.advance()) is not None:
            self._found, self._found_ms = found, self._liveness.now_ms
        self._next_ms = self._liveness.now_ms + ROUND_MS if self._search.steps is None else 0
        return orders

    def _ready(self, shard_map: IndexedMap, staying: Collection[ShardId]) -> list[tuple[NodeId, TransferLeader]]:
        orders: list[tuple[NodeId, TransferLeader]] = []
        now_ms = self._liveness.now_ms
        for info, target in self._found:
            _, retry_ms, pause_ms = self._retries.get(info.shard, (target.node, now_ms, 0))
            connection = self._liveness.connections.get(target.node)
            if now_ms < retry_ms or connection is None or connection.last_heard_ms <= self._found_ms:
                continue
            if (
                shard_map.shards.get(info.shard) == info
                and movable_leader(shard_map, info)
                and info.shard not in staying
            ):
                pause_ms = min(2 * pause_ms or RETRY_MS, _RETRY_MS_MAX)
                self._retries[info.shard] = (target.node, now_ms + pause_ms, pause_ms)
                orders.append((leader_of(info), TransferLeader(info.shard, target.replica)))
            if len(orders) == TRANSFERS_MAX:
                break
        return orders


def _away_from_home(shard_map: IndexedMap, homes: Homes) -> Steps[list[Transfer]]:
    """Return the shards that have a voter on a home, and their leader on another node of that machine."""
    found: list[Transfer] = []
    for home, others in homes.items():
        if any(shard_map.leader_counts[node] for node in others):
            found += yield from in_slices(shard_map.shards_on(home), partial(_led_by, others, home))
    return found


def _led_by(others: Collection[NodeId], home: NodeId, shards: Sequence[ShardDescriptor]) -> list[Transfer]:
    led = [info for info in shards if leader_of(info) in others]
    return [(info, voter) for info in led for voter in info.membership.voters if voter.node == home]
