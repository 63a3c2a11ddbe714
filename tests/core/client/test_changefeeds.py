"""The state of a changefeed in the client: positions of key ranges, and cursors."""

import pytest

from tests.core.client.fake_cluster import FakeCluster
from tests.core.client.fake_shards import REQUEST_LOST
from zkv.core.client.changefeeds.changefeed import ChangeBatch, Changefeed, ChangePage
from zkv.core.client.changefeeds.cursor import RangePosition, decode_cursor, encode_cursor
from zkv.core.shard.changefeed.messages import Changes, ReadChanges
from zkv.core.shard.changefeed.records import position_after, position_of
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.core.shardmap.messages import Partitioner
from zkv.errors import InvalidRequest, Timeout

WHOLE = (RangePosition(b"", b"", position_of(5)),)


def feed(after: str | None = None) -> Changefeed:
    return Changefeed("shop", prefix=None, keep_s=60, after=after)


def page(*changes: tuple[bytes, int, bytes | None], position: bytes, end: bytes = b"") -> ChangePage:
    return ChangePage(changes, position, end, 7, Partitioner.RANGE)


def test_cursor_of_a_change_leaves_other_ranges_where_they_were() -> None:
    one = feed(encode_cursor(7, WHOLE))
    one.add_page(0, page((b"a", 5, b"1"), (b"b", 6, None), position=position_of(9), end=b"m"))
    one.add_page(1, page((b"x", 8, b"2"), position=position_of(20)))
    batch = one.take_batch()
    assert [change.key for change in batch.changes] == [b"a", b"b", b"x"]
    cursors = [decode_cursor(change.cursor)[1] for change in batch.changes]
    behind_a = position_after(5, b"a")
    assert cursors[0] == (RangePosition(b"", b"m", behind_a), RangePosition(b"m", b"", position_of(5)))
    assert cursors[1] == (RangePosition(b"", b"m", position_of(9)), RangePosition(b"m", b"", position_of(5)))
    assert batch.cursor == batch.changes[2].cursor


def test_ranges_with_one_position_are_joined_in_the_cursor() -> None:
    parts = [RangePosition(b"", b"m", position_of(5)), RangePosition(b"m", b"", position_of(5))]
    assert decode_cursor(encode_cursor(7, parts)) == (7, WHOLE)


@pytest.mark.parametrize(
    "cursor",
    [
        "",
        "abc",
        "fAAA",
        encode_cursor(7, [RangePosition(b"", b"m", b"")]),
        encode_cursor(7, [RangePosition(b"", b"m", b"1"), RangePosition(b"n", b"", b"2")]),
    ],
)
def test_invalid_cursor_is_refused(cursor: str) -> None:
    with pytest.raises(InvalidRequest, match="the cursor is invalid"):
        feed(cursor)


@pytest.mark.parametrize("keep_s", [0, -1, True, "1h", 10**9])
def test_invalid_retention_is_refused(keep_s: float) -> None:
    with pytest.raises(InvalidRequest, match="keep_s must be"):
        Changefeed("shop", prefix=None, keep_s=keep_s, after=None)


class Shards(FakeCluster):
    """Two shards of a range table. `changes`: what a shard returns next. Shards in `late` do not reply."""

    def __init__(self) -> None:
        super().__init__(partitioner=Partitioner.RANGE, splits=(b"m",))
        self.late: set[int] = set()
        self.changes: dict[int, tuple[tuple[bytes, int, bytes | None], ...]] = {}
        self.fault = self.reply_to_reader

    def reply_to_reader(self, address: str, group: Group) -> GroupReply | str:
        assert isinstance(group, ReadChanges)
        if group.shard in self.late:
            return REQUEST_LOST
        if not group.position:
            return Changes(group.id, (), position_of(1))
        changes = self.changes.pop(group.shard, ())
        return Changes(group.id, changes, position_of(changes[-1][1] + 1)) if changes else REQUEST_LOST


def test_feed_begins_when_every_shard_has_begun() -> None:
    cluster, one = Shards(), Changefeed("default", prefix=None, keep_s=60, after=None)
    cluster.late, cluster.changes = {2}, {1: ((b"a", 1, b"1"),)}
    start = cluster.ask(one.start_request(), timeout_ms=30_000)
    cluster.run(start, for_ms=3_000)
    assert not start.done, "shard 1 has a change already, but shard 2 has not begun"
    cluster.late = set()
    cluster.run(start)
    assert isinstance(start.outcome, ChangeBatch)
    assert [change.key for change in start.outcome.changes] == [b"a"]
    assert all(position for _, _, position in decode_cursor(start.outcome.cursor)[1])


def test_shard_that_cannot_be_reached_is_reported_and_tried_again() -> None:
    cluster, one = Shards(), Changefeed("default", prefix=None, keep_s=60, after=encode_cursor(0, WHOLE))
    cluster.late = {1, 2}
    assert isinstance(cluster.result(one.next_request(), timeout_ms=60_000), Timeout)
    cluster.late, cluster.changes = set(), {1: ((b"a", 7, b"1"),), 2: ((b"x", 9, None),)}
    batch = cluster.result(one.next_request(), timeout_ms=60_000)
    assert isinstance(batch, ChangeBatch)
    assert {change.key for change in batch.changes} <= {b"a", b"x"}
    assert batch.changes


def test_cursor_of_another_prefix_is_refused() -> None:
    cursor = encode_cursor(0, [RangePosition(b"", b"m", position_of(5)), RangePosition(b"m", b"", b"")])
    one = Changefeed("default", prefix="x", keep_s=60, after=cursor)
    assert isinstance(Shards().result(one.next_request()), InvalidRequest)


def test_error_of_an_outage_that_has_ended_is_not_reported() -> None:
    cluster, one = Shards(), Changefeed("default", prefix=None, keep_s=60, after=encode_cursor(0, WHOLE))
    cluster.changes = {1: ((b"a", 7, b"1"),)}
    assert isinstance(cluster.result(one.next_request()), ChangeBatch)
    cluster.run(for_ms=13_000)  # the consumer works, and the requests that were sent ahead fail

    def without_changes(address: str, group: Group) -> GroupReply | str:
        assert isinstance(group, ReadChanges)
        return REQUEST_LOST if group.budget_ms else Changes(group.id, (), group.position)

    cluster.fault = without_changes
    batch = cluster.result(one.next_request(), timeout_ms=1_000)
    assert isinstance(batch, ChangeBatch)
    assert batch.changes == []
