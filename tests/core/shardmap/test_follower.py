import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.core.coordinator.builders import GROUP, delta, membership, shard, snapshot, table
from zkv.core.shardmap.map_follower import MapFollower
from zkv.core.shardmap.messages import MapDelta, MapSnapshot, MapVersion
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import ShardId


def version_of(follower: MapFollower) -> int | None:
    return follower.map.version if follower.map is not None else None


def follower_at(version: int) -> MapFollower:
    follower = MapFollower()
    follower.on_snapshot(snapshot(version))
    assert (version_of(follower), follower.wants_snapshot) == (version, False)
    return follower


def test_new_follower_wants_a_snapshot() -> None:
    follower = MapFollower()
    assert follower.wants_snapshot
    assert follower.map is None


@pytest.mark.parametrize(
    ("replicas", "voters", "expected"),
    [(3, 5, 3), (3, 3, 3), (5, 3, 3), (1, 3, 1)],
    ids=["moves", "usual", "few", "one"],
)
def test_write_level_counts_the_table_replicas(replicas: int, voters: int, expected: int) -> None:
    """If two moves of a shard overlap, w=2 of three replicas is still a majority."""
    info = shard(1, members=membership(1, tuple(range(1, voters + 1))))
    follower = MapFollower()
    assert follower.voters_of(info) == voters, "no map yet"
    follower.on_snapshot(snapshot(3, tables=(table(1, replicas=replicas),), shards=(info,)))
    assert follower.voters_of(info) == expected


@pytest.mark.parametrize("lost", [(), (4,), (6,), (4, 5), (5, 6), (4, 5, 6)])
def test_a_database_that_has_come_and_gone_is_noticed(lost: tuple[int, ...]) -> None:
    follower, info = follower_at(3), table(1, "redis-1")
    for one in (MapDelta(GROUP, 4, tables=(info,)), delta(5), MapDelta(GROUP, 6, dropped_tables=(info.table,))):
        if one.version not in lost:
            follower.on_broadcast(one)
        elif one.version + 1 not in lost:
            follower.on_snapshot(snapshot(one.version, tables=(info,) * (one.version < 6)))
    assert follower.map is not None
    assert follower.drops.look(follower.map, "redis-1") == (0, 1)
    assert follower.drops.look(follower.map, "redis-2") == (0, len(lost) == 3)


@pytest.mark.promise("shard-map")
def test_consecutive_deltas_are_applied() -> None:
    follower = follower_at(3)
    follower.on_broadcast(delta(4, shards=(shard(7),)))
    follower.on_broadcast(delta(5))
    assert version_of(follower) == 5
    assert follower.map is not None
    assert list(follower.map.shards) == [7]
    assert not follower.wants_snapshot


@pytest.mark.parametrize("version", [0, 2, 3])
def test_old_broadcast_is_ignored(version: int) -> None:
    follower = follower_at(3)
    follower.on_broadcast(delta(version, shards=(shard(7),)))
    follower.on_broadcast(MapVersion(GROUP, version))
    assert follower.map is not None
    assert follower.map.snapshot() == snapshot(3)
    assert not follower.wants_snapshot


def test_delta_after_a_gap_is_buffered() -> None:
    follower = follower_at(3)
    follower.on_broadcast(delta(5, shards=(shard(7),)))
    assert (version_of(follower), follower.wants_snapshot) == (3, True)
    follower.on_broadcast(delta(6))
    follower.on_snapshot(snapshot(4))
    assert (version_of(follower), follower.wants_snapshot) == (6, False)
    assert follower.map is not None
    assert list(follower.map.shards) == [7]


def test_map_version_reveals_a_missed_last_delta() -> None:
    follower = follower_at(3)
    follower.on_broadcast(MapVersion(GROUP, 4))
    assert follower.wants_snapshot
    follower.on_snapshot(snapshot(4))
    assert (version_of(follower), follower.wants_snapshot) == (4, False)


def test_snapshot_that_leaves_a_gap_is_refused() -> None:
    follower = follower_at(3)
    follower.on_broadcast(delta(6))
    for version in (3, 4):
        follower.on_snapshot(snapshot(version))
        assert (version_of(follower), follower.wants_snapshot) == (3, True)
    follower.on_snapshot(snapshot(5))
    assert (version_of(follower), follower.wants_snapshot) == (6, False)
    assert follower.snapshots_refused == 2


def test_snapshot_newer_than_all_buffered_deltas_is_enough() -> None:
    follower = MapFollower()
    for version in (4, 5, 6):
        follower.on_broadcast(delta(version, shards=(shard(version),)))
    follower.on_snapshot(snapshot(9))
    assert follower.map is not None
    assert follower.map.snapshot() == snapshot(9)


def test_buffered_deltas_in_the_snapshot_are_skipped() -> None:
    follower = MapFollower()
    for version in (4, 5, 6):
        follower.on_broadcast(delta(version, shards=(shard(version),)))
    follower.on_snapshot(snapshot(5))
    assert follower.map is not None
    assert (follower.map.version, list(follower.map.shards)) == (6, [6])


def test_gap_in_buffered_deltas_needs_newer_snapshot() -> None:
    follower = MapFollower()
    follower.on_broadcast(delta(4))
    follower.on_broadcast(delta(6))
    follower.on_snapshot(snapshot(4))
    assert follower.wants_snapshot
    follower.on_snapshot(snapshot(5))
    assert version_of(follower) == 6


def test_newer_map_version_needs_newer_snapshot() -> None:
    follower = MapFollower()
    follower.on_broadcast(delta(4))
    follower.on_broadcast(MapVersion(GROUP, 7))
    follower.on_snapshot(snapshot(6))
    assert follower.wants_snapshot
    follower.on_snapshot(snapshot(7))
    assert (version_of(follower), follower.wants_snapshot) == (7, False)


def test_buffer_overflow_needs_newer_snapshot() -> None:
    follower = MapFollower(buffered_max=3)
    for version in range(1, 6):
        follower.on_broadcast(delta(version))
    follower.on_snapshot(snapshot(3))
    assert follower.wants_snapshot
    follower.on_snapshot(snapshot(4))
    assert (version_of(follower), follower.wants_snapshot) == (5, False)


@pytest.mark.rule(25)
def test_older_snapshot_does_not_replace_the_map() -> None:
    follower = follower_at(8)
    follower.on_snapshot(snapshot(7))
    assert version_of(follower) == 8
    follower.on_broadcast(delta(12))
    follower.on_snapshot(snapshot(7))
    assert (version_of(follower), follower.wants_snapshot) == (8, True)


def test_unrequested_newer_snapshot_is_applied() -> None:
    follower = follower_at(3)
    follower.on_snapshot(snapshot(5))
    assert (version_of(follower), follower.wants_snapshot) == (5, False)


def test_new_group_replaces_map_despite_lower_version() -> None:
    follower = follower_at(40)
    follower.on_broadcast(delta(2, group=78))
    assert (version_of(follower), follower.wants_snapshot) == (40, True)
    follower.on_snapshot(snapshot(41))
    assert version_of(follower) == 40
    follower.on_snapshot(snapshot(1, group=78))
    assert follower.map is not None
    assert (follower.map.incarnation, follower.map.version) == (78, 2)
    assert not follower.wants_snapshot


def test_snapshot_of_another_group_needs_confirmation() -> None:
    follower = follower_at(40)
    follower.on_snapshot(snapshot(2, group=78))
    assert (version_of(follower), follower.wants_snapshot) == (40, True)
    follower.on_snapshot(snapshot(3, group=78))
    assert follower.map is not None
    assert (follower.map.incarnation, follower.map.version) == (78, 3)


def test_broadcast_of_current_group_voids_stray_snapshot() -> None:
    follower = follower_at(40)
    follower.on_snapshot(snapshot(50, group=76))
    follower.on_broadcast(MapVersion(GROUP, 40))
    follower.on_snapshot(snapshot(40))
    assert (version_of(follower), follower.wants_snapshot) == (40, False)


def test_newer_descriptor_survives_older_snapshot() -> None:
    follower = MapFollower()
    follower.on_snapshot(snapshot(3, tables=(table(1),), shards=(shard(1, leader=1, term=4),)))
    assert follower.map is not None
    follower.map.update_shard(shard(1, leader=2, term=6))
    follower.on_broadcast(MapVersion(GROUP, 4))
    follower.on_snapshot(snapshot(4, tables=(table(1),), shards=(shard(1, leader=3, term=5),)))
    assert follower.map.shards[ShardId(1)] == shard(1, leader=2, term=6)


class MapSource:
    """A coordinator that changes the map and records its broadcasts."""

    def __init__(self) -> None:
        self.map = ShardMap(snapshot(0, tables=(table(1),)))
        self.broadcast: list[MapDelta | MapVersion] = []

    def change(self, number: int) -> None:
        current = self.map.shards.get(ShardId(number))
        term = current.term + 1 if current is not None else 1
        change = delta(self.map.version + 1, shards=(shard(number, bytes([number]), leader=1 + term % 3, term=term),))
        self.map.apply(change)
        self.broadcast.append(change)


# Possible events: the source changes shard n. A broadcast is delivered, lost, repeated or early. A map snapshot is
# taken, delivered or repeated.
events = st.lists(
    st.one_of(
        st.tuples(st.just("change"), st.integers(1, 4)),
        st.tuples(
            st.sampled_from(
                [
                    "deliver",
                    "lose",
                    "repeat",
                    "deliver early",
                    "map version",
                    "take snapshot",
                    "deliver snapshot",
                    "repeat snapshot",
                ]
            ),
            st.just(0),
        ),
    ),
    max_size=80,
)


@pytest.mark.slow
@settings(max_examples=400)
@given(events, st.integers(1, 5))
def test_random_losses_end_with_the_current_map(steps: list[tuple[str, int]], buffered_max: int) -> None:
    source, follower = MapSource(), MapFollower(buffered_max=buffered_max)
    position = 0  # how many broadcasts left the queue
    snapshots: list[MapSnapshot] = []
    last_version = -1
    for event, number in steps:
        if event == "change":
            source.change(number)
        elif event == "map version":
            source.broadcast.append(MapVersion(GROUP, source.map.version))
        elif event == "take snapshot":
            snapshots.append(source.map.snapshot())
        elif event in ("deliver snapshot", "repeat snapshot") and snapshots:
            follower.on_snapshot(snapshots[0] if event == "repeat snapshot" else snapshots.pop(0))
        elif event == "repeat" and position:
            follower.on_broadcast(source.broadcast[position - 1])
        elif event == "deliver early" and position + 1 < len(source.broadcast):
            follower.on_broadcast(source.broadcast[position + 1])
        elif position < len(source.broadcast):
            if event == "deliver":
                follower.on_broadcast(source.broadcast[position])
            position += event in ("deliver", "lose")
        if follower.map is not None:
            assert follower.map.version >= last_version
            last_version = follower.map.version
    source.change(1)
    follower.on_broadcast(source.broadcast[-1])
    follower.on_broadcast(MapVersion(GROUP, source.map.version))
    if follower.wants_snapshot:
        follower.on_snapshot(source.map.snapshot())
    assert not follower.wants_snapshot
    assert follower.map is not None
    assert follower.map.snapshot() == source.map.snapshot()


def test_split_shard_survives_older_snapshot() -> None:
    old, other = shard(1, b"", b"p"), shard(2, b"p", b"")
    left, right = shard(1, b"", b"g", ranges=2), shard(3, b"g", b"p", ranges=2, term=4)
    follower = MapFollower()
    follower.on_snapshot(snapshot(3, tables=(table(1),), shards=(left, other, right)))
    # an older map that does not show the split
    follower.on_snapshot(snapshot(3, tables=(table(1),), shards=(old, other)))
    assert follower.map is not None
    assert follower.map.shards[ShardId(3)] == right
    merged = shard(1, b"", b"p", ranges=3)
    follower.on_snapshot(snapshot(5, tables=(table(1),), shards=(merged, other)))
    assert list(follower.map.shards) == [1, 2]


@pytest.mark.parametrize(("ranges", "is_kept"), [(2, True), (4, False)], ids=["same split", "merged and split again"])
def test_split_shard_survives_snapshot_with_a_gap(ranges: int, *, is_kept: bool) -> None:
    """A node that has applied a split, but has not started its replica of the new shard, sends a map with a gap."""
    right = shard(3, b"g", b"", ranges=2, term=1)
    follower = MapFollower()
    follower.on_snapshot(snapshot(3, tables=(table(1),), shards=(shard(1, b"", b"g", ranges=2), right)))
    follower.on_snapshot(snapshot(3, tables=(table(1),), shards=(shard(1, b"", b"g", ranges=ranges),)))
    assert follower.map is not None
    assert follower.map.shards.get(right.shard) == (right if is_kept else None)
