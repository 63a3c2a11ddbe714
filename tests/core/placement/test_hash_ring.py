"""The ring: its guarantees, and a comparison with a brute-force version."""

import random
from collections import Counter
from hashlib import blake2b

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from zkv.core.placement.assignment import Assignment, PlacedShard, TableLoads, assign
from zkv.core.placement.fair_shares import fair_by_zone, fair_shares
from zkv.core.placement.hash_ring import POINTS_MAX, TOKENS, Ring, RingNode, token_of, zone_of

NAME_SETS = [f"{prefix}{{}}" for prefix in ("node", "n", "host-a-", "10.0.0.", "éü", "db.example.org/", "x" * 40)]


def named(pattern: str, count: int) -> list[RingNode]:
    return [RingNode(pattern.format(number)) for number in range(1, count + 1)]


def even_tokens(count: int, salt: bytes = b"t") -> list[int]:
    return [(number * TOKENS // count + token_of(salt)) % TOKENS for number in range(count)]


class BruteForceRing:
    """The ring by brute force: it visits every point for every token."""

    def __init__(self, nodes: list[RingNode], virtual_nodes: int = 128) -> None:
        self.points = []
        unit = 1.0  # the largest weight is 1 to 2 of this unit
        while max(node.weight for node in nodes) >= 2 * unit:
            unit *= 2
        while max(node.weight for node in nodes) < unit:
            unit /= 2
        for node in nodes:
            for number in range(max(1, round(virtual_nodes * node.weight / unit))):
                for part in (0, 1):
                    digest = blake2b(f"{node.id}\0{number}\0{part}".encode()).digest()  # 64 bytes by default
                    self.points += [
                        (int.from_bytes(digest[offset : offset + 8], "big"), node) for offset in range(0, 64, 8)
                    ]

    def order(self, token: int) -> list[RingNode]:
        by_distance = sorted(self.points, key=lambda point: ((point[0] - token) % TOKENS, point[1].id))
        order: list[RingNode] = []
        for _, node in by_distance:
            if node not in order:
                order.append(node)
        return order

    def owners(self, token: int, count: int) -> tuple[str, ...]:
        order = self.order(token)
        first = [node for position, node in enumerate(order) if zone_of(node) not in map(zone_of, order[:position])]
        rest = [node for node in order if node not in first]
        return tuple(node.id for node in (first[:count] + rest)[:count])


nodes_of = st.lists(
    st.tuples(st.sampled_from([0.25, 0.5, 1.0, 2.0]), st.sampled_from(["", "", "a", "b", "c"])), min_size=1, max_size=7
).map(lambda drawn: [RingNode(f"n{number}", *properties) for number, properties in enumerate(drawn)])


@settings(max_examples=60, deadline=None)
@given(nodes_of, st.lists(st.integers(0, TOKENS - 1), min_size=1, max_size=4), st.integers(1, 5))
def test_owners_equal_brute_force(nodes: list[RingNode], tokens: list[int], count: int) -> None:
    ring, expected = Ring(nodes, virtual_nodes=8), BruteForceRing(nodes, virtual_nodes=8)
    for token in tokens:
        assert ring.owners(token, count) == expected.owners(token, count)
        assert ring.owner(token) == expected.order(token)[0].id == ring.owners(token, 1)[0]


@settings(max_examples=20, deadline=None)
@given(nodes_of)
def test_shares_equal_brute_force(nodes: list[RingNode]) -> None:
    points = sorted((token, node.id) for token, node in BruteForceRing(nodes, virtual_nodes=8).points)
    arcs = Counter({node.id: 0 for node in nodes})
    for position, (token, owner) in enumerate(points):
        arcs[owner] += (token - points[position - 1][0]) % TOKENS
    shares = Ring(nodes, virtual_nodes=8).shares()
    assert shares == {node: pytest.approx(arc / TOKENS) for node, arc in arcs.items()}
    assert sum(shares.values()) == pytest.approx(1)


def test_next_point_owns_a_token_around_the_circle() -> None:
    ring, expected = Ring(named("n{}", 3), 1), BruteForceRing(named("n{}", 3), 1)
    points = sorted((token, node.id) for token, node in expected.points)
    for position, (token, owner) in enumerate(points):
        assert ring.owner(token) == owner
        assert ring.owner(token + 1) == points[(position + 1) % len(points)][1]
    assert ring.owner(0) == points[0][1]
    assert ring.owner(TOKENS - 1) == points[0][1]


@pytest.mark.parametrize("pattern", NAME_SETS)
def test_shares_of_ten_nodes_are_within_ten_percent(pattern: str) -> None:
    for share in Ring(named(pattern, 10)).shares().values():
        assert 0.9 < share * 10 < 1.1


def moved_part(before: Ring, after: Ring) -> float:
    """Return the part of all keys with different owners, by comparing every arc between the points of both rings."""
    edges = sorted({token for ring in (before, after) for token, _ in BruteForceRing(list(ring.nodes.values())).points})
    moved, low = 0, edges[-1] - TOKENS
    for edge in edges:
        moved += (edge - low) * (before.owner(edge) != after.owner(edge))
        low = edge
    return moved / TOKENS


@pytest.mark.slow
@pytest.mark.parametrize("pattern", NAME_SETS)
@pytest.mark.parametrize("count", [3, 10])
def test_joining_node_takes_few_keys_and_moves_no_others(pattern: str, count: int) -> None:
    nodes = named(pattern, count + 1)
    before, after = Ring(nodes[:-1]), Ring(nodes)
    new_node = nodes[-1].id
    moved = moved_part(before, after)
    assert moved < 1.2 / (count + 1)
    assert moved == pytest.approx(after.shares()[new_node])


@pytest.mark.slow
@pytest.mark.parametrize("pattern", NAME_SETS)
def test_leaving_node_moves_only_its_own_keys(pattern: str) -> None:
    nodes = named(pattern, 11)
    before = Ring(nodes)
    for removed in (0, 5, 10):
        after = Ring(nodes[:removed] + nodes[removed + 1 :])
        moved = moved_part(before, after)
        assert moved == pytest.approx(before.shares()[nodes[removed].id])
        assert moved < 1.2 / 11


@pytest.mark.parametrize("unit", [0.001, 1.0, 500.0])
def test_weights_are_relative(unit: float) -> None:
    ring = Ring([RingNode(f"n{number}", unit * (1 + number % 2)) for number in range(4)])
    assert 4 * 1_024 <= len(ring._tokens) <= 4 * 4_096
    assert ring.shares()["n1"] == pytest.approx(1 / 3, rel=0.12)


def test_shares_follow_the_weights() -> None:
    nodes = [RingNode("a", 1), RingNode("b", 2), RingNode("c", 0.5), RingNode("d", 1.5)]
    shares = Ring(nodes).shares()
    for node in nodes:
        assert shares[node.id] == pytest.approx(node.weight / 5, rel=0.12)


def test_owners_are_in_distinct_zones() -> None:
    nodes = [RingNode(f"{zone}{number}", 1, zone) for zone in "abc" for number in range(3)]
    ring = Ring(nodes)
    for token in even_tokens(500):
        first_three = ring.owners(token, 3)
        assert {owner[0] for owner in first_three} == {"a", "b", "c"}
        assert first_three[0] == ring.owner(token)
        first_five = ring.owners(token, 5)
        assert first_five[:3] == first_three
        assert len(set(first_five)) == 5


def test_owner_count_above_node_count_returns_all_nodes() -> None:
    assert sorted(Ring(named("n{}", 3)).owners(12345, 7)) == ["n1", "n2", "n3"]


def test_node_order_does_not_change_the_ring() -> None:
    nodes = named("n{}", 6)
    shuffled = random.Random(4).sample(nodes, 6)
    tokens = even_tokens(64)
    assert assign(Ring(nodes), tokens, 3) == assign(Ring(shuffled), tokens, 3)
    assert Ring(nodes).shares() == Ring(shuffled).shares()


@pytest.mark.parametrize(
    "nodes",
    [[], [RingNode("a"), RingNode("a")], [RingNode("a", 0)], [RingNode("a", float("nan"))], [RingNode("a", -1.0)]],
    ids=["none", "twice", "no weight", "not a number", "negative"],
)
def test_invalid_nodes_are_rejected(nodes: list[RingNode]) -> None:
    with pytest.raises(ValueError):
        Ring(nodes)


def reassign(ring: Ring, tokens: list[int], held: list[tuple[str, ...]], replicas: int) -> list[tuple[str, ...]]:
    """Return the nodes of equal shards after a change of the ring."""
    table = TableLoads()
    for position, (token, owners) in enumerate(zip(tokens, held, strict=True)):
        table.add(position, PlacedShard(token, 1, tuple(node for node in owners if node in ring.nodes)))
    assignment = Assignment(ring, table, replicas)
    assignment.fill(table.shards)
    assignment.rebalance(len(tokens) * replicas)
    return [assignment.owners(position) for position in range(len(tokens))]


def loads_of(placed: list[tuple[str, ...]]) -> Counter[str]:
    return Counter(owner for owners in placed for owner in owners)


@pytest.mark.parametrize(
    ("shards", "replicas", "nodes", "least", "most"),
    [
        (12, 3, 3, 12, 12),
        (12, 3, 4, 9, 9),
        (12, 3, 5, 7, 8),
        (12, 3, 10, 3, 4),
        (12, 1, 5, 2, 3),
        (1000, 3, 10, 270, 330),
    ],
)
def test_shard_counts_are_within_bounds_of_fair_share(
    shards: int, replicas: int, nodes: int, least: int, most: int
) -> None:
    for pattern in NAME_SETS:
        loads = loads_of(assign(Ring(named(pattern, nodes)), even_tokens(shards), replicas))
        assert loads.total() == shards * replicas
        assert min(loads.values()) >= least
        assert max(loads.values()) <= most


@pytest.mark.parametrize(
    ("shards", "replicas", "nodes"), [(12, 3, 3), (12, 3, 10), (64, 3, 10), (256, 3, 10), (1000, 1, 10)]
)
def test_joining_node_takes_few_shards_and_moves_no_others(shards: int, replicas: int, nodes: int) -> None:
    for pattern in NAME_SETS:
        members, tokens = named(pattern, nodes + 1), even_tokens(shards)
        before = assign(Ring(members[:-1]), tokens, replicas)
        after = reassign(Ring(members), tokens, before, replicas)
        added = [set(new) - set(old) for old, new in zip(before, after, strict=True)]
        assert set().union(*added) == {members[-1].id}
        assert sum(map(len, added)) <= 1.2 / (nodes + 1) * shards * replicas


@pytest.mark.parametrize(("shards", "replicas", "nodes"), [(64, 3, 10), (256, 3, 10), (1000, 1, 10)])
def test_leaving_node_moves_few_other_shards(shards: int, replicas: int, nodes: int) -> None:
    for pattern in NAME_SETS:
        members, tokens = named(pattern, nodes), even_tokens(shards)
        before = assign(Ring(members), tokens, replicas)
        after = reassign(Ring(members[1:]), tokens, before, replicas)
        moved = sum(len(set(new) - set(old)) for old, new in zip(before, after, strict=True))
        assert loads_of(before)[members[0].id] <= moved <= 1.2 / nodes * shards * replicas


@settings(max_examples=100, deadline=None)
@given(nodes_of, st.integers(1, 40), st.integers(1, 5), st.integers(0, 1000))
def test_placed_shards_use_distinct_nodes_and_zones(
    nodes: list[RingNode], shards: int, replicas: int, salt: int
) -> None:
    zones = {node.id: zone_of(node) for node in nodes}
    for owners in assign(Ring(nodes, 8), even_tokens(shards, b"%d" % salt), replicas):
        assert len(owners) == len(set(owners)) == min(replicas, len(nodes))
        assert len({zones[owner] for owner in owners}) == min(replicas, len(set(zones.values())))


def test_shards_follow_weights_up_to_one_replica_a_node() -> None:
    nodes = [RingNode("a", 4), RingNode("b", 1), RingNode("c", 1), RingNode("d", 2)]
    assert loads_of(assign(Ring(nodes), even_tokens(80), 1)) == pytest.approx(
        {"a": 40, "b": 10, "c": 10, "d": 20}, rel=0.1
    )
    # With three replicas 4/8 of 240 would be 120. But a node holds each of the 80 shards once; the rest is distributed.
    assert loads_of(assign(Ring(nodes), even_tokens(80), 3)) == pytest.approx(
        {"a": 80, "b": 40, "c": 40, "d": 80}, rel=0.1
    )


def test_heavy_zone_gets_one_replica_of_each_shard() -> None:
    nodes = [RingNode("a1", 1, "a"), RingNode("a2", 1, "a"), RingNode("a3", 1, "a"), RingNode("b1", 1, "b")]
    placed = assign(Ring(nodes), even_tokens(30), 2)
    assert loads_of(placed)["b1"] == 30
    assert {loads_of(placed)[name] for name in ("a1", "a2", "a3")} <= {9, 10, 11}


@pytest.mark.parametrize(
    ("weights", "total", "most", "shares"),
    [
        ({"a": 1, "b": 1}, 10, 10, {"a": 5, "b": 5}),
        ({"a": 3, "b": 1, "c": 1}, 10, 5, {"a": 5, "b": 2.5, "c": 2.5}),
        ({"a": 8, "b": 3, "c": 1}, 24, 10, {"a": 10, "b": 10, "c": 4}),
        ({"a": 1, "b": 1}, 10, 3, {"a": 3, "b": 3}),
    ],
)
def test_excess_over_maximum_share_goes_to_others(
    weights: dict[str, float], total: float, most: float, shares: dict[str, float]
) -> None:
    assert fair_shares(weights, total, most) == pytest.approx(shares)


@given(nodes_of, st.integers(1, 50), st.integers(1, 7))
def test_fair_shares_have_right_sum_and_maximum(nodes: list[RingNode], shards: int, replicas: int) -> None:
    count = min(replicas, len(nodes))
    fair = fair_by_zone(nodes, {node.id: zone_of(node) for node in nodes}, shards, count)
    assert sum(fair.values()) == pytest.approx(shards * count)
    assert max(fair.values()) <= shards * (1 + 1e-9)


def test_ring_of_many_nodes_has_a_bounded_number_of_points() -> None:
    ring = Ring(named("n{}", 1_000))
    assert POINTS_MAX // 2 < len(ring._tokens) <= POINTS_MAX
    assert min(ring.shares().values()) > 0


def test_joining_node_gets_the_shards_nearest_before_its_points() -> None:
    tokens, ring = even_tokens(40), Ring(named("n{}", 2))
    after = reassign(ring, tokens, [("n1",)] * 40, 1)
    distances = {
        node: [ring.distance(token, "n2") for token, owners in zip(tokens, after, strict=True) if owners == (node,)]
        for node in ring.nodes
    }
    assert max(distances["n2"]) < min(distances["n1"])
