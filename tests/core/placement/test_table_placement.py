from collections import Counter
from itertools import product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.core.coordinator.builders import node
from zkv.core.placement.assignment import assign
from zkv.core.placement.shard_counts import DEFAULT_SHARDS
from zkv.core.placement.table_placement import (
    Owners,
    Placement,
    ReplicaCounts,
    place_table,
    ring_of,
    shard_token,
    spread_leaders,
)
from zkv.core.shardmap.messages import NodeInfo, Partitioner
from zkv.core.shardmap.partitioner import initial_ranges
from zkv.ids import NodeId, TableId

HASH, RANGE = Partitioner.HASH, Partitioner.RANGE


def hash_table(shards: int = DEFAULT_SHARDS, replicas: int = 3, table: int = 1) -> Placement:
    return Placement(TableId(table), HASH, initial_ranges(HASH, shards), replicas)


def nodes_named(count: int) -> list[NodeInfo]:
    return [node(f"node{number}") for number in range(1, count + 1)]


def leaders_of(placed: tuple[Owners, ...]) -> Counter[str]:
    return Counter(owners[0] for owners in placed)


@pytest.mark.parametrize(("nodes", "leaders"), [(1, 6), (2, 3), (3, 2), (6, 1)])
def test_default_table_spreads_leaders_evenly(nodes: int, leaders: int) -> None:
    placed = place_table(hash_table(), nodes_named(nodes), {})
    assert len(placed) == DEFAULT_SHARDS
    assert {len(set(owners)) for owners in placed} == {min(3, nodes)}
    assert set(leaders_of(placed).values()) == {leaders}


def test_hash_table_is_placed_by_the_ring() -> None:
    nodes, placement = nodes_named(5), hash_table()
    tokens = [shard_token(TableId(1), start) for start, _ in placement.ranges]
    expected = assign(ring_of(nodes), tokens, 3)
    assert [set(owners) for owners in place_table(placement, nodes, {})] == [set(owners) for owners in expected]


def test_tables_have_different_ring_positions() -> None:
    nodes = nodes_named(10)
    assert place_table(hash_table(table=1), nodes, {}) != place_table(hash_table(table=2), nodes, {})


def test_table_shards_keep_their_distance_on_the_ring() -> None:
    first, second = (shard_token(TableId(4), start) for start in (b"", b"\x40\x00"))
    assert (second - first) % 2**64 == 2**62


def test_range_shards_go_to_emptiest_nodes() -> None:
    loads = {
        NodeId("node1"): ReplicaCounts(9, 3),
        NodeId("node2"): ReplicaCounts(1, 1),
        NodeId("node3"): ReplicaCounts(2, 0),
    }
    placement = Placement(TableId(2), RANGE, ((b"", b""),), 2)
    assert place_table(placement, nodes_named(4), loads) == (("node4", "node2"),)


def test_range_shards_respect_zones_and_weights() -> None:
    nodes = [node("a1", zone="a"), node("a2", zone="a", weight=3), node("b1", zone="b", weight=2), node("b2", zone="b")]
    ranges = tuple((b"%02d" % number, b"%02d" % (number + 1)) for number in range(24))
    placed = place_table(Placement(TableId(2), RANGE, ranges, 2), nodes, {})
    assert all({owner[0] for owner in owners} == {"a", "b"} for owners in placed)
    assert Counter(owner for owners in placed for owner in owners) == {"a1": 6, "a2": 18, "b1": 16, "b2": 8}


def test_new_leaders_offset_existing_ones() -> None:
    names = [NodeId(name) for name in "abc"]
    placed = spread_leaders([tuple(names)] * 6, dict(zip(names, (4, 2, 0), strict=True)))
    assert leaders_of(placed) == {"b": 2, "c": 4}


def best_spread(owners: list[Owners]) -> list[int]:
    """The most even leader counts, by trying all combinations."""
    names = sorted({name for nodes in owners for name in nodes})
    spreads = []
    for chosen in product(*owners):
        counts = Counter(chosen)
        spreads.append(sorted((counts[name] for name in names), reverse=True))
    return min(spreads, key=lambda counts: sum(count * count for count in counts))


owners_of = st.lists(
    st.lists(st.sampled_from([NodeId(name) for name in "abcde"]), min_size=1, max_size=3, unique=True).map(tuple),
    min_size=1,
    max_size=6,
)


@pytest.mark.slow
@settings(max_examples=200, deadline=None)
@given(owners_of)
def test_leader_spread_equals_brute_force(owners: list[Owners]) -> None:
    placed = spread_leaders(owners, {})
    assert [set(nodes) for nodes in placed] == [set(nodes) for nodes in owners]
    names = {name for nodes in owners for name in nodes}
    counts = leaders_of(placed)
    assert sorted((counts[name] for name in names), reverse=True) == best_spread(owners)
