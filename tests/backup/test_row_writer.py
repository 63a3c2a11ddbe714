"""A restore sends the pages of a Redis key only when their metadata row is stored, however long that takes."""

from random import Random

import pytest

from tests.core.node.three_nodes import Trio
from zkv.backup.block_compression import compress
from zkv.backup.format import ArchivedRow
from zkv.backup.row_writer import RowWriter
from zkv.core.client.block_writes import block_requests
from zkv.core.shard.block_puts import rows_of
from zkv.core.shard.compressed_blocks import is_compressed
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import Timeout
from zkv.gateway.redis.model import rows as r

pytestmark = pytest.mark.rule(66, 76, 94)

HEAD = ArchivedRow(r.metadata_key(b"a"), b"head", 1, 0)
PAGE = ArchivedRow(r.page_key(r.pages_prefix(HEAD.key, b"12345678"), 0, 0, 1), b"page", 1, 0)


class SlowCluster:
    """Replies only while the writer waits for all replies. `events`: the keys of each request, and the replies."""

    def __init__(self, reply: object = None) -> None:
        self.events, self._waiting, self._reply = [], [], reply

    @property
    def outstanding(self) -> int:
        return len(self._waiting)

    def submit(self, request, done) -> None:
        self.events.append([operation.key for operation in request.items])
        self._waiting.append(done)

    def turn(self, most_ms: int) -> None:
        assert most_ms == 0

    def drain(self) -> None:
        while self._waiting:
            self.events.append("reply")
            self._waiting.pop()(self._reply)


@pytest.mark.parametrize("pieces", [[[HEAD, PAGE], [PAGE]], [[HEAD], [PAGE], [PAGE]]])
def test_pages_wait_for_their_head_row_but_not_for_each_other(pieces) -> None:
    cluster = SlowCluster()
    writer = RowWriter(cluster, lambda: False)
    for rows in pieces:
        writer.write("redis-0", rows)
    assert cluster.events == [[HEAD.key], "reply", [PAGE.key], [PAGE.key]]


def test_no_page_follows_a_head_row_that_has_failed() -> None:
    cluster = SlowCluster(Timeout("no reply", effect="unknown"))
    RowWriter(cluster, lambda: False).write("redis-0", [HEAD, PAGE])
    assert cluster.events == [[HEAD.key], "reply"]


def test_the_rows_of_other_tables_do_not_wait() -> None:
    cluster = SlowCluster()
    RowWriter(cluster, lambda: False).write("orders", [HEAD, PAGE])
    assert cluster.events == [[HEAD.key, PAGE.key]]


def test_rows_with_different_ttls_share_one_request() -> None:
    cluster = SlowCluster()
    rows = [ArchivedRow(key, b"", 1, ttl_ms) for key, ttl_ms in ((b"a", 5), (b"b", 0), (b"c", 7), (b"d", 0))]
    RowWriter(cluster, lambda: False).write("orders", rows)
    assert cluster.events == [[b"a", b"c"], [b"b", b"d"]]


@pytest.mark.parametrize(
    ("keys", "is_stored", "events"),
    [
        ([b"a", b"b"], True, [[b"a"], "reply"]),
        ([b"a", b"b"], False, [[b"a"], "reply", [b"a", b"b"], "reply"]),
        ([b"b", b"a"], True, [[b"b", b"a"], "reply"]),
    ],
)
def test_unsorted_rows_and_declined_blocks_become_ordinary_puts(keys, is_stored, events) -> None:
    cluster = SlowCluster(is_stored)
    cluster.known_map = ShardMap(Trio().map())
    writer = RowWriter(cluster, lambda: False)
    writer.whole_tables = ["default"]
    writer.write("default", [ArchivedRow(key, b"", 1, 0) for key in keys])
    writer.finish()
    assert cluster.events == events


@pytest.mark.parametrize(
    ("finished", "is_random", "expected"), [(11, False, True), (11, True, False), (0, False, False)]
)
def test_block_is_compressed_if_that_is_allowed_and_worth_it(finished: int, is_random: bool, expected: bool) -> None:
    pytest.importorskip("isal")
    shard_map, value = ShardMap(Trio().map()), Random(1).randbytes(300_000) if is_random else bytes(300_000)
    shard_map.finished = finished
    (request,) = block_requests(shard_map, "default", [ArchivedRow(b"a", value, 1, 0)], compress)
    (put,) = request.items
    assert (is_compressed(put.block.data), rows_of(put).rows) == (expected, [value])
