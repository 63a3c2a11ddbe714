"""Places the shards of a new table on the nodes that are up, and selects the preferred leader of each."""

from collections import deque
from collections.abc import Mapping, Sequence
from functools import lru_cache, partial
from itertools import chain
from typing import Final, NamedTuple

from zkv.core.placement.assignment import assign
from zkv.core.placement.hash_ring import TOKENS, Ring, RingNode, token_of
from zkv.core.placement.machines import on_machine_of
from zkv.core.shardmap.messages import NodeInfo, Partitioner
from zkv.core.shardmap.partitioner import HASH_SLOTS, KeyRange
from zkv.core.shardmap.slots import slot_of
from zkv.ids import NodeId, TableId

_SLOT_TOKENS: Final = TOKENS // HASH_SLOTS

Owners = tuple[NodeId, ...]


class ReplicaCounts(NamedTuple):
    """The numbers of replicas and of leaders on a node."""

    replicas: int = 0
    leaders: int = 0


def ring_of(nodes: Sequence[NodeInfo]) -> Ring:
    """Return the hash ring of these nodes, whatever their state. Raises ValueError if there are none."""
    return _ring(tuple(sorted([RingNode(node.node, node.weight, node.zone) for node in nodes])))


@lru_cache(maxsize=4)
def _ring(nodes: tuple[RingNode, ...]) -> Ring:
    return Ring(nodes)


def shard_token(table: TableId, start: bytes) -> int:
    """Return the position of a hash table's shard on the ring: its first slot, offset by a hash of the table id."""
    return (slot_of(start) * _SLOT_TOKENS + token_of(b"table %d" % table)) % TOKENS


class Placement(NamedTuple):
    """A new table that must be placed: its id, partitioner, key ranges and number of replicas."""

    table: TableId
    partitioner: Partitioner
    ranges: tuple[KeyRange, ...]
    replicas: int


def place_table(
    wanted: Placement, nodes: Sequence[NodeInfo], loads: Mapping[NodeId, ReplicaCounts]
) -> tuple[Owners, ...]:
    """Return the nodes of each shard, in range order. The first node of each is the preferred leader.

    The shards of hash tables are placed by the ring. Those of range tables go to the nodes with the fewest replicas for
    their weight. Both use distinct zones while there are enough. Needs at least one node. If there are fewer nodes than
    replicas, a shard gets all of them.
    """
    if wanted.partitioner == Partitioner.HASH:
        tokens = [shard_token(wanted.table, start) for start, _ in wanted.ranges]
        owners = [tuple(map(NodeId, names)) for names in assign(ring_of(nodes), tokens, wanted.replicas)]
    else:
        owners = _spread(len(wanted.ranges), wanted.replicas, nodes, loads)
    if len(owners) == len(nodes):
        # To make up for other tables, a node would lead two of these shards, and get twice its share of their load.
        return spread_leaders(owners, {})
    return spread_leaders(owners, {node.node: loads.get(node.node, ReplicaCounts()).leaders for node in nodes})


def _spread(
    shards: int, replicas: int, nodes: Sequence[NodeInfo], loads: Mapping[NodeId, ReplicaCounts]
) -> list[Owners]:
    """Place the shards one by one on the nodes with the fewest replicas for their weight, in distinct zones first."""
    held = {node.node: loads.get(node.node, ReplicaCounts()).replicas for node in nodes}
    zones = ring_of(nodes).zones
    placed: list[Owners] = []
    for _ in range(shards):
        chosen: list[NodeId] = []
        ranked = sorted(nodes, key=lambda node: ((held[node.node] + 1) / node.weight, node.node))
        for node in ranked:
            if zones[node.node] not in {zones[other] for other in chosen}:
                chosen.append(node.node)
        while len(chosen) < min(replicas, len(nodes)):
            rest = [node.node for node in ranked if node.node not in chosen]
            chosen.append(min(rest, key=partial(on_machine_of, others=chosen)))
        owners = tuple(chosen[:replicas])
        for owner in owners:
            held[owner] += 1
        placed.append(owners)
    return placed


def spread_leaders(owners: Sequence[Owners], leaders: Mapping[NodeId, int]) -> tuple[Owners, ...]:
    """Return the same nodes for each shard, the leader first, so that leaders are spread evenly.

    `leaders` is the number of other shards that each node leads. First, each shard takes its node with the fewest
    leaders. Then leaderships are moved along chains from a node to one that leads at least two fewer. Each chain is an
    augmenting path of a flow, so the result is optimal.
    """
    counts = dict.fromkeys(chain.from_iterable(owners), 0) | dict(leaders)
    chosen: list[NodeId] = []
    for nodes in owners:
        leader = min(nodes, key=lambda node: (counts[node], nodes.index(node)))
        counts[leader] += 1
        chosen.append(leader)
    while path := _chain_of_handovers(owners, chosen, counts):
        for shard, target in path:
            counts[chosen[shard]] -= 1
            counts[target] += 1
            chosen[shard] = target
    return tuple(
        (leader, *(node for node in nodes if node != leader)) for leader, nodes in zip(chosen, owners, strict=True)
    )


def _chain_of_handovers(
    owners: Sequence[Owners], chosen: Sequence[NodeId], counts: Mapping[NodeId, int]
) -> list[tuple[int, NodeId]] | None:
    """Return transfers (shard, new leader) that move one leadership to a node that leads at least two fewer.

    None: no such chain exists. The search starts at the node with most leaders. Nodes that it has reached without
    success are not searched again.
    """
    led: dict[NodeId, list[int]] = {}
    for shard, node in enumerate(chosen):
        led.setdefault(node, []).append(shard)
    reached: dict[NodeId, list[tuple[int, NodeId]]] = {}
    for fullest in sorted(counts, key=lambda node: (-counts[node], node)):
        frontier = deque([fullest] if fullest not in reached else [])
        reached.setdefault(fullest, [])
        while frontier:
            source = frontier.popleft()
            if counts[source] <= counts[fullest] - 2:
                return reached[source]
            for shard in led.get(source, []):
                for target in owners[shard]:
                    if target not in reached:
                        reached[target] = [*reached[source], (shard, target)]
                        frontier.append(target)
    return None
