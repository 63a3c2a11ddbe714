"""Balancing of bytes and requests, one decision at a time."""

import time
from collections.abc import Sequence
from random import Random

import pytest

from zkv.core.placement.range_balancer import (
    BalanceDecision,
    BalancerNode,
    BalancerSettings,
    BalancerShard,
    RangeBalancer,
)
from zkv.ids import NodeId, ShardId

MIB = 1024 * 1024
SIX = "a" * 6 + "b" * 5 + "c" * 5 + "d" * 4
SEVEN = "a" * 7 + "b" * 4 + "c" * 5 + "d" * 4


def nodes_of(names: str, *, zones: str = "", weights: Sequence[float] = (), down: str = "") -> list[BalancerNode]:
    """Nodes named by one letter each. `zones`: a letter for each node, by default its own name."""
    return [
        BalancerNode(NodeId(name), weights[position] if weights else 1.0, (zones or names)[position], name not in down)
        for position, name in enumerate(names)
    ]


def shard_on(number: int, on: str, size: float = 50, requests: float = 0, *, is_free: bool = True) -> BalancerShard:
    """A shard on these nodes, of which the first leads. `size` in MiB."""
    voters = tuple(map(NodeId, on))
    return BalancerShard(ShardId(number), voters, voters[0], size * MIB, requests, requests, is_free)


def decide(
    nodes: list[BalancerNode],
    shards: list[BalancerShard],
    balancer: RangeBalancer | None = None,
    *,
    now_ms: int = 0,
    busy: str = "",
) -> BalanceDecision:
    load = {NodeId(node): busy.count(node) for node in busy}
    return (balancer or RangeBalancer()).decide(nodes, shards, load, max(len(shard.voters) for shard in shards), now_ms)


def node_pairs(decision: BalanceDecision) -> list[tuple[str, str]]:
    return [(move.source, move.target) for move in decision.moves]


def test_replicas_move_from_fullest_to_emptiest_node() -> None:
    shards = [shard_on(number, "abc") for number in range(4)] + [shard_on(9, "abd")]
    decision = decide(nodes_of("abcd"), shards)
    assert node_pairs(decision) == [("a", "d"), ("a", "d")]
    assert decision.moves[0].reason == "a holds 1.33 times its share (267M), d 0.27 times (53.5M)"


def test_followers_move_before_leaders() -> None:
    shards = [shard_on(number, "ab") for number in range(3)] + [
        shard_on(number, "ba", requests=100) for number in range(3, 6)
    ]
    moves = decide(nodes_of("abc"), shards).moves
    leaders = {shard.shard: shard.leader for shard in shards}
    assert moves
    assert all(leaders[move.shard] != move.source or move.source == "a" for move in moves)


@pytest.mark.promise("balance")
def test_balancing_starts_at_begin_and_stops_at_end() -> None:
    """The fair share is 5 of 20 shards. 6 (1.2 times) start no move, 7 do, until the load is within 10 %."""
    balancer = RangeBalancer(BalancerSettings(gain=0, move_cooldown_ms=0))
    six, seven = ([shard_on(number, name) for number, name in enumerate(on)] for on in (SIX, SEVEN))
    assert decide(nodes_of("abcd"), six, balancer) == ([], [])
    assert [move.source for move in decide(nodes_of("abcd"), seven, balancer).moves] == ["a", "a"]
    balancer.off_by_bytes = {NodeId("a")}
    assert [move.source for move in decide(nodes_of("abcd"), six, balancer).moves] == ["a"]


def test_shard_larger_than_the_difference_stays() -> None:
    shards = [shard_on(1, "a", 100), shard_on(2, "b", 10), shard_on(3, "c", 10)]
    assert decide(nodes_of("abc"), shards).moves == []
    assert decide(nodes_of("abc"), [*shards, shard_on(4, "a", 20)]).moves[0].shard == 4


def test_move_without_required_gain_is_not_proposed() -> None:
    """From 100 to 40: with 35 the target would have 75. With 45 it would have 85, less than half of 45 below 100."""
    rest = [shard_on(2, "b", 39), shard_on(3, "c", 63)]
    assert (
        decide(nodes_of("abc"), [shard_on(1, "a", 34), shard_on(4, "a", 64, is_free=False), *rest]).moves[0].shard == 1
    )
    assert decide(nodes_of("abc"), [shard_on(1, "a", 44), shard_on(4, "a", 54, is_free=False), *rest]).moves == []


def test_empty_shards_are_balanced_by_number() -> None:
    shards = [shard_on(number, "abc", 0) for number in range(6)]
    assert node_pairs(decide(nodes_of("abcd"), shards)) == [("a", "d"), ("a", "d")]


def test_zone_gets_no_second_replica_of_a_shard() -> None:
    shards = [shard_on(number, "abc") for number in range(8)]
    decision = decide(nodes_of("abcd", zones="xyzz"), shards)
    assert set(node_pairs(decision)) == {("c", "d")}
    assert decide(nodes_of("abcd", zones="xyyy"), shards).moves != []  # too few zones for distinct ones


def test_node_with_double_weight_gets_double_share() -> None:
    shards = [shard_on(number, name) for number, name in enumerate("aaaaaabbb")]
    assert decide(nodes_of("ab", weights=(2, 1)), shards).moves == []
    assert set(node_pairs(decide(nodes_of("ab", weights=(1, 2)), shards))) == {("a", "b")}


def test_down_or_busy_node_gets_no_more_replicas() -> None:
    shards = [shard_on(number, "abc") for number in range(9)]
    assert decide(nodes_of("abcd", down="d"), shards).moves == []
    assert len(decide(nodes_of("abcd"), shards).moves) == 2
    assert len(decide(nodes_of("abcd"), shards, busy="d").moves) == 1
    assert decide(nodes_of("abcd"), shards, busy="dd").moves == []


def test_shard_with_running_operator_is_not_changed() -> None:
    shards = [shard_on(number, "abc", 50, 500, is_free=False) for number in range(9)]
    assert decide(nodes_of("abcd"), shards) == ([], [])


def test_moved_shard_stays_for_its_cooldown() -> None:
    balancer = RangeBalancer(BalancerSettings(move_cooldown_ms=1_000, moves_per_node=1))
    shards = [shard_on(number, "a", 50 + number) for number in range(4)]
    (first,) = decide(nodes_of("ab"), shards, balancer).moves
    assert decide(nodes_of("ab"), shards, balancer, now_ms=999).moves[0].shard != first.shard
    assert decide(nodes_of("ab"), shards, balancer, now_ms=1_000).moves[0].shard == first.shard


@pytest.mark.parametrize(("megabytes", "seconds"), [(5, 5), (200, 200), (5_000, 600)])
def test_cooldown_grows_with_the_size_of_the_shard(megabytes: int, seconds: int) -> None:
    balancer = RangeBalancer()
    (move,) = decide(nodes_of("ab"), [shard_on(n, "a", megabytes * 1e6 / MIB) for n in range(2)], balancer).moves
    assert balancer.cooldown_until_ms == {move.shard: seconds * 1_000}


def written(shard: BalancerShard, part: float = 1.0) -> BalancerShard:
    """The shard, with this part of its requests as writes."""
    return shard._replace(writes=part * shard.requests, writes_long=part * shard.requests)


def test_followers_move_for_writes_but_not_for_reads() -> None:
    """Bytes and leaders are even, but a follows three of the four busy shards."""
    idle = [shard_on(number, on, 500) for number, on in enumerate(("ab", "ba", "cd", "dc"))]
    busy = [shard_on(number, on, 1, 1_000) for number, on in enumerate(("ab", "ba", "ca", "da"), 10)]
    assert decide(nodes_of("abcd"), idle + busy) == ([], [])
    assert decide(nodes_of("abcd"), idle + [written(shard, 0.02) for shard in busy]) == ([], [])
    decision = decide(nodes_of("abcd"), idle + [written(shard) for shard in busy])
    assert node_pairs(decision) == [("a", "c"), ("a", "d")]
    assert decision.moves[0].reason == "a writes 2.00 times its share (4k), c 0.50 times (1k)"


def test_follower_of_many_writes_leads_fewer_reads() -> None:
    read = [shard_on(number, on, 50, 1_000) for number, on in enumerate(("bc", "bc", "cb", "cb"))]
    other = shard_on(9, "ab", 50, 4_000, is_free=False)
    assert decide(nodes_of("abc"), [*read, other], busy="aabbcc").leader_transfers == []
    (transfer,) = decide(nodes_of("abc"), [*read, written(other)], busy="aabbcc").leader_transfers
    assert (transfer.source, transfer.target) == ("b", "c")


def test_node_keeps_leading_its_only_hash_shard() -> None:
    shards = [
        shard_on(1, "bc", 50, 1_000)._replace(is_on_ring=True),
        written(shard_on(9, "ab", 50, 9_000, is_free=False)),
    ]
    assert decide(nodes_of("abc"), shards).leader_transfers == []


def test_move_with_narrow_gain_does_not_end_the_rest() -> None:
    def shards(size: int) -> list[BalancerShard]:
        return [shard_on(1, "a", 39), shard_on(2, "a", size, is_free=False), shard_on(3, "b", 39)]

    balancer = RangeBalancer()
    assert decide(nodes_of("ab"), shards(61)).moves
    assert [len(decide(nodes_of("ab"), shards(size), balancer).moves) for size in (57, 61, 75)] == [0, 0, 1]


def test_leadership_moves_to_voter_with_fewer_requests() -> None:
    shards = [shard_on(number, on, 50, 1_000) for number, on in enumerate(("abc", "abc", "abc", "bca"))]
    decision = decide(nodes_of("abc"), shards)
    assert decision.moves == []
    assert [(move.source, move.target) for move in decision.leader_transfers] == [("a", "c")]
    assert decision.leader_transfers[0].reason == "a serves 2.25 times its share (3.03k), c 0.00 times (0)"


def test_transferred_leadership_stays_for_its_cooldown() -> None:
    balancer = RangeBalancer()
    shards = [shard_on(number, "ab", 50, 1_000) for number in range(2)]
    (first,) = decide(nodes_of("ab"), shards, balancer).leader_transfers
    (second,) = decide(
        nodes_of("ab"), shards, balancer, now_ms=1
    ).leader_transfers  # as if the first transfer had failed
    assert first.shard != second.shard
    assert decide(nodes_of("ab"), shards, balancer, now_ms=2).leader_transfers == []


def test_few_requests_cause_no_transfer() -> None:
    assert decide(nodes_of("abc"), [shard_on(1, "abc", 50, 5), shard_on(2, "bca", 50, 0)]).leader_transfers == []


def test_equally_loaded_voters_cause_leader_replica_move() -> None:
    """a and b share the requests. c holds as many bytes as they do, but gets no requests."""
    busy = [shard_on(number, "ab" if number % 2 else "ba", 50, 1_000) for number in range(4)]
    decision = decide(nodes_of("abc"), [*busy, *(shard_on(number, "c", 50) for number in range(10, 13))])
    (move,) = decision.moves
    assert (move.source, move.target) in {("a", "c"), ("b", "c")}
    assert "serves" in move.reason


def test_short_request_burst_moves_no_replica() -> None:
    busy = [
        shard_on(number, "ab" if number % 2 else "ba", 50, 1_000)._replace(requests_long=0.0) for number in range(4)
    ]
    decision = decide(nodes_of("abc"), [*busy, *(shard_on(number, "c", 50) for number in range(10, 13))])
    assert decision == ([], [])


def test_decision_for_large_cluster_takes_under_half_a_second() -> None:
    """100 nodes and 10,000 shards, far from balanced. Measured: about 50 ms."""
    rng = Random(5)
    names = [NodeId(f"n{number}") for number in range(100)]
    nodes = [BalancerNode(name, 1.0, f"z{position % 10}") for position, name in enumerate(names)]
    shards: list[BalancerShard] = []
    for number in range(10_000):
        voters = tuple(rng.sample(names[:80], 3))
        requests = rng.expovariate(0.01)
        shards.append(BalancerShard(ShardId(number), voters, voters[0], rng.randrange(64 * MIB), requests, requests))
    started_s = time.process_time()
    decision = RangeBalancer().decide(nodes, shards, {}, 3, 0)
    assert time.process_time() - started_s < 0.5
    assert len(decision.moves) >= 20


@pytest.mark.parametrize("has_writes", [False, True])
@pytest.mark.parametrize("seed", [*range(30), 41, 291])
def test_random_clusters_converge(seed: int, has_writes: bool) -> None:
    """Moves end even without cool-down. Zones and replica counts are kept."""
    rng = Random(seed)
    names = [NodeId(f"n{number}") for number in range(rng.randrange(4, 12))]
    nodes = [BalancerNode(name, rng.choice((1.0, 1.0, 2.0)), f"z{position % 4}") for position, name in enumerate(names)]
    zones = {node.node: node.zone for node in nodes}
    shards: dict[ShardId, BalancerShard] = {}
    for number in range(rng.randrange(1, 60)):
        first = rng.choice(names)
        voters = (first, rng.choice([name for name in names if zones[name] != zones[first]]))
        requests = rng.expovariate(0.01)
        shards[ShardId(number)] = BalancerShard(
            ShardId(number), voters, first, rng.randrange(64 * MIB), requests, requests
        )
    if has_writes:
        shards = {number: written(shard, rng.choice((0, 0.3, 1))) for number, shard in shards.items()}
    balancer = RangeBalancer(BalancerSettings(move_cooldown_ms=0, transfer_cooldown_ms=0))
    for turn in range(400):
        decision = balancer.decide(nodes, list(shards.values()), {}, 2, turn)
        if decision == ([], []):
            break
        for move in decision.moves:
            old = shards[move.shard]
            voters = tuple(move.target if voter == move.source else voter for voter in old.voters)
            leader = move.target if old.leader == move.source else old.leader
            shards[move.shard] = old._replace(voters=voters, leader=leader)
            assert len({zones[voter] for voter in voters}) == 2
        for handover in decision.leader_transfers:
            assert handover.target in shards[handover.shard].voters
            shards[handover.shard] = shards[handover.shard]._replace(leader=handover.target)
    else:
        pytest.fail("the moves do not end")
