"""Both ends of a snapshot stream, over a channel that loses, duplicates and reorders messages."""

from collections.abc import Generator

import msgspec
import pytest

from tests.core.snapshot.transfers import EMPTY, INFO, SPACE, Source, credit, offer, transfer
from zkv import limits
from zkv.core.shard.key_layout import WriteBatch, numbered_range, row_key, session_key
from zkv.core.shard.merge.entries import Merge, MergeProgress, MergeState
from zkv.core.snapshot import sender
from zkv.core.snapshot.messages import SnapshotChunk, SnapshotInstalled, SnapshotOffer
from zkv.core.snapshot.rate_limit import RateLimiter
from zkv.core.snapshot.receiver import SnapshotReceiver
from zkv.core.snapshot.row_stream import PinnedRows, SnapshotRow
from zkv.core.snapshot.sender import SenderState, SnapshotSender
from zkv.ids import ReplicaId, ShardId

MERGE = Merge(7, ShardId(5), ShardId(6), b"m", b"", 1, 1, 1, INFO.membership, 1_000, 4)


def some_rows(count: int, value_bytes: int = 60_000) -> list[SnapshotRow]:
    data = [(b"r", b"key%06d" % number, b"%d" % (number % 10) * value_bytes) for number in range(count)]
    return [*data, (b"s", b"c" * 16, b"session")]


def expected(rows: list[SnapshotRow]) -> WriteBatch:
    return {(row_key if kind == b"r" else session_key)(SPACE, key): value for kind, key, value in rows}


@pytest.mark.parametrize("count", [0, 1, 4, 50])
def test_all_rows_and_sessions_arrive_in_new_space(count: int) -> None:
    rows = some_rows(count) if count else []
    source, target, written, _ = transfer(rows, seed=1, loss=0.0)
    assert written == expected(rows)
    assert (source.state, source.installed, target.complete) == (SenderState.DONE, True, True)
    assert source.bytes_credited == target.bytes_received


@pytest.mark.parametrize("seed", range(20))
def test_faulty_channel_loses_no_rows(seed: int) -> None:
    rows = some_rows(40)
    source, _, written, now_ms = transfer(rows, seed, loss=0.3)
    assert written == expected(rows)
    assert source.installed
    assert now_ms < 10 * sender.GIVE_UP_MS


def test_sender_cuts_only_chunks_with_credit() -> None:
    rows = Source(some_rows(1_000))
    source = SnapshotSender(offer=offer(), rows=rows, now_ms=0)
    assert rows.taken == 1
    chunks = source.receive(credit(0, 1_000_000))
    assert [chunk.number for chunk in chunks] == list(range(limits.SNAPSHOT_CREDIT_CHUNKS))
    assert rows.taken <= 5 * limits.SNAPSHOT_CREDIT_CHUNKS
    assert source.receive(credit(0, 1_000_000)) == []
    assert [chunk.number for chunk in source.receive(credit(3, 10))] == [8, 9]


def test_row_above_chunk_size_is_sent_alone() -> None:
    rows = [(b"r", b"a", b"x" * 10), (b"r", b"b", b"x" * limits.VALUE_BYTES_MAX), (b"r", b"c", b"x" * 10)]
    source = SnapshotSender(offer=offer(), rows=Source(rows), now_ms=0)
    chunks = source.receive(credit(0, 8))
    assert [[row[1] for row in chunk.rows] for chunk in chunks] == [[b"a"], [b"b"], [b"c"]]
    assert [chunk.last for chunk in chunks] == [False, False, True]


def test_chunk_without_credit_is_resent_then_stream_fails() -> None:
    rows = Source(some_rows(20))
    source = SnapshotSender(offer=offer(), rows=rows, now_ms=0)
    assert source.tick(999) == []
    assert source.tick(1_000) == [source.offer]
    first = source.receive(credit(0, 2))
    assert source.tick(1_999) == []
    assert source.tick(2_000) == first
    assert source.tick(2_001) == []
    assert source.receive(credit(1, 2)) == []
    assert source.tick(3_001) == [first[1]]
    assert source.tick(2_001 + sender.GIVE_UP_MS) == []
    assert (source.state, rows.closed) == (SenderState.FAILED, True)
    assert source.receive(credit(2, 4)) == []


def test_refusal_ends_only_its_own_stream() -> None:
    rows = Source(some_rows(1))
    source = SnapshotSender(offer=offer(), rows=rows, now_ms=0)
    source.receive(SnapshotInstalled(ReplicaId(11), ReplicaId(10), 2, False, 100))
    assert source.state is SenderState.STREAMING
    source.receive(SnapshotInstalled(ReplicaId(11), ReplicaId(10), 1, False, 100))
    assert (source.state, source.installed, rows.closed) == (SenderState.DONE, False, True)


def test_closed_sender_closes_its_rows() -> None:
    rows = Source(some_rows(1))
    source = SnapshotSender(offer=offer(), rows=rows, now_ms=0)
    source.close()
    assert (source.state, rows.closed, source.tick(5_000)) == (SenderState.FAILED, True, [])


def test_credit_for_unsent_chunks_is_ignored() -> None:
    source = SnapshotSender(offer=offer(), rows=Source(some_rows(20)), now_ms=0)
    source.receive(credit(0, 1))
    assert source.receive(credit(2, 10)) == []
    assert source.chunks_credited == 0


@pytest.mark.parametrize(
    "change",
    [
        {"rows": ((b"r", b"key000000", b"another value"),)},
        {"rows": ((b"s", b"key000000", b"0"),)},
        {"rows": ((b"r", b"key0000000", b""),)},
        {"rows": ()},
        {"checksum": 1},
    ],
    ids=["value", "kind", "boundary", "cut", "checksum"],
)
def test_corrupt_chunk_ends_stream(change: dict[str, object]) -> None:
    source = SnapshotSender(offer=offer(), rows=Source([(b"r", b"key000000", b"0")]), now_ms=0)
    [chunk] = source.receive(credit(0, 8))
    target = SnapshotReceiver(offer=offer(), space=SPACE, now_ms=0)
    assert target.receive(msgspec.structs.replace(chunk, **change), EMPTY) is None
    assert target.is_corrupt
    assert target.receive(chunk, EMPTY) is None
    assert target.refusal() == SnapshotInstalled(ReplicaId(11), ReplicaId(10), 1, False, 100)


def test_chunk_with_unknown_row_kind_is_not_written() -> None:
    source = SnapshotSender(offer=offer(), rows=Source([(b"d", b"key", b"0")]), now_ms=0)
    [chunk] = source.receive(credit(0, 8))
    target = SnapshotReceiver(offer=offer(), space=SPACE, now_ms=0)
    assert target.receive(chunk, EMPTY) is None
    assert target.is_corrupt


def test_undecided_merge_rows_fill_their_own_space() -> None:
    client = b"c" * 16
    merging = MergeState(copying=MergeProgress(MERGE, space=9, reached=(b"s", client)))
    table = Table({row_key(7, b"a"): b"1", session_key(7, client): b"2"})
    table.rows |= {row_key(9, b"n"): b"3", session_key(9, client): b"4", row_key(10, b"n"): b"other space"}
    rows = PinnedRows(table, sessions=7, ranges=[numbered_range(b"r", 7)], brought=9)
    source = SnapshotSender(offer=offer(), rows=rows, now_ms=0)
    target = SnapshotReceiver(offer=offer(), space=SPACE, now_ms=0, merging=merging, brought=SPACE + 1)
    [chunk] = source.receive(credit(0, 8))
    assert [kind for kind, _, _ in chunk.rows] == [b"r", b"s", b"R", b"S"]
    assert target.receive(chunk, EMPTY) == {
        row_key(SPACE, b"a"): b"1",
        session_key(SPACE, client): b"2",
        row_key(SPACE + 1, b"n"): b"3",
        session_key(SPACE + 1, client): b"4",
    }
    assert target.merging == MergeState(copying=MergeProgress(MERGE, space=SPACE + 1, reached=(b"s", client)))
    without_merge = SnapshotReceiver(offer=offer(), space=SPACE, now_ms=0)
    assert without_merge.receive(chunk, EMPTY) is None
    assert without_merge.is_corrupt, "the offer has no merge state"


def test_chunk_of_another_stream_fails_its_checksum() -> None:
    source = SnapshotSender(offer=offer(), rows=Source(some_rows(12)), now_ms=0)
    other = SnapshotSender(offer=offer(), rows=Source([(b"r", b"x", b"y" * 300_000), *some_rows(12)]), now_ms=0)
    target = SnapshotReceiver(offer=offer(), space=SPACE, now_ms=0)
    assert target.receive(source.receive(credit(0, 8))[0], EMPTY) is not None
    assert target.receive(other.receive(credit(0, 8))[1], EMPTY) is None
    assert target.is_corrupt


def test_receiver_repeats_credit_then_expires() -> None:
    target = SnapshotReceiver(offer=offer(), space=SPACE, now_ms=0)
    assert target.credit() == credit(0, limits.SNAPSHOT_CREDIT_CHUNKS)
    assert target.tick(999) is None
    assert target.tick(1_000) == credit(0, limits.SNAPSHOT_CREDIT_CHUNKS)
    assert target.tick(1_999) is None
    assert not target.expired(sender.GIVE_UP_MS - 1)
    assert target.expired(sender.GIVE_UP_MS)


@pytest.mark.parametrize(
    ("newer", "replaces"),
    [
        (offer(stream=1, index=200), False),
        (offer(stream=2), True),
        (offer(stream=2, index=101), True),
        (offer(stream=2, index=99), False),
        (offer(stream=2, term=4, index=50), True),
        (offer(stream=2, term=2, index=500), False),
    ],
    ids=["same stream", "same index", "newer index", "older index", "newer leader", "older leader"],
)
def test_offer_replaces_older_streams_only(newer: SnapshotOffer, replaces: bool) -> None:
    assert SnapshotReceiver(offer=offer(), space=SPACE, now_ms=0).replaced_by(newer) is replaces


class Table:
    """Rows in a dict. A scan shows the rows as of its creation."""

    def __init__(self, rows: dict[bytes, bytes]) -> None:
        self.rows = rows

    def get(self, key: bytes) -> bytes | None:
        return self.rows.get(key)

    def scan(self, start: bytes, end: bytes, *, reverse: bool = False) -> Generator[tuple[bytes, bytes]]:
        found = sorted((key, value) for key, value in self.rows.items() if start <= key < end)
        return (row for row in (reversed(found) if reverse else found))


@pytest.mark.rule(20)
def test_pinned_rows_ignore_later_writes_and_other_spaces() -> None:
    client = b"c" * 16
    table = Table(
        {
            row_key(7, b"a"): b"below",
            row_key(7, b"b"): b"1",
            row_key(7, b"c"): b"2",
            row_key(7, b"d"): b"above",
            row_key(8, b"b"): b"other space",
            session_key(7, client): b"3",
            session_key(8, client): b"other",
        }
    )
    rows = PinnedRows(table, sessions=7, ranges=[(row_key(7, b"b"), row_key(7, b"d"))])
    table.rows[row_key(7, b"bb")] = b"later"
    assert list(rows) == [(b"r", b"b", b"1"), (b"r", b"c", b"2"), (b"s", client, b"3")]
    assert numbered_range(b"r", 7)[0] == row_key(7, b"")


def test_rate_limit_delays_chunks_without_loss() -> None:
    rows = [(b"r", b"key%06d" % number, b"x" * 1_000) for number in range(2_000)]
    pace = RateLimiter()
    pace.tick(0, bytes_per_s=1_000_000)
    source = SnapshotSender(offer=offer(), rows=Source(rows), now_ms=0, pace=pace)
    target = SnapshotReceiver(offer=offer(), space=7, now_ms=0)
    now_ms, sent = 0, 0
    chunks = source.receive(target.credit())
    while not target.complete:
        for chunk in chunks:
            sent += len(chunk.rows)
            assert target.receive(chunk, EMPTY) is not None
        if target.complete:
            break
        now_ms += 20
        pace.tick(now_ms, bytes_per_s=1_000_000)
        chunks = source.receive(target.credit()) or [
            message for message in source.tick(now_ms) if isinstance(message, SnapshotChunk)
        ]
        assert now_ms < 10_000
    assert sent == 2_000
    assert 1_500 <= now_ms <= 2_200, "2 MB at 1 MB a second; the last chunk overdraws the bucket"


def test_rate_limited_stream_does_not_time_out() -> None:
    pace = RateLimiter()
    pace.tick(0, bytes_per_s=1_000)
    rows = [(b"r", b"key%06d" % number, b"x" * 100_000) for number in range(8)]
    source = SnapshotSender(offer=offer(), rows=Source(rows), now_ms=0, pace=pace)
    pace.tick(1, bytes_per_s=1_000)
    [first] = source.receive(credit(0, 8))
    assert source.receive(credit(1, 9)) == []
    for now_ms in range(1_000, 100_000, 1_000):
        pace.tick(now_ms, bytes_per_s=1_000)
        source.tick(now_ms)
    assert source.state is SenderState.STREAMING
    pace.tick(400_000, bytes_per_s=1_000)
    assert [chunk.number for chunk in source.tick(400_000)] == [1]
    assert first.number == 0
