"""Partial snapshots after a broken stream: when they are kept, resumed and deleted."""

import msgspec
import pytest

from tests.core.node.three_nodes import CLUSTER, SHARD, Machine, Trio
from zkv import limits
from zkv.core.node.turn_contract import NodeConditions, Turn
from zkv.core.protocol import messages as m
from zkv.core.protocol.frames import PeerFrame, ReplicaRemoved
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shard.blocks import check_block
from zkv.core.shard.commands import Delete, Put, WriteGroup
from zkv.core.shard.key_layout import numbered_range, prefixed_key
from zkv.core.snapshot.messages import ResumeCredit, SnapshotBlock, SnapshotChunk, SnapshotDigest, SnapshotOffer
from zkv.ids import NodeId, ReplicaId
from zkv.wire import codec

ROWS = 400


class Broken(Trio):
    """Three nodes. One needs a snapshot, and has a part of it on disk."""

    def __init__(self, *, enough: int = ROWS // 2) -> None:
        super().__init__()
        self.said: list[tuple[str, object]] = []  # snapshot messages, by sender
        self.watch = self._note
        self.sender = self.leader()
        self.receiver, self.third = self.others(self.sender)
        self._first = 1
        for other in self.others(self.receiver):
            self.cut(self.receiver, other)
        self.write({b"key%05d" % number: b"value" * 5 for number in range(ROWS)})
        self.heal()
        self.run(lambda: self.rows_here() >= enough, step_ms=1)
        self.member.rows.flush()

    @property
    def member(self) -> Machine:
        return self.machines[self.receiver]

    @property
    def replica(self) -> ReplicaId:
        return next(one.replica for one in self.info.membership.voters if one.node == self.receiver)

    def write(self, values: dict[bytes, bytes], *gone: bytes) -> None:
        """Write through the leader, which compacts its log at once."""
        operations = (*(Put(key, value) for key, value in values.items()), *map(Delete, gone))
        name = self.leader()
        self.answer(name, WriteGroup(self._first, SHARD, 1, 5_000, b"c" * 16, self._first, 1, -1, False, operations))
        self._first += len(operations)
        self.pass_ms(100)
        for other in self.others(self.receiver):
            hosted = self.machines[other].node.host.hosted[SHARD]
            hosted.replica.compact(hosted.replica.applied)

    def rows_here(self) -> int:
        """The rows that the member has received so far."""
        space = self.member.node.host.lifecycle.partial_snapshots.space_of(self.replica)
        return 0 if space is None else len(list(self.member.rows.scan(*numbered_range(b"r", space))))

    def record(self) -> bytes | None:
        return self.member.rows.get(prefixed_key(b"i", self.replica))

    def install(self) -> None:
        """Run until a stream is complete. Check that the member has the rows of the leader."""
        leading = self.machines[self.leader()].node.host.hosted[SHARD].machine
        assert leading is not None
        self.run(lambda: self._applied() == leading.applied.index)
        assert self.rows_of(self.receiver) == self.rows_of(self.leader())
        assert self.record() is None
        assert self.spaces() == {self._space()}, "no other space is left"

    def rows_of(self, name: str) -> list[tuple[bytes, bytes]]:
        machine = self.machines[name].node.host.hosted[SHARD].machine
        assert machine is not None
        [(start, end)] = machine.row_ranges()
        return [(key[9:], value) for key, value in self.machines[name].rows.scan(start, end)]

    def spaces(self) -> set[int]:
        """The spaces with rows on the member."""
        return {int.from_bytes(key[1:9], "big") for key, _ in self.member.rows.scan(b"r", b"t")}

    def _space(self) -> int:
        machine = self.member.node.host.hosted[SHARD].machine
        assert machine is not None
        return machine.spaces.space

    def _applied(self) -> int:
        machine = self.member.node.host.hosted[SHARD].machine
        return machine.applied.index if machine is not None and not self.member.node.snapshot_streams.busy else 0

    def sent(self, kind: type) -> list:
        return [message for _, message in self.said if isinstance(message, kind)]

    def brought(self) -> int:
        """The rows received in streams that have begun since `said` was cleared."""
        streams = {offer.stream for offer in self.sent(SnapshotOffer)}
        parts = [check_block(one.block, b"", b"") for one in self.sent(SnapshotBlock) if one.stream in streams]
        parts += [chunk for chunk in self.sent(SnapshotChunk) if chunk.stream in streams]
        return sum(len(part.rows) for part in parts)

    def _note(self, name: str, turn: Turn) -> None:
        for sends in (turn.effects.messages, turn.effects.bulk):
            self.said += [(name, message) for messages in sends.values() for message in messages]


@pytest.fixture
def broken(monkeypatch: pytest.MonkeyPatch) -> Broken:
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", 800)
    return Broken()


def test_restarted_receiver_gets_only_missing_rows(broken: Broken) -> None:
    had = broken.rows_here()
    broken.crash(broken.receiver)
    assert broken.rows_here() == had
    broken.said.clear()
    broken.install()
    assert broken.sent(ResumeCredit)
    assert broken.brought() <= ROWS - had + 10


def test_new_leader_resumes_and_resends_changed_rows(broken: Broken) -> None:
    had = broken.rows_here()
    for other in broken.others(broken.receiver):
        broken.cut(broken.receiver, other)
    broken.write({b"key00003": b"changed", b"key00007 and": b"added"}, b"key00100", b"key00101")
    heir = next(one.replica for one in broken.info.membership.voters if one.node == broken.third)
    broken.machines[broken.sender].node.from_coordinator(m.TransferLeader(SHARD, heir))
    broken.run(lambda: broken.leads(broken.third))
    broken.said.clear()
    broken.heal()
    broken.install()
    assert {name for name, message in broken.said if isinstance(message, SnapshotDigest)} == {broken.third}
    assert broken.brought() <= ROWS - had + 40
    assert b"key00100" not in dict(broken.rows_of(broken.receiver))


def test_restarted_sender_resumes_snapshot(broken: Broken) -> None:
    had = broken.rows_here()
    broken.crash(broken.sender)
    broken.said.clear()
    broken.install()
    assert broken.sent(SnapshotDigest)
    assert broken.brought() <= ROWS - had + 40


def test_offer_after_chunk_counts_its_rows_as_received(broken: Broken) -> None:
    """The engine contains them only after the turn. If they were ignored, rows that were deleted since would stay."""
    member, [*_, last] = broken.member, broken.sent(SnapshotOffer)
    [incoming] = member.node.snapshot_streams._incoming.values()
    broken.run(lambda: bool(chunks_in(member)), step_ms=1)
    before = incoming.last_key
    offer = msgspec.structs.replace(last, stream=last.stream + 1)
    frame = PeerFrame(CLUSTER, NodeId(broken.sender), member.incarnation, (offer,), protocol=PROTOCOL_VERSION)
    member.inbox.append(codec.encode(frame))
    broken.said.clear()
    broken.turn()
    credit = broken.sent(ResumeCredit)[-1]
    assert before is not None
    assert credit.partial_end > before
    space = member.node.host.lifecycle.partial_snapshots.space_of(broken.replica)
    assert space is not None
    rows = list(member.rows.scan(*numbered_range(b"r", space)))
    assert credit.partial_end == rows[-1][0][9:]


def chunks_in(machine: Machine) -> list[SnapshotChunk | SnapshotBlock]:
    """The chunks in the inbox."""
    frames = [codec.decode_to_node(body) for body in machine.inbox]
    messages = [one for frame in frames if isinstance(frame, PeerFrame) for one in frame.messages]
    return [one for one in messages if isinstance(one, SnapshotChunk | SnapshotBlock)]


def test_partial_snapshot_is_deleted_with_its_replica(broken: Broken) -> None:
    space = broken.member.node.host.lifecycle.partial_snapshots.space_of(broken.replica)
    for other in broken.others(broken.receiver):
        broken.cut(broken.receiver, other)
    broken.member.node.from_coordinator(m.DropShard(1, SHARD, broken.replica))
    broken.pass_ms(200)
    assert broken.record() is None
    assert space not in broken.spaces()
    assert broken.spaces() == set()


def test_drop_during_install_waits_for_its_end(broken: Broken) -> None:
    """A deletion during the installation would delete the old rows, and leave the new ones until a restart."""
    hosted = broken.member.node.host.hosted[SHARD]
    broken.run(lambda: hosted.installing, step_ms=1)
    order = m.DropShard(broken.member.incarnation, SHARD, broken.replica)
    for other in broken.others(broken.receiver):
        broken.cut(broken.receiver, other)
    for _ in range(2):  # the coordinator repeats the command until it is executed
        broken.member.node.from_coordinator(order)
        broken.pass_ms(200)
    assert SHARD not in broken.member.node.host.hosted
    assert broken.spaces() == set()


def test_partial_snapshot_of_tombstoned_replica_is_deleted(broken: Broken) -> None:
    """A crash of an older version can leave a tombstone and a partial snapshot."""
    broken.member.rows.apply({prefixed_key(b"t", SHARD) + broken.replica.to_bytes(8, "big"): b""})
    broken.member.rows.flush()
    broken.crash(broken.receiver)
    broken.turn()
    assert broken.record() is None
    assert broken.member.node.host.lifecycle.partial_snapshots.space_of(broken.replica) is None
    assert len(broken.spaces()) <= 1, "the replica's own"


@pytest.mark.parametrize("by", ["its group", "the coordinator"])
def test_partial_snapshot_of_removed_member_is_deleted(broken: Broken, by: str) -> None:
    """A restart loads the partial snapshot of a learner without state, but not the learner."""
    strange = ReplicaId(99)
    host = broken.member.node.host
    host.lifecycle.partial_snapshots.begin(
        strange, SHARD, host.lifecycle.new_space(), host.now_ms, host.effects.changes
    )
    if by == "its group":
        word = ReplicaRemoved(SHARD, ReplicaId(11), strange, 9)
        frame = PeerFrame(CLUSTER, NodeId(broken.sender), broken.member.incarnation, (word,), protocol=PROTOCOL_VERSION)
        broken.member.node.from_peer(frame)
    else:
        broken.member.node.from_coordinator(m.DropShard(broken.member.incarnation, SHARD, strange))
    assert host.lifecycle.partial_snapshots.space_of(strange) is None


@pytest.mark.slow
def test_unused_partial_snapshot_is_deleted_after_ten_minutes(broken: Broken) -> None:
    for other in broken.others(broken.receiver):
        broken.cut(broken.receiver, other)
    broken.crash(broken.receiver)
    space = broken.member.node.host.lifecycle.partial_snapshots.space_of(broken.replica)
    broken.pass_ms(limits.PARTIAL_SNAPSHOT_TTL_MS - 2_000, step_ms=500)
    assert space in broken.spaces()
    broken.pass_ms(4_000, step_ms=500)
    assert broken.record() is None
    assert space not in broken.spaces()


def test_silent_stream_keeps_partial_snapshot_for_the_next(broken: Broken) -> None:
    had = broken.rows_here()
    for other in broken.others(broken.receiver):
        broken.cut(broken.receiver, other)
    broken.run(lambda: not broken.member.node.snapshot_streams.busy, ms_max=60_000, step_ms=100)
    assert broken.rows_here() >= had
    broken.heal()
    broken.said.clear()
    broken.install()
    assert broken.brought() <= ROWS - had + 10


def test_receiver_with_engine_backlog_gives_no_credit(broken: Broken) -> None:
    """So the memory is bounded by the credit that was given before."""
    transfers = broken.member.node.snapshot_streams
    broken.member.conditions = NodeConditions(engine_backlogged=True)
    broken.pass_ms(300)
    had = broken.rows_here()
    broken.pass_ms(300)
    assert broken.rows_here() == had < ROWS
    assert transfers.busy
    broken.member.conditions = NodeConditions()
    broken.install()


def test_paused_sender_sends_few_chunks(broken: Broken) -> None:
    resting = broken.machines[broken.sender]
    resting.conditions = NodeConditions(snapshots_paused=True)
    broken.pass_ms(300)
    had = broken.rows_here()
    broken.pass_ms(300)
    assert broken.rows_here() == had < ROWS
    assert resting.node.snapshot_streams.busy
    resting.conditions = NodeConditions()
    broken.install()


def test_delayed_credit_is_resent_before_sender_timeout(broken: Broken) -> None:
    broken.member.conditions = NodeConditions(engine_backlogged=True)
    broken.run(lambda: broken.rows_here() == ROWS or not broken.member.node.snapshot_streams.busy)
    assert not broken.member.node.snapshot_streams.receiving()
    broken.member.conditions = NodeConditions()
    broken.install()
