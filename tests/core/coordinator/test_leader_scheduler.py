from collections import Counter, deque

import pytest
from msgspec.structs import replace

from tests.core.coordinator.builders import member, node, snapshot, table
from tests.core.coordinator.builders import shard as made_shard
from zkv.core.coordinator.schedulers.leaders import (
    RETRY_MS,
    STABLE_MS,
    TRANSFER_EVERY_MS,
    LeaderScheduler,
    excess_leaders,
)
from zkv.core.placement.range_balancer import ReplicaMove
from zkv.core.placement.sliced_work import at_once
from zkv.core.protocol.messages import TransferLeader
from zkv.core.raft.messages import Membership
from zkv.core.shard.descriptor import ShardDescriptor, leader_of
from zkv.core.shardmap.messages import ClusterSettings, NodeState, Partitioner
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId, ReplicaId, ShardId


def led_shard(number: int, *nodes: str) -> ShardDescriptor:
    """Return a shard on these nodes, led by the first one. Its replicas are 10 * number + 0, 1, 2."""
    voters = tuple(member(10 * number + place, name, 1000) for place, name in enumerate(nodes))
    return made_shard(number, bytes([number]), bytes([number + 1]), members=Membership(1, voters), leader=10 * number)


def map_of(
    *shards: ShardDescriptor,
    down: tuple[str, ...] = (),
    weights: dict[str, float] | None = None,
    partitioner: Partitioner = Partitioner.HASH,
) -> ShardMap:
    names = sorted({voter.node for info in shards for voter in info.membership.voters})
    nodes = tuple(
        node(name, weight=(weights or {}).get(name, 1.0), state=NodeState.DOWN if name in down else NodeState.UP)
        for name in names
    )
    numbers = sorted({info.table for info in shards})
    tables = tuple(table(number, partitioner=partitioner) for number in numbers)
    return ShardMap(snapshot(1, tables=tables, nodes=nodes, shards=shards))


def test_busiest_node_gives_leader_to_idlest_voter() -> None:
    shard_map = map_of(*(led_shard(number, "a", "b", "c") for number in (1, 2, 3)), led_shard(4, "b", "a", "c"))
    assert at_once(excess_leaders(shard_map)) == {"a": 3 - 4 / 3, "b": 1 - 4 / 3, "c": -4 / 3}
    assert LeaderScheduler().next_order(shard_map, 0) == (NodeId("a"), TransferLeader(ShardId(1), ReplicaId(12)))


def test_one_leader_above_fair_share_stays() -> None:
    shards = [led_shard(number, *nodes) for number, nodes in enumerate(["abc", "abc", "abc", "bac", "bac", "cab"], 1)]
    assert LeaderScheduler().next_order(map_of(*shards), 0) is None


def test_node_that_leads_nothing_gets_a_shard_whatever_the_requests() -> None:
    shards = [led_shard(1, "b", "a", "c"), led_shard(2, "a", "b", "c"), led_shard(3, "a", "b", "c")]
    order = LeaderScheduler().next_order(map_of(*shards), 0, by_requests=frozenset(info.shard for info in shards))
    assert order == (NodeId("a"), TransferLeader(ShardId(2), ReplicaId(22)))


def test_node_that_leads_nothing_gets_a_shard_through_a_chain_of_transfers() -> None:
    shards = {number: led_shard(number, *nodes) for number, nodes in enumerate(("ab", "ab", "bc"), 1)}
    givers = []
    for _ in range(4):
        if order := LeaderScheduler().next_order(map_of(*shards.values()), 0):
            givers.append(order[0])
            shards[order[1].shard] = replace(shards[order[1].shard], leader=order[1].target)
    assert givers == ["b", "a"]
    assert sorted(map(leader_of, shards.values())) == ["a", "b", "c"]


@pytest.mark.parametrize(
    ("sizes", "expected"), [((6, 12), {1: 1, 2: 3}), ((12, 12, 12), {1: 4, 2: 3, 3: 3}), ((1, 3), {2: 1})]
)
def test_returned_node_gets_leaders_of_the_most_uneven_tables(sizes, expected) -> None:
    owners = [number for number, size in enumerate(sizes, 1) for _ in range(size)]
    shards = {
        number: replace(led_shard(number, *("abc" if number % 2 else "bac")), table=owner)
        for number, owner in enumerate(owners, 1)
    }
    for _ in owners:
        if order := LeaderScheduler().next_order(map_of(*shards.values()), 0):
            shards[order[1].shard] = replace(shards[order[1].shard], leader=order[1].target)
    assert Counter(info.table for info in shards.values() if leader_of(info) == "c") == expected


def test_node_furthest_below_its_share_by_weight_gets_a_leader_first() -> None:
    groups = ["ab"] * 10 + ["ac"] * 10 + ["ba", "ca", "ca"]
    shards = [led_shard(number, *nodes) for number, nodes in enumerate(groups, 1)]
    order = LeaderScheduler().next_order(map_of(*shards, weights={"c": 4.0}), 0)
    assert order == (NodeId("a"), TransferLeader(ShardId(11), ReplicaId(111)))


def test_busy_shards_are_not_balanced_by_count() -> None:
    shards = [led_shard(number, "a", "b") for number in range(1, 6)] + [led_shard(6, "b", "a")]
    assert LeaderScheduler().next_order(map_of(*shards), 0) is not None
    busy = frozenset(info.shard for info in shards)
    assert LeaderScheduler().next_order(map_of(*shards), 0, by_requests=busy) is None


def test_target_must_lead_two_fewer() -> None:
    """Node a leads 5, b 4 and c one. The groups of a are on a and b only, so a transfer would just swap the two."""
    shards = [led_shard(number, "a", "b") for number in range(1, 6)] + [
        led_shard(number, "b", "c") for number in range(6, 10)
    ]
    shard_map = map_of(*shards, led_shard(10, "c", "b"))
    assert at_once(excess_leaders(shard_map)) == {"a": 5 - 10 / 3, "b": 4 - 10 / 3, "c": 1 - 10 / 3}
    assert LeaderScheduler().next_order(shard_map, 0) is None


def test_group_with_node_down_keeps_leader() -> None:
    shards = [led_shard(number, "a", "b", "c") for number in (1, 2, 3)]
    assert LeaderScheduler().next_order(map_of(*shards, down=("c",)), 0) is None


def test_nothing_moves_while_shard_has_no_leader() -> None:
    shards = [led_shard(number, "a", "b", "c") for number in (1, 2, 3)]
    lost = made_shard(4, b"\x04", b"\x05", members=shards[0].membership)
    assert at_once(excess_leaders(map_of(*shards, lost))) is None
    assert LeaderScheduler().next_order(map_of(*shards, lost), 0) is None


def test_heavier_node_leads_more() -> None:
    shards = [led_shard(number, "a", "b") for number in (1, 2, 3, 4)]
    assert LeaderScheduler().next_order(map_of(*shards, weights={"a": 9.0}), 0) is None
    assert LeaderScheduler().next_order(map_of(*shards, weights={"b": 9.0}), 0) is not None


def test_transfers_wait_for_stability_interval_and_retry_time() -> None:
    shard_map = map_of(*(led_shard(number, "a", "b", "c") for number in (1, 2, 3)))
    balance = LeaderScheduler()
    balance.nodes_changed(1_000)
    assert balance.next_order(shard_map, 1_000 + STABLE_MS - 1) is None
    start = 1_000 + STABLE_MS
    moved: list[tuple[int, int]] = []
    for at in range(start, start + RETRY_MS + 100, 50):
        order = balance.next_order(shard_map, at)
        if order is not None:
            moved.append((at - start, order[1].shard))
    every = TRANSFER_EVERY_MS
    assert moved == [(0, 1), (every, 2), (2 * every, 3), (RETRY_MS, 1)]


def test_disabled_scheduler_returns_no_command() -> None:
    shard_map = map_of(*(led_shard(number, "a", "b", "c") for number in (1, 2, 3)))
    assert LeaderScheduler(enabled=False).next_order(shard_map, 0) is None


def test_outdated_transfers_of_range_tables_are_skipped() -> None:
    shards = [led_shard(number, "a", "b", "c") for number in (1, 2, 3, 4)]
    shard_map = map_of(*shards, partitioner=Partitioner.RANGE)
    dropped, elsewhere, busy, good = (
        ReplicaMove(ShardId(shard), NodeId(source), NodeId("b"), "")
        for shard, source in ((9, "a"), (1, "c"), (2, "a"), (3, "a"))
    )
    transfers = deque([dropped, elsewhere, busy, good])
    balance = LeaderScheduler()
    assert balance.next_order(shard_map, 0, {ShardId(2)}, transfers) == (
        NodeId("a"),
        TransferLeader(ShardId(3), ReplicaId(31)),
    )
    assert not transfers
    assert balance.next_order(shard_map, TRANSFER_EVERY_MS, (), transfers) is None  # the number of leaders is no reason
    transfers.append(good)
    down = map_of(*shards, partitioner=Partitioner.RANGE, down=("c",))
    assert balance.next_order(down, 2 * TRANSFER_EVERY_MS, (), transfers) is None


def test_disabled_balancing_counts_leaders_of_range_tables() -> None:
    shard_map = map_of(*(led_shard(number, "a", "b", "c") for number in (1, 2, 3)), partitioner=Partitioner.RANGE)
    shard_map.tuning = ClusterSettings(balance=False)
    assert LeaderScheduler().next_order(shard_map, 0) is not None
