"""What belongs to a consistent snapshot, and the order in which it is read."""

from zkv.core.client.transactions.open_snapshot import OpenSnapshot, ShardPin
from zkv.core.client.transactions.snapshot_requests import (
    EntryPage,
    TableReader,
    commit_tables,
    committed_in,
    covers_table,
)
from zkv.core.raft.messages import Membership
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.read_views.messages import WritesPaused
from zkv.core.shard.transactions.records import TransactionId
from zkv.core.shardmap.messages import Partitioner, TableInfo
from zkv.ids import NodeId, ShardId, TableId

ONE, TWO, THREE = (TransactionId(b"c" * 16, number) for number in (1, 2, 3))


def shard(number: int, start: bytes, end: bytes) -> ShardDescriptor:
    return ShardDescriptor(ShardId(number), TableId(1), start, end, 1, Membership(1, ()))


def paused(prepared: tuple[TransactionId, ...], commits: tuple[TransactionId, ...], table: int = 1) -> WritesPaused:
    return WritesPaused(1, NodeId("n1"), 5, tuple((one, TableId(table)) for one in prepared), commits)


def test_prepared_writes_belong_to_the_snapshot_if_it_has_the_commit_record() -> None:
    replies = {ShardId(1): paused((ONE, TWO), ()), ShardId(2): paused((THREE,), (TWO,)), ShardId(3): paused((), (ONE,))}
    assert committed_in(replies) == {1: (ONE, TWO), 2: (), 3: ()}


def test_tables_of_commit_shards_are_needed() -> None:
    assert [*commit_tables([paused((ONE,), (), 7), paused((), (TWO,)), paused((TWO, THREE), (), 8)])] == [7, 8]


def test_shards_must_cover_the_table() -> None:
    left, middle, right = shard(1, b"", b"g"), shard(2, b"g", b"m"), shard(3, b"m", b"")
    assert covers_table([left, middle, right])
    assert covers_table([shard(1, b"", b"")])
    assert not any(map(covers_table, ([], [left, right], [left, middle], [middle, right], [left, left, middle, right])))


def test_table_is_read_shard_by_shard() -> None:
    pins = tuple(ShardPin(shard(number, b"", b""), NodeId("n1")) for number in (1, 2))
    reader = TableReader(OpenSnapshot(9, {"t": (TableInfo(TableId(1), "t", Partitioner.RANGE, 3), pins)}, 5), "t")
    asked = []
    for more in (True, False, False):
        request = reader.next_request()
        assert request is not None
        asked.append((request.pin.info.shard, request.number))
        reader.add_page(EntryPage((), more))
    assert asked == [(1, 1), (1, 2), (2, 1)]
    assert reader.next_request() is None
