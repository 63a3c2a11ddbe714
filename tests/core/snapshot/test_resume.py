"""A stream resumes a partial snapshot, whatever has changed in the rows since."""

import random
from collections.abc import Iterable, Iterator

import msgspec
import pytest

from zkv import limits
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import numbered_range, row_key, session_key
from zkv.core.snapshot import resume
from zkv.core.snapshot.messages import (
    ResumeCredit,
    SnapshotChunk,
    SnapshotCredit,
    SnapshotDigest,
    SnapshotInstalled,
    SnapshotOffer,
)
from zkv.core.snapshot.receiver import SnapshotReceiver
from zkv.core.snapshot.row_stream import SnapshotRow, size_of
from zkv.core.snapshot.sender import SenderState, SnapshotSender
from zkv.ids import NodeId, ReplicaId, ShardId, TableId
from zkv.storage.memory import MemoryEngine

SPACE = 77
INFO = ShardDescriptor(
    ShardId(5), TableId(1), b"", b"", 1, Membership(1, (Member(ReplicaId(10), NodeId("a"), 1),)), ReplicaId(10), 3
)
OFFER = SnapshotOffer(ShardId(5), ReplicaId(10), ReplicaId(11), 3, 1, 100, 3, INFO, 9, b"\0" * 6, 0)
SESSION = (b"s", b"c" * 16, b"session")
CHUNK = 4_000  # bytes, in these tests


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", CHUNK)


def rows_of(values: dict[bytes, bytes]) -> list[SnapshotRow]:
    """The rows of a shard, then a session."""
    return [*((b"r", key, value) for key, value in sorted(values.items())), SESSION]


def table(count: int) -> dict[bytes, bytes]:
    return {b"key%06d" % number: b"value %d " % number * 5 for number in range(count)}


def engine_with(values: dict[bytes, bytes]) -> MemoryEngine:
    """The engine of a member with that partial snapshot, between rows of other spaces."""
    engine = MemoryEngine()
    engine.apply({row_key(SPACE, key): value for key, value in values.items()})
    engine.apply({row_key(SPACE - 1, b"x"): b"other", row_key(SPACE + 1, b"x"): b"other"})
    return engine


def partial_snapshot(engine: MemoryEngine) -> dict[bytes, bytes]:
    return {key[9:]: value for key, value in engine.scan(*numbered_range(b"r", SPACE))}


class Rows:
    """A row stream that records whether it was closed."""

    def __init__(self, rows: Iterable[SnapshotRow]) -> None:
        self.closed = False
        self._rows = iter(rows)

    def __iter__(self) -> Iterator[SnapshotRow]:
        return self

    def __next__(self) -> SnapshotRow:
        return next(self._rows)

    def close(self) -> None:
        self.closed = True


class Stream:
    """Both ends and the messages between them. `sent`: rows that the sender has put into chunks."""

    def __init__(self, values: dict[bytes, bytes], engine: MemoryEngine, *, seed: int = 1, loss: float = 0.0) -> None:
        self.engine = engine
        self.rng = random.Random(seed)
        self.loss = loss
        self.now_ms = 0
        self.source = SnapshotSender(offer=OFFER, rows=Rows(rows_of(values)), now_ms=0)
        self.target = SnapshotReceiver(
            offer=OFFER, space=SPACE, now_ms=0, reached=resume.last_stored_key(engine, SPACE)
        )
        self.sent: list[SnapshotRow] = []
        self.digests = 0
        self.pending_max = 0
        self._replies: list[SnapshotCredit | ResumeCredit | SnapshotInstalled] = [self.target.credit()]

    def turn(self) -> None:
        """Deliver the messages of each end to the other. Lost messages are repeated after a second."""
        self.now_ms += 50
        messages: list[object] = list(self.source.tick(self.now_ms))
        for reply in self._with_faults(self._replies):
            messages += self.source.receive(reply)
        self._replies = []
        self._count(messages)
        repeated = self.target.tick(self.now_ms)
        self._replies += [repeated] if repeated is not None else []
        for message in self._with_faults(messages):
            self._deliver(message)

    def run(self) -> None:
        while self.source.state is SenderState.STREAMING:
            assert self.now_ms < 600_000, "the stream does not end"
            assert not self.target.is_corrupt
            self.turn()

    def _count(self, messages: list[object]) -> None:
        self.digests += sum(isinstance(message, SnapshotDigest) for message in messages)
        self.sent += [row for message in messages if isinstance(message, SnapshotChunk) for row in message.rows]
        self.pending_max = max(self.pending_max, len(self.source._pending_chunks), len(self.target._compared))

    def _deliver(self, message: object) -> None:
        if self.target.complete:
            self._replies.append(self.target.installed())
        elif isinstance(message, SnapshotDigest):
            drops = self.target.compare(message, self.engine)
            if drops is not None:
                for start, end in drops:
                    self.engine.delete_range(start, end)
                self._replies.append(self.target.credit(message.number))
        elif isinstance(message, SnapshotChunk):
            changes = self.target.receive(message, self.engine)
            if changes is not None:
                self.engine.apply(changes)
                self._replies.append(self.target.credit())
                self._replies += [self.target.installed()] if self.target.complete else []

    def _with_faults(self, messages: list) -> list:
        delivered = [message for message in messages for _ in range(self.rng.choice([1, 1, 2]) if self.loss else 1)]
        delivered = [message for message in delivered if self.rng.random() >= self.loss]
        if self.loss:
            self.rng.shuffle(delivered)
        return delivered


def run_to_end(values: dict[bytes, bytes], engine: MemoryEngine, *, seed: int = 1, loss: float = 0.0) -> Stream:
    """Run a stream to its end and check that the member has exactly the sender's rows."""
    stream = Stream(values, engine, seed=seed, loss=loss)
    stream.run()
    assert partial_snapshot(engine) == values
    assert engine.get(session_key(SPACE, SESSION[1])) == SESSION[2]
    assert (engine.get(row_key(SPACE - 1, b"x")), engine.get(row_key(SPACE + 1, b"x"))) == (b"other", b"other")
    whole = size_of(tuple(rows_of(values)))
    assert stream.target.bytes_received == whole
    assert stream.source.bytes_kept == stream.target.bytes_kept
    return stream


def test_resumed_stream_skips_equal_rows() -> None:
    values = table(1_000)
    half = dict(list(values.items())[:500])
    stream = run_to_end(values, engine_with(half))
    assert [row[1] for row in stream.sent] == [*list(values)[500:], SESSION[1]]
    assert stream.source.bytes_kept == size_of(tuple(rows_of(half)[:-1]))


def test_complete_partial_snapshot_gets_only_sessions() -> None:
    values = table(300)
    assert run_to_end(values, engine_with(values)).sent == [SESSION]


def test_empty_shard_clears_partial_snapshot() -> None:
    assert run_to_end({}, engine_with(table(3_000))).sent == [SESSION]


def test_changed_row_resends_only_its_digest_range() -> None:
    before = table(1_000)
    after = before | {b"key000300": b"another"}
    stream = run_to_end(after, engine_with(before))
    assert (b"r", b"key000300", b"another") in stream.sent
    assert 1 < len(stream.sent) <= 1 + CHUNK // limits.SNAPSHOT_DIGESTS_PER_CHUNK // 16


def test_rows_deleted_since_are_removed() -> None:
    before = table(1_000)
    for deleted in (b"key000000", b"key000300", b"key000999"):
        after = {key: value for key, value in before.items() if key != deleted}
        assert len(run_to_end(after, engine_with(before)).sent) <= 1 + CHUNK // limits.SNAPSHOT_DIGESTS_PER_CHUNK // 16


def test_rows_added_since_are_sent() -> None:
    before = table(1_000)
    for new in (b"a", b"key000300 and", b"key000999", b"z"):
        stream = run_to_end(before | {new: b"new"}, engine_with(before))
        assert (b"r", new, b"new") in stream.sent
        assert len(stream.sent) <= 2 + CHUNK // limits.SNAPSHOT_DIGESTS_PER_CHUNK // 16


@pytest.mark.parametrize(
    "kept", [range(1_000, 9_000), range(1_000), range(8_000, 9_000)], ids=["all but the start", "the start", "the end"]
)
def test_large_deleted_range_is_dropped_unread(kept: range) -> None:
    """Otherwise one turn would read the whole old shard, and one batch would delete it."""
    before = table(9_000)
    keys = list(before)
    after = {keys[number]: before[keys[number]] for number in kept}
    stream = Stream(after, engine_with(before))
    engine = CountingEngine(stream.engine)
    stream.engine = engine
    stream.run()
    assert engine.read_max <= 4 * CHUNK // limits.SNAPSHOT_DIGESTS_PER_CHUNK // 60, "for one digest"
    assert partial_snapshot(stream.engine) == after
    assert stream.sent == [SESSION] or len(stream.sent) <= 2 + CHUNK // limits.SNAPSHOT_DIGESTS_PER_CHUNK // 16


class CountingEngine(MemoryEngine):
    """Records the most rows that one scan has read."""

    def __init__(self, engine: MemoryEngine) -> None:
        super().__init__()
        self.apply(dict(engine.scan(b"", b"\xff")))
        self.read_max = self._read = 0

    def scan(self, start: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        self._read = 0
        for row in super().scan(start, end, reverse=reverse):
            self._read += 1
            self.read_max = max(self.read_max, self._read)
            yield row


@pytest.mark.parametrize("seed", range(30))
def test_random_changes_and_losses_end_with_equal_rows(seed: int) -> None:
    """Streams break repeatedly, and the rows change between them."""
    rng = random.Random(seed)
    keys = [b"%d" % number for number in range(600)]
    values = {key: b"v" * rng.randrange(60) for key in rng.sample(keys, 300)}
    engine = engine_with({})
    for _ in range(4):
        stream = Stream(values, engine, seed=rng.random(), loss=rng.choice([0.0, 0.2]))
        for _ in range(rng.randrange(60)):
            if stream.source.state is SenderState.STREAMING:
                stream.turn()
                assert not stream.target.is_corrupt
        engine.delete_range(*numbered_range(b"s", SPACE))
        for key in rng.sample(keys, rng.choice([0, 3, 60])):
            values[key] = b"w" * rng.randrange(60)
        for key in rng.sample(keys, rng.choice([0, 3, 60])):
            values.pop(key, None)
    run_to_end(values, engine, seed=seed, loss=0.2)


def test_pending_chunks_are_bounded_at_both_ends() -> None:
    values = table(5_000)
    changed = {key: b"changed" + value for key, value in values.items()}
    stream = run_to_end(changed, engine_with(values))
    assert len(stream.sent) == len(values) + 1
    assert stream.digests > 5 * limits.RESUME_CREDIT_CHUNKS
    assert stream.pending_max <= limits.SNAPSHOT_CREDIT_CHUNKS


def test_digests_are_limited_by_credit() -> None:
    values = table(5_000)
    source = SnapshotSender(offer=OFFER, rows=Rows(rows_of(values)), now_ms=0)
    target = SnapshotReceiver(offer=OFFER, space=SPACE, now_ms=0, reached=list(values)[-1])
    credit = target.credit()
    assert isinstance(credit, ResumeCredit)
    digests = source.receive(credit)
    assert [message.number for message in digests] == list(range(limits.RESUME_CREDIT_CHUNKS))
    assert source.receive(credit) == []
    assert all(isinstance(message, SnapshotDigest) for message in digests)
    assert all(len(message.digests) <= 2 * limits.SNAPSHOT_DIGESTS_PER_CHUNK for message in digests)


def test_lost_requested_rows_are_resent_after_a_second() -> None:
    values = table(30)
    source = SnapshotSender(offer=OFFER, rows=Rows(rows_of(values)), now_ms=0)
    target = SnapshotReceiver(offer=OFFER, space=SPACE, now_ms=0, reached=b"z")
    [digest] = source.receive(target.credit())
    assert isinstance(digest, SnapshotDigest)
    engine = engine_with({})
    assert target.compare(digest, engine) == []
    request = target.credit(0)
    assert isinstance(request, ResumeCredit)
    assert request.requested == tuple(range(len(digest.digests)))
    [rows] = source.receive(request)
    assert isinstance(rows, SnapshotChunk)
    assert len(rows.rows) == 30
    assert source.tick(999) == []
    assert source.tick(1_000) == [rows]
    assert target.tick(1_000) == request
    assert target.compare(digest, engine) == [], "repeated digest"
    assert target.credit(0) == request
    changes = target.receive(rows, engine)
    assert changes == {row_key(SPACE, key): value for key, value in values.items()}
    assert target.receive(rows, engine) is None
    assert target.credit() == SnapshotCredit(ReplicaId(11), ReplicaId(10), 1, 1, 1 + limits.SNAPSHOT_CREDIT_CHUNKS)


def start_resume(
    values: dict[bytes, bytes], engine: MemoryEngine
) -> tuple[SnapshotSender, SnapshotReceiver, SnapshotDigest]:
    source = SnapshotSender(offer=OFFER, rows=Rows(rows_of(values)), now_ms=0)
    target = SnapshotReceiver(offer=OFFER, space=SPACE, now_ms=0, reached=resume.last_stored_key(engine, SPACE))
    digest = source.receive(target.credit())[0]
    assert isinstance(digest, SnapshotDigest)
    return source, target, digest


@pytest.mark.parametrize(
    "change",
    [
        {"digests": ()},
        {"digests": ((b"b", 1, b""), (b"a", 1, b""))},
        {"digests": ((b"a", 1, b""), (b"a", 1, b""))},
        {"start": b"zzz"},
    ],
    ids=["empty", "descending", "equal keys", "start after end"],
)
def test_invalid_digest_ends_stream(change: dict[str, object]) -> None:
    engine = engine_with(table(100))
    _, target, digest = start_resume(table(100), engine)
    assert target.compare(msgspec.structs.replace(digest, **change), engine) is None
    assert target.is_corrupt


@pytest.mark.parametrize("change", [{"checksum": 1}, {"start": b"k"}], ids=["checksum", "start"])
def test_digest_that_skips_a_range_ends_stream(change: dict[str, object]) -> None:
    engine = engine_with(table(100))
    _, target, digest = start_resume(table(100), engine)
    assert target.compare(msgspec.structs.replace(digest, **change), engine) is None
    assert target.is_corrupt


def test_unexpected_digest_ends_stream() -> None:
    engine = engine_with(table(100))
    _, _, digest = start_resume(table(100), engine)
    target = SnapshotReceiver(offer=OFFER, space=SPACE, now_ms=0)
    assert target.compare(digest, engine) is None
    assert target.is_corrupt


def test_chunk_before_digests_ends_stream() -> None:
    """Otherwise rows that were deleted since would stay."""
    engine = engine_with(table(10))
    target = SnapshotReceiver(offer=OFFER, space=SPACE, now_ms=0, reached=b"key000009")
    source = SnapshotSender(offer=OFFER, rows=Rows(rows_of({})), now_ms=0)
    [chunk] = source.receive(SnapshotCredit(ReplicaId(11), ReplicaId(10), 1, 0, 8))
    assert isinstance(chunk, SnapshotChunk)
    assert target.receive(chunk, engine) is None
    assert target.is_corrupt


@pytest.mark.parametrize(
    "rows",
    [
        (),
        ((b"r", b"key000000", b"wrong"),),
        ((b"r", b"zzz", b"outside"),),
        ((b"s", b"key000000", b"value 0 " * 5),),
    ],
    ids=["none", "another value", "outside the range", "another kind"],
)
def test_rows_that_differ_from_digest_end_stream(rows: tuple[SnapshotRow, ...]) -> None:
    engine = engine_with({b"key000000": b"old"})
    source, target, digest = start_resume(table(1), engine)
    assert target.compare(digest, engine) == []
    [chunk] = source.receive(target.credit(0))
    assert isinstance(chunk, SnapshotChunk)
    wrong = msgspec.structs.replace(chunk, rows=rows, checksum=resume.chained(0, rows))
    assert target.receive(wrong, engine) is None
    assert target.is_corrupt


def test_request_for_unknown_positions_is_ignored() -> None:
    engine = engine_with(table(100))
    source, target, _ = start_resume(dict.fromkeys(table(100), b"new"), engine)
    request = ResumeCredit(ReplicaId(11), ReplicaId(10), 1, 0, 8, b"", 0, (-1, 1_000))
    [chunk] = source.receive(request)
    assert isinstance(chunk, SnapshotChunk)
    assert chunk.rows == ()
    assert source.receive(msgspec.structs.replace(request, number=99)) == []
    assert not target.is_corrupt


def test_digest_covers_field_boundaries() -> None:
    one, other = [(b"a", b"bc")], [(b"ab", b"c")]
    assert resume.digest_of(one) != resume.digest_of(other)
    assert resume.digest_of([*one, *other]) != resume.digest_of([*other, *one])
