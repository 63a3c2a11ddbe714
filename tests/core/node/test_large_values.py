"""Large values in pieces of 8 bytes, on three nodes and a client without sockets (rule 56)."""

import random
from typing import Any

import msgspec
import pytest

from tests.core.node.requests import ME, results
from tests.core.node.three_nodes import CLUSTER, NAMES, SHARD, Trio
from tests.core.shard.atomic_groups import atomic_group
from tests.core.shard.splits import CLIENT, SPLIT, Shard
from zkv import errors, limits
from zkv.core.client import operations as ops
from zkv.core.client.changefeeds.changefeed import Changefeed
from zkv.core.client.large_values.reads import get_header, read_piece
from zkv.core.client.request import Request
from zkv.core.client.router import Router
from zkv.core.client.scan import Scan
from zkv.core.client.transactions.change_waits import wait_for_range
from zkv.core.client.transactions.snapshot_requests import CloseRequest, SnapshotRequest, TableReader
from zkv.core.node.stats.shard_stats import _rounded
from zkv.core.protocol import messages as m
from zkv.core.protocol.frames import ReplyFrame, RequestFrame
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import EntryKind
from zkv.core.shard.atomic_batch import AppendLarge, AtomicOperation, CheckRange, PutLarge, PutPiece, appended_key
from zkv.core.shard.commands import MAJORITY, ConditionError, Failed, Put, Reason
from zkv.core.shard.key_layout import SPACE_BYTES
from zkv.core.shard.large_values.messages import DropUploads, LargeValue, decode_header, encode
from zkv.core.shard.large_values.records import key_of_upload
from zkv.core.shard.large_values.rows import DOCUMENT_HEADER_BYTES, is_piece, piece_key
from zkv.core.shard.read_views.messages import KEPT_MS
from zkv.core.shard.split import Split
from zkv.core.shard.transactions.records import CommitShard
from zkv.core.shardmap.messages import Partitioner
from zkv.ids import NodeId, ShardId, TableId

VALUE = bytes(range(70))  # more than a header repeats
HEADER = LargeValue(7, 3, 2, b"abc")
PIECES = (PutPiece(b"k", 7, 0, b"ab"), PutPiece(b"k", 7, 1, b"c"))
NO_PIECES = Failed(ConditionError.PIECES, 0)
CLEANED_MS = limits.REPLACED_PIECES_MS + 2_100


@pytest.fixture(autouse=True)
def tiny_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (("VALUE_BYTES_MAX", 8), ("PIECE_BYTES", 8), ("UPLOAD_IDLE_MS", 6_000)):
        monkeypatch.setattr(limits, name, value)


class Connected(Trio):
    """With one client. `sent`: its groups."""

    def __init__(self, partitioner: Partitioner = Partitioner.RANGE) -> None:
        super().__init__(partitioner)
        self.leader()
        self.sent: list[Any] = []
        self.ended: dict[object, Any] = {}
        addresses = tuple(f"{name}:1" for name in NAMES)
        self.router = Router(addresses, direct=True, rng=random.Random(1), wall_ms=1, now_ms=self.now_ms)
        for address in addresses:
            self.router.connected(address, self.now_ms)

    def turn(self, ms: int = 1) -> None:
        super().turn(ms)
        if hasattr(self, "router"):
            self._client_turn()

    def _client_turn(self) -> None:
        router, now_ms = self.router, self.now_ms
        for name, replies in self.answers.items():
            if replies:
                router.receive(f"{name}:1", ReplyFrame(1, NodeId(name), tuple(replies)), now_ms)
                replies.clear()
        router.tick(now_ms)
        for address, message in router.take_messages(now_ms):
            if isinstance(message, RequestFrame):
                self.sent += message.groups
                self.queue(address[:2], *message.groups)
            elif isinstance(message, m.Hello):
                router.receive(address, m.Welcome(0, PROTOCOL_VERSION, CLUSTER, address[:2], "node", 1), now_ms)
            elif isinstance(message, m.MapRequest):
                router.receive(address, m.MapAnswer(message.id, self.map()), now_ms)
        self.ended.update(router.finished())

    def start(self, request: Request[Any], timeout_ms: int = 5_000) -> Request[Any]:
        self.router.submit(request, request, self.now_ms + timeout_ms, self.now_ms)
        return request

    def result(self, request: Request[Any], timeout_ms: int = 5_000) -> Any:
        if not request.deadline_ms:
            self.start(request, timeout_ms)
        self.run(lambda: request in self.ended)
        return self.ended[request]

    def pieces(self) -> set[int]:
        """The number of pieces on each node."""
        stored = [machine.rows.scan(b"r", b"s") for machine in self.machines.values()]
        return {sum(is_piece(key[SPACE_BYTES:]) for key, _ in rows) for rows in stored}

    def rows(self, **options: Any) -> list[tuple[bytes, bytes]]:
        scan, found = Scan("default", **options), []
        while (request := scan.next_request()) is not None:
            scan.add_page(page := self.result(request))
            found += [(key, value) for key, _, value in page.rows]
        return found


def apply(shard: Shard, *operations: AtomicOperation, commit_shard: CommitShard | None = None) -> Any:
    first = 10 * shard.machine.applied.index + 1
    group = atomic_group(9, ShardId(7), 4, 100, CLIENT, first, 1, MAJORITY, False, operations, commit_shard)
    return shard.apply(EntryKind.BATCH, [group])[0]


def uploaded() -> Shard:
    shard = Shard()
    for piece in PIECES:
        apply(shard, piece)
    return shard


@pytest.mark.parametrize("partitioner", list(Partitioner))
def test_keys_that_sort_among_pieces_or_look_like_one_are_ordinary(partitioner: Partitioner) -> None:
    trio = Connected(partitioner)
    longest = b"k".ljust(limits.KEY_BYTES_MAX, b"\0")
    rows = {b"j": b"1", b"k": VALUE, b"k\0": VALUE[::-1], b"k" + bytes(26): b"2", longest: VALUE, b"k\1": b"3"}
    assert trio.result(ops.mput(rows)).keys() == rows.keys()
    assert trio.result(ops.mget(rows)) == rows
    for page_size in (1, 2, 1_000):
        forward = trio.rows(page_size=page_size)
        assert sorted(forward) == sorted(rows.items())
        assert trio.rows(page_size=page_size, reverse=True) == forward[::-1]


def test_pieces_of_replaced_deleted_expired_and_refused_values_are_deleted() -> None:
    trio = Connected()
    trio.result(ops.mput(dict.fromkeys([b"kept", b"replaced", b"deleted"], VALUE)))
    trio.result(ops.put("expired", VALUE, ttl_s=0.1))
    assert isinstance(trio.result(ops.put("kept", VALUE[::-1], if_absent=True)), errors.ConditionFailed)
    trio.result(ops.put("replaced", "small"))
    trio.result(ops.delete("deleted"))
    assert trio.pieces() == {5 * 9}
    trio.run(lambda: trio.pieces() == {9}, ms_max=CLEANED_MS, step_ms=20)
    assert trio.rows() == [(b"kept", VALUE), (b"replaced", b"small")]


def test_interrupted_upload_stores_nothing_and_its_pieces_are_deleted_after_a_restart() -> None:
    trio = Connected()
    request = trio.start(ops.put("k", VALUE))
    trio.run(lambda: trio.pieces() == {4})
    ((token, error),) = trio.router.abandon()
    assert (token, type(error), error.effect, trio.router.unfinished) == (request, errors.Unavailable, "none", 0)
    for name in NAMES:
        trio.crash(name)
        trio.tell_map(trio.machines[name])
    trio.pass_ms(CLEANED_MS, 50)
    assert trio.pieces() != {0}
    trio.run(lambda: trio.pieces() == {0}, step_ms=50)
    assert trio.result(ops.get("k")) is None


def test_timeout_applies_to_each_piece() -> None:
    trio = Connected()
    trio.result(ops.put("connected", ""))
    began_ms = trio.now_ms
    assert type(trio.result(ops.put("k", VALUE * 10), 100)) is int
    assert trio.result(ops.get("k"), 100) == VALUE * 10
    assert trio.now_ms - began_ms > 2 * 2 * 100


@pytest.mark.slow
def test_read_begins_again_if_its_value_is_deleted_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "REPLACED_PIECES_MS", 0)
    monkeypatch.setattr(limits, "DOWNLOAD_IDLE_MS", 0)
    trio = Connected()
    trio.result(ops.put("k", VALUE * 57))
    header = trio.result(get_header("k")).value
    reading = trio.start(ops.get("k"))
    trio.run(lambda: any(getattr(group, "place", 0) for group in trio.sent), step_ms=1)
    trio.result(ops.put("k", VALUE))
    assert trio.result(reading) == VALUE
    assert isinstance(trio.result(read_piece(b"k", header, 0)), errors.ValueReplaced)


def test_open_snapshot_keeps_its_pieces_and_a_late_change_has_only_its_size() -> None:
    trio, feed = Connected(), Changefeed("default", prefix=None, keep_s=60, after=None)
    cursor = trio.result(feed.start_request()).cursor
    trio.result(ops.put("k", VALUE))
    snapshot = trio.result(SnapshotRequest())
    trio.result(ops.delete("k"))
    trio.pass_ms(CLEANED_MS, 50)
    page = trio.result(TableReader(snapshot, "default").next_request())
    assert [entry[:2] for entry in page.entries] == [(b"k", VALUE)]
    trio.result(CloseRequest(snapshot.number))
    trio.run(lambda: trio.pieces() == {0}, step_ms=50)
    stored, deleted = trio.result(Changefeed("default", prefix=None, keep_s=60, after=cursor).next_request()).changes
    assert (stored.size, deleted.value) == (len(VALUE), None)
    with pytest.raises(errors.ValueReplaced):
        _ = stored.value


def test_the_newest_replaced_documents_stay_as_long_as_their_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    class Documents(Connected):
        def map(self) -> Any:
            found = super().map()
            return msgspec.structs.replace(found, tables=(msgspec.structs.replace(found.tables[0], name="documents"),))

    def feed(after: str | None) -> Changefeed:
        return Changefeed("documents", prefix=None, keep_s=20, after=after)

    trio, values = Documents(), [bytes([number]) * 1_000 for number in range(5)]
    monkeypatch.setattr(limits, "PIECE_BYTES", 500)
    monkeypatch.setattr(limits, "VALUE_BYTES_MAX", 500)
    monkeypatch.setattr(limits, "KEPT_CHANGES_BYTES", 2_000)
    cursor = trio.result(feed(None).start_request()).cursor
    for value in [*values, b"small"]:
        trio.result(ops.put("k", value, table="documents"))
    trio.pass_ms(CLEANED_MS, 50)
    assert trio.pieces() == {4}
    for change, value in zip(trio.result(feed(cursor).next_request()).changes[3:5], values[3:], strict=True):
        header = decode_header(change.value[DOCUMENT_HEADER_BYTES:])
        assert trio.result(read_piece(b"k", header, 1, table="documents")) == value[500:]
    trio.run(lambda: trio.pieces() == {0}, ms_max=120_000, step_ms=50)


def test_snapshot_that_is_never_closed_keeps_pieces_until_it_expires() -> None:
    trio = Connected()
    trio.result(ops.put("k", VALUE))
    trio.result(SnapshotRequest())
    trio.result(ops.delete("k"))
    del trio.router
    trio.pass_ms(KEPT_MS - 5_000, 100)
    assert 0 not in trio.pieces()
    trio.pass_ms(10_000, 100)
    assert trio.pieces() == {0}


def test_wait_for_a_range_ignores_pieces() -> None:
    trio = Connected()
    waiting = trio.start(wait_for_range("default", b"a", b"z", []))
    assert isinstance(trio.result(ops.put("k", VALUE, if_version=99)), errors.ConditionFailed)
    assert waiting not in trio.ended
    trio.result(ops.put("k", VALUE))
    assert trio.result(waiting) is True


@pytest.mark.rule(56)
def test_each_piece_needs_a_batch_of_its_own() -> None:
    trio = Trio()
    leader = trio.leader()

    def write(first: int, *operations: AtomicOperation) -> Any:
        return trio.answer(leader, atomic_group(first, SHARD, 1, 500, ME, first, 1, MAJORITY, False, operations))[0]

    assert write(1, *PIECES).reason is Reason.BAD_REQUEST
    for first, operation in enumerate([*PIECES, PutLarge(b"k", HEADER)], 1):
        assert type(results(write(first, operation))[0]) is int


@pytest.mark.parametrize(
    "operations",
    [
        [PutLarge(b"other", HEADER)],
        [PutLarge(b"k", LargeValue(7, 2, 2, b"ab"))],
        [PutLarge(b"k", LargeValue(7, 4, 2, b"abc"))],
        [PutLarge(b"k", LargeValue(7, 3, 2, b"abc", is_appended=True))],
        [AppendLarge(b"k", b"no header")],
        [AppendLarge(b"k", encode(HEADER))],
        [AppendLarge(b"k", encode(LargeValue(7, 3, 2, b"abc", is_appended=True)))] * 2,
    ],
)
def test_header_needs_exactly_its_pieces_and_no_other_row(operations: list[AtomicOperation]) -> None:
    shard = uploaded()
    assert apply(shard, *operations)[-1] == NO_PIECES
    assert not shard.machine.uploads.by_row


def test_piece_never_changes_and_is_no_row_of_a_range() -> None:
    shard = uploaded()
    apply(shard, PutPiece(b"k", 7, 0, b"xy"))
    assert shard.machine.rows.stored({}, piece_key(b"k", 7, 0)).endswith(b"ab")
    assert apply(shard, CheckRange(b"d", b"w", 0, 0), PutLarge(b"k", HEADER)) == [0, 4]


@pytest.mark.rule(56)
def test_upload_stays_while_it_grows_or_a_row_or_a_prepared_write_names_it() -> None:
    growing, named, prepared, unnamed = uploaded(), uploaded(), uploaded(), uploaded()
    apply(growing, PutPiece(b"k", 7, 2, b"d"))
    apply(named, PutLarge(b"k", HEADER))
    apply(prepared, PutLarge(b"k", HEADER), commit_shard=CommitShard(TableId(2), b"", 1, 1))
    apply(unnamed, PutLarge(b"k", HEADER), Put(b"k", b"small"))
    for shard in (growing, named, prepared, unnamed):
        shard.apply(EntryKind.DROP_UPLOADS, DropUploads(((b"k", 7, 3),)))
        assert (shard.machine.rows.stored({}, piece_key(b"k", 7, 0)) is None) == (shard is unnamed)
    assert apply(unnamed, PutLarge(b"k", HEADER)) == [NO_PIECES]


@pytest.mark.rule(56)
@pytest.mark.parametrize(
    ("at", "sides"), [(b"k\0", None), (piece_key(b"k", 7, 1), None), (b"k", (0, 1)), (b"k\1", (1, 0)), (b"j\0", (0, 1))]
)
def test_split_keeps_a_key_with_its_pieces(at: bytes, sides: tuple[int, int] | None) -> None:
    shard = uploaded()
    shard.apply(EntryKind.SPLIT, Split(at, 4, 3, SPLIT.shard, SPLIT.members))
    result = shard.machine.take_split_result()
    assert (
        result and (len(shard.machine.uploads.records), sum(map(bool, map(key_of_upload, result.metadata))))
    ) == sides


@pytest.mark.parametrize(("after_row", "is_split"), [(b"", False), (b"\1", True)])
def test_split_keeps_an_appended_row_with_its_pieces(after_row: bytes, is_split: bool) -> None:
    shard = uploaded()
    (version,) = apply(shard, AppendLarge(b"k", encode(LargeValue(7, 3, 2, b"abc", is_appended=True))))
    row = appended_key(b"k", version)
    shard.apply(EntryKind.SPLIT, Split(row + after_row, 4, 3, SPLIT.shard, SPLIT.members))
    assert (shard.machine.take_split_result() is not None) == is_split
    assert shard.machine.descriptor.owns(row)
    assert list(shard.machine.uploads.by_row) == [row]


def test_key_directly_before_a_border_cannot_have_pieces() -> None:
    trio = Connected()
    trio.split(b"k\0")
    leader = trio.leader()
    trio.answers[leader].clear()
    group = atomic_group(1, SHARD, 2, 500, ME, 1, 1, MAJORITY, False, PIECES[:1])
    del trio.router
    (result,) = results(trio.answer(leader, group)[0])
    assert isinstance(ops.failed(result), errors.NotPossible)


@pytest.mark.parametrize(
    ("start", "at", "chosen"),
    [(b"j", b"k\0", b"k"), (b"k", b"k\0", b"k\1"), (b"k\0", b"k\0\0", b"k\0\1"), (b"k", b"", b"")],
)
def test_leader_proposes_no_split_key_before_the_pieces_of_a_key(start: bytes, at: bytes, chosen: bytes) -> None:
    info = msgspec.structs.replace(uploaded().machine.descriptor, start=start, end=b"", partitioner=Partitioner.RANGE)
    assert _rounded(info, at) == chosen
