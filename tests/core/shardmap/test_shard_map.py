import random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs

from tests.core.coordinator.builders import GROUP, delta, membership, node, shard, shard_map, snapshot, table
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.messages import MapDelta
from zkv.core.shardmap.shard_map import MapVersionGap, ShardMap, is_newer
from zkv.ids import NodeId, ShardId, TableId

THREE = (shard(1, b"", b"g"), shard(2, b"g", b"p"), shard(3, b"p", b""))


@pytest.mark.parametrize(
    ("key", "number"), [(b"", 1), (b"a", 1), (b"fzz", 1), (b"g", 2), (b"o", 2), (b"p", 3), (b"\xff" * 9, 3)]
)
def test_locate_returns_the_owning_shard(key: bytes, number: int) -> None:
    located = shard_map(*THREE).locate(TableId(1), key)
    assert located == THREE[number - 1]


def test_locate_in_gap_or_unknown_table_returns_none() -> None:
    map_with_gap = shard_map(shard(1, b"b", b"g"), shard(3, b"p", b""))
    assert [map_with_gap.locate(TableId(1), key) for key in (b"a", b"g", b"o")] == [None, None, None]
    assert map_with_gap.locate(TableId(2), b"b") is None


split_points = st.lists(st.binary(min_size=1, max_size=3), unique=True, max_size=12).map(sorted)


@given(split_points, st.lists(st.binary(max_size=4), min_size=1, max_size=20), st.randoms())
def test_locate_equals_linear_search(splits: list[bytes], keys: list[bytes], rng: random.Random) -> None:
    bounds = [b"", *splits, b""]
    shards = [shard(number + 1, bounds[number], bounds[number + 1]) for number in range(len(splits) + 1)]
    rng.shuffle(shards)
    current = shard_map(*shards)
    for key in keys:
        assert [current.locate(TableId(1), key)] == [info for info in shards if info.owns(key)]
    assert [info.start for info in current.shards_of(TableId(1))] == bounds[:-1]


@given(split_points, st.lists(st.binary(max_size=4), max_size=20), st.sets(st.integers(0, 12)))
def test_locate_all_equals_locate(splits: list[bytes], keys: list[bytes], gaps: set[int]) -> None:
    bounds = [b"", *splits, b""]
    current = shard_map(*[shard(at + 1, bounds[at], bounds[at + 1]) for at in range(len(splits) + 1) if at not in gaps])
    found = [(place, info) for info, places in current.locate_all(TableId(1), keys) for place in places]
    assert sorted(found) == [(place, current.locate(TableId(1), key)) for place, key in enumerate(keys)]


def test_delta_changes_only_listed_items_and_version() -> None:
    current = ShardMap(snapshot(4, tables=(table(1),), nodes=(node("a"), node("b")), shards=THREE))
    moved = shard(2, b"g", b"p", leader=2, term=3)
    current.apply(
        MapDelta(
            GROUP,
            5,
            tables=(table(2),),
            nodes=(node("c"),),
            shards=(moved, shard(9, table=2)),
            dropped_nodes=(NodeId("a"),),
            dropped_shards=(ShardId(3),),
        )
    )
    assert current.version == 5
    assert sorted(current.nodes) == ["b", "c"]
    assert current.shards_of(TableId(1)) == (THREE[0], moved)
    assert current.locate(TableId(2), b"x") == shard(9, table=2)
    assert current.locate(TableId(1), b"z") is None
    current.apply(MapDelta(GROUP, 6, dropped_tables=(TableId(2),), dropped_shards=(ShardId(9),)))
    assert current.table("t2") is None
    assert list(current.tables) == [1]
    assert current.locate(TableId(2), b"x") is None


@pytest.mark.parametrize("gap", [delta(7), delta(5), delta(4), delta(0), delta(6, group=78)], ids=repr)
def test_delta_after_a_gap_is_rejected_without_effect(gap: MapDelta) -> None:
    current = shard_map(*THREE, version=5)
    unchanged = current.snapshot()
    with pytest.raises(MapVersionGap):
        current.apply(gap)
    assert current.snapshot() == unchanged


def test_map_equals_copy_from_its_snapshot() -> None:
    current = ShardMap(snapshot(4, tables=(table(2), table(1)), nodes=(node("b"), node("a")), shards=THREE[::-1]))
    copy = ShardMap(current.snapshot())
    assert copy.snapshot() == current.snapshot()
    assert current.snapshot() == snapshot(4, tables=(table(1), table(2)), nodes=(node("a"), node("b")), shards=THREE)
    assert (copy.cluster, copy.coordinators, copy.publishers, copy.incarnation) == (5, ("c:1",), ("c:2",), GROUP)


def test_recreated_table_survives_drop_of_the_old_one() -> None:
    current = shard_map()
    current.apply(MapDelta(GROUP, 2, tables=(table(2, "t1"),), dropped_tables=(TableId(1),)))
    located = current.table("t1")
    assert located is not None
    assert located.table == 2


HELD = shard(1, ranges=2, members=membership(3), leader=1, term=7)


@pytest.mark.parametrize(
    ("newer", "is_applied"),
    [
        (shard(1, ranges=2, members=membership(3), leader=2, term=8), True),
        (shard(1, ranges=2, members=membership(4), leader=1, term=7), True),
        (shard(1, ranges=3, members=membership(3), leader=1, term=1), True),
        (shard(1, ranges=2, members=membership(3), leader=3, term=6), False),
        (shard(1, ranges=2, members=membership(2), leader=3, term=9), False),
        (shard(1, ranges=1, members=membership(9), leader=3, term=9), False),
        (shard(1, ranges=2, members=membership(3), leader=0, term=7), False),
        (HELD, False),
    ],
    ids=["later term", "later membership", "later range", "old term", "old membership", "old range", "none", "same"],
)
def test_only_descriptor_of_later_epoch_is_applied(newer: ShardDescriptor, is_applied: bool) -> None:
    current = shard_map(HELD)
    assert current.update_shard(newer) is is_applied
    assert current.shards[ShardId(1)] == (newer if is_applied else HELD)
    assert current.locate(TableId(1), b"x") == current.shards[ShardId(1)]
    assert current.version == 1


def test_first_leader_of_a_term_makes_descriptor_newer() -> None:
    assert is_newer(shard(1, leader=2, term=4), shard(1, leader=0, term=4))
    assert not is_newer(shard(1, leader=3, term=4), shard(1, leader=2, term=4))


def test_descriptor_of_unknown_shard_is_ignored() -> None:
    current = shard_map(*THREE)
    assert not current.update_shard(shard(9, leader=1, term=99))
    assert not current.update_shard(shard(1, table=2, leader=1, term=99))
    assert current.shards_of(TableId(1)) == THREE


def test_older_delta_changes_only_the_shard_state() -> None:
    current = shard_map(shard(1, leader=1, term=5))
    current.update_shard(shard(1, leader=2, term=9))
    current.apply(delta(2, shards=(shard(1, leader=3, term=6, state=ShardState.DROPPING),)))
    assert current.shards[ShardId(1)] == shard(1, leader=2, term=9, state=ShardState.DROPPING)
    current.apply(delta(3, shards=(shard(1, leader=1, term=10),)))
    assert current.shards[ShardId(1)] == shard(1, leader=1, term=10)


def test_split_descriptor_narrows_the_shard_at_once() -> None:
    current = shard_map(shard(1, b"", b"p"), shard(2, b"p", b""))
    current.update_shard(shard(1, b"", b"g", ranges=2))
    assert current.locate(TableId(1), b"f") == shard(1, b"", b"g", ranges=2)
    assert current.locate(TableId(1), b"h") is None
    current.apply(delta(2, shards=(shard(3, b"g", b"p"), shard(1, b"", b"g", ranges=2))))
    assert current.locate(TableId(1), b"h") == shard(3, b"g", b"p")


def test_split_shard_is_added_only_to_a_free_range() -> None:
    current = shard_map(shard(1, b"", b"p"), shard(2, b"p", b"", ranges=3))
    left, right = shard(1, b"", b"g", ranges=2), shard(3, b"g", b"p", ranges=2)
    current.merge_reports([right])  # an old shard still covers its range
    current.merge_reports([left, shard(4, b"g", b"", ranges=2)])  # another shard owns a part of its range
    current.merge_reports([shard(5, b"p", b"", ranges=3), shard(6, b"g", b"p", ranges=2, state=ShardState.DROPPING)])
    assert [info.shard for info in current.shards_of(TableId(1))] == [1, 2]
    current = shard_map(shard(1, b"", b"p"), shard(2, b"p", b"", ranges=3))
    current.merge_reports([right, left])
    assert [info.shard for info in current.shards_of(TableId(1))] == [1, 3, 2]


def test_unpublished_shard_is_dropped_with_its_table() -> None:
    current = shard_map(shard(1, b"", b"p"), shard(2, b"p", b""))
    current.merge_reports([shard(1, b"", b"g", ranges=2), shard(3, b"g", b"p", ranges=2)])
    current.apply(structs.replace(delta(2), dropped_tables=(TableId(1),), dropped_shards=(ShardId(1), ShardId(2))))
    assert current.shards == {}


def test_merged_shard_replaces_its_source() -> None:
    current = shard_map(shard(1, b"", b"g"), shard(2, b"g", b"p"), shard(3, b"p", b"", ranges=5))
    merged = shard(1, b"", b"p", ranges=2)
    assert current.update_shard(merged)
    assert [info.shard for info in current.shards_of(TableId(1))] == [1, 3]
    assert current.locate(TableId(1), b"h") == merged
