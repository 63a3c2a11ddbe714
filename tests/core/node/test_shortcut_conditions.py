"""A node takes a shortcut turn only in the usual case (rule 60). Each other case differs from it in one way."""

from collections.abc import Callable

import pytest
from msgspec import structs

from tests.core.node.app_users import OWN
from tests.core.node.followed_nodes import turn_of_refresh
from tests.core.node.requests import results
from tests.core.node.shard_clocks import batch
from tests.core.node.single_turns import READ, TrioIo, at_rest, put, settled
from tests.core.node.three_nodes import CLIENT, CLUSTER, RIGHT, SHARD, Trio
from zkv import limits
from zkv.core.node.large_rows import LARGE_ROW_BYTES
from zkv.core.protocol.frames import Forward, PeerFrame, PeerMessage, RequestFrame, TimedRequestFrame
from zkv.core.protocol.messages import DropShard, Hello
from zkv.core.protocol.transaction_status import TransactionStatus
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import AppendReply, AppendRequest, LogItem
from zkv.core.shard.atomic_batch import AtomicOperation, DeleteOnward, PutLarge, PutPiece, PutWithTtl
from zkv.core.shard.changefeed.messages import ReadChanges
from zkv.core.shard.commands import GetWithTtl, Increment, Put, ReadGroup, Values, WriteGroup
from zkv.core.shard.large_values.messages import LargeValue
from zkv.core.shard.read_views.messages import PauseWrites, ResumeWrites
from zkv.ids import NodeId, ReplicaId, ShardId
from zkv.wire import codec

pytestmark = pytest.mark.rule(60)

PUT = put(1, b"1")
HELLO = Hello(1, PROTOCOL_VERSION, CLUSTER)


def put_to(shard: ShardId, number: int = 1) -> WriteGroup:
    """A write after the split."""
    operation = Put(b"a" if shard == SHARD else b"z", b"1")
    return structs.replace(put(number, b""), shard=shard, range_version=2, operations=(operation,))


def two_shards() -> tuple[TrioIo, TrioIo]:
    """The leader of both shards, and its first follower."""
    trio = Trio(gather_ms=10)
    trio.split(b"m")
    return at_rest(trio)[1:3]


def leader_after(*operations: AtomicOperation) -> TrioIo:
    """The leader of a shard with these writes."""
    trio = Trio(gather_ms=10)
    for number, operation in enumerate(operations, 1):
        assert [type(result) for result in results(*trio.answer(trio.leader(), batch(number, operation)))] == [int]
    return at_rest(trio)[1]


def frame_of(peer: TrioIo, *messages: PeerMessage) -> PeerFrame:
    return PeerFrame(CLUSTER, NodeId(peer.machine.name), 1, messages, protocol=PROTOCOL_VERSION)


def take_append(follower: TrioIo) -> AppendRequest:
    """Remove the append that waits for the follower."""
    frame = codec.decode_to_node(follower.machine.inbox.pop())
    assert isinstance(frame, PeerFrame)
    (request,) = frame.messages
    assert isinstance(request, AppendRequest)
    return request


def read_of_backlogged_client() -> str:
    _, leader, _, _ = settled()
    leader.machine.backlogged_clients.add(CLIENT)
    return leader.turn(READ)


def read_after_a_time(time: int) -> str:
    _, leader, _, _ = settled()
    leader.deliver(TimedRequestFrame(CLUSTER, 1, (READ,), time=time))
    return leader.turn()


def read_of_watched_shard() -> str:
    trio = Trio(gather_ms=10)
    trio.answer(trio.leader(), ReadChanges(7, SHARD, 1, 60_000, b"", b"", b"", b"", 60_000))
    return at_rest(trio)[1].turn(READ)


def read_after_a_large_row() -> str:
    leader = leader_after(Put(b"large", bytes(LARGE_ROW_BYTES)))
    leader.turn(structs.replace(READ, keys=(b"large",)))
    return leader.turn(READ)


def read_with_an_old_record() -> str:
    leader = leader_after(Put(b"a", b"1"))
    machine = leader.node.host.hosted[SHARD].machine
    assert machine is not None
    machine.expirations.old.put(machine.partition(b"a"), 9_000)
    return leader.turn(READ)


def read_from_a_slow_disk() -> str:
    _, leader, _, _ = settled()
    leader.node.host.loads.inline_keys = 0
    return leader.turn(READ)


def read_of_a_large_value() -> str:
    return leader_after(PutPiece(b"a", 7, 0, b"ab"), PutLarge(b"a", LargeValue(7, 2, 2, b"ab"))).turn(READ)


READS: dict[str, Callable[[], str]] = {
    "two groups": lambda: settled()[1].turn(READ, READ),
    "two keys": lambda: settled()[1].turn(structs.replace(READ, keys=(b"a", b"b"))),
    "with its TTL": lambda: settled()[1].turn(GetWithTtl(*structs.astuple(READ))),
    "unknown shard": lambda: settled()[1].turn(structs.replace(READ, shard=RIGHT)),
    "old range": lambda: two_shards()[0].turn(READ),
    "key of another shard": lambda: two_shards()[0].turn(structs.replace(READ, range_version=2, keys=(b"z",))),
    "at a follower": lambda: settled()[2].turn(READ),
    "no lease": lambda: settled(lease_reads=False)[1].turn(READ),
    "backlogged client": read_of_backlogged_client,
    "time that the node has not reached": lambda: read_after_a_time(1 << 62),
    "guarded shard": read_of_watched_shard,
    "row with a TTL": lambda: leader_after(PutWithTtl(b"a", b"1", 9_000)).turn(READ),
    "TTL in an old record": read_with_an_old_record,
    "long row": lambda: leader_after(Put(b"a", bytes(limits.SMALL_REPLY_BYTES))).turn(READ),
    "after a large row": read_after_a_large_row,
    "large value": read_of_a_large_value,
    "slow disk": read_from_a_slow_disk,
    "refresh at a follower": lambda: turn_of_refresh(at_leader=False),
    "refresh without a lease": lambda: turn_of_refresh(lease_reads=False),
    "refresh with a change": lambda: turn_of_refresh(Put(OWN + b"/d1", b"")),
}


@pytest.mark.parametrize("case", READS)
def test_read_takes_no_shortcut(case: str) -> None:
    assert READS[case]() != "shortcut"


def test_read_that_accepts_a_header_takes_a_shortcut() -> None:
    assert settled()[1].turn(ReadGroup(*structs.astuple(READ))) == "shortcut"


def test_read_after_a_time_that_the_node_has_reached_takes_a_shortcut() -> None:
    assert read_after_a_time(0) == "shortcut"


def test_read_of_a_plain_row_takes_a_shortcut_beside_rows_with_a_ttl() -> None:
    leader = leader_after(Put(b"a", b"1"), PutWithTtl(b"b", b"1", 9_000))
    assert leader.turn(READ) == "shortcut"
    shortcut = leader.replies
    assert (leader.turn(READ, READ), leader.replies) == ("full", shortcut * 2)


def after_change(leader: TrioIo, peer: TrioIo) -> None:
    leader.node.host.has_changes = True


BEFORE_PUT: dict[str, Callable[[TrioIo, TrioIo], object]] = {
    "greeting": lambda leader, peer: leader.deliver(HELLO),
    "forwarded read": lambda leader, peer: leader.deliver(frame_of(peer, Forward(CLIENT, 1, (READ,)))),
    "message for the timers": lambda leader, peer: leader.deliver(frame_of(peer, TransactionStatus())),
    "request for another node": lambda leader, peer: leader.deliver(
        RequestFrame(CLUSTER, 1, (ResumeWrites(8, SHARD, 1, 1_000, 1, NodeId(peer.machine.name), ()),))
    ),
    "early reply": lambda leader, peer: leader.deliver(RequestFrame(CLUSTER, 1, (put(2, b"2", copies=1),))),
    "unwritten log item": lambda leader, peer: leader.node.host.pipeline.add(LogItem(ReplicaId(99), deleted=True)),
    "changed replica": after_change,
}


@pytest.mark.parametrize("case", BEFORE_PUT)
def test_write_takes_no_shortcut_beside(case: str) -> None:
    _, leader, follower, _ = settled()
    BEFORE_PUT[case](leader, follower)
    assert leader.turn(PUT) != "shortcut"
    assert AppendRequest in map(type, leader.sent)


@pytest.mark.parametrize(("bytes_min", "is_shortcut"), [(limits.RANGE_DELETION_BYTES_MIN, True), (0, False)])
def test_deletion_of_a_range_takes_no_shortcut(
    monkeypatch: pytest.MonkeyPatch, bytes_min: int, is_shortcut: bool
) -> None:
    monkeypatch.setattr(limits, "RANGE_DELETION_BYTES_MIN", bytes_min)
    leader = leader_after(Put(b"a1", b"1"), Put(b"a2", b"1"))
    assert (leader.turn(batch(3, DeleteOnward(b"a1", -1, 1))) == "shortcut") == is_shortcut


def test_writes_to_two_shards_take_no_shortcut() -> None:
    leader, _ = two_shards()
    assert leader.turn(put_to(SHARD), put_to(RIGHT)) == "full"


def test_write_and_append_take_no_shortcut_during_a_flush() -> None:
    leader, follower = two_shards()
    leader.machine.slow_disk = follower.machine.slow_disk = True
    assert [leader.turn(put_to(SHARD)), follower.turn()] == ["shortcut"] * 2
    assert [leader.turn(put_to(RIGHT)), follower.turn()] == ["full"] * 2


def test_node_with_paused_writes_takes_no_shortcut() -> None:
    _, leader, _, _ = settled()
    leader.trio.ask(leader.machine.name, PauseWrites(8, SHARD, 1, 1_000, 1), PUT)
    leader.node.turn()
    assert (leader.node.mode.allows_shortcut, leader.node.service.is_settled) == (False, False)


def installing(leader: TrioIo, follower: TrioIo) -> None:
    follower.node.host.hosted[SHARD].installing = True


def before_checkpoint(leader: TrioIo, follower: TrioIo) -> None:
    follower.holds_back = True


def with_second_message(leader: TrioIo, follower: TrioIo) -> None:
    request = take_append(follower)
    follower.deliver(frame_of(leader, request, request))


def from_other_cluster(leader: TrioIo, follower: TrioIo) -> None:
    follower.deliver(structs.replace(frame_of(leader, take_append(follower)), cluster=CLUSTER + 1))


def for_other_replica(leader: TrioIo, follower: TrioIo) -> None:
    follower.deliver(frame_of(leader, structs.replace(take_append(follower), target=ReplicaId(99))))


def after_recovery(_leader: TrioIo, follower: TrioIo) -> None:
    follower.node.notices.is_active = True


@pytest.mark.parametrize(
    "change",
    [installing, before_checkpoint, with_second_message, from_other_cluster, for_other_replica, after_recovery],
)
def test_append_takes_no_shortcut(change: Callable[[TrioIo, TrioIo], None]) -> None:
    _, leader, follower, _ = settled()
    leader.turn(PUT)
    change(leader, follower)
    assert follower.turn() == "full"


def test_append_that_takes_no_shortcut_is_acknowledged() -> None:
    _, leader, follower, _ = settled()
    leader.holds_back = follower.holds_back = True
    assert leader.turn(PUT) == "full"
    assert (follower.turn(), [type(message) for message in follower.sent]) == ("full", [AppendReply])
    assert leader.turn() == "full"


@pytest.mark.parametrize(("inline_keys", "kind"), [(1, "shortcut"), (0, "full")])
def test_commit_takes_no_shortcut_if_its_rows_need_the_loader(inline_keys: int, kind: str) -> None:
    _, leader, follower, _ = settled()
    increment = structs.replace(PUT, operations=(Increment(b"n", 1),))
    assert [leader.turn(increment), follower.turn()] == ["shortcut"] * 2
    leader.node.host.loads.inline_keys = inline_keys
    assert leader.turn() == kind


def test_other_messages_take_no_shortcut() -> None:
    _, leader, follower, _ = settled()
    for message in (HELLO, frame_of(follower, Forward(CLIENT, 1, (READ,)))):
        leader.deliver(message)
        assert leader.turn() == "full"


def test_all_frames_of_a_turn_are_handled() -> None:
    _, leader, _, _ = settled()
    leader.deliver(RequestFrame(CLUSTER, 1, (READ,)))
    assert (leader.turn(READ), len(leader.replies)) == ("full", 2)
    leader.decodes_late = True
    assert (leader.turn(READ), len(leader.replies)) == ("full", 1)


@pytest.mark.parametrize(("step_ms", "kind"), [(-1, "timers"), (19, "shortcut"), (20, "timers")])
def test_turn_takes_a_shortcut_for_20_ms_after_the_timers(step_ms: int, kind: str) -> None:
    trio, leader, _, _ = settled()
    trio.now_ms += step_ms
    assert leader.turn(READ) == kind


def test_replica_that_was_activated_between_turns_gets_timers() -> None:
    _, leader, _, _ = settled()
    leader.node.host.activate(leader.node.host.hosted[SHARD])
    assert leader.turn(READ) == "timers"


def test_turn_takes_the_effects_of_background_work() -> None:
    _, leader, _, _ = settled()
    assert leader.turn() == "timers"
    leader.node.host.effects.changes[b"x"] = b"1"
    assert (leader.turn(READ), leader.machine.rows.get(b"x")) == ("full", b"1")


def test_end_of_a_flush_is_noted_beside_a_read() -> None:
    _, leader, _, _ = settled()
    leader.machine.slow_disk = True
    leader.turn(PUT)
    leader.machine.slow_disk = False
    assert (leader.turn(READ), [type(reply) for reply in leader.replies]) == ("full", [Values])
    assert leader.node.host.pipeline.is_idle


def test_deletion_is_noted_in_the_turn_that_ends_its_flush() -> None:
    _, _, follower, _ = settled()
    host = follower.node.host
    follower.node.from_coordinator(DropShard(1, SHARD, follower.replica.id))
    follower.turn()
    host.engine_flush_begins()
    host.engine_flushed()
    follower.machine.slow_disk = True
    follower.turn(READ)
    follower.machine.slow_disk = False
    assert (follower.turn(), host.lifecycle.deleting, host.lifecycle.destroyed) == ("full", {}, [])


def test_changes_of_a_dropped_append_are_stored_in_its_turn() -> None:
    _, leader, follower, _ = settled()
    leader.turn(PUT)
    request = structs.replace(take_append(follower), shard=RIGHT, target=ReplicaId(21))
    follower.deliver(frame_of(leader, request))  # creates an empty learner
    follower.node.from_coordinator(DropShard(1, RIGHT, ReplicaId(22)))
    follower.turn()
    follower.deliver(frame_of(leader, structs.replace(request, target=ReplicaId(22))))
    assert (follower.turn(), RIGHT in follower.node.host.hosted) == ("full", False)
    assert not follower.node.host.effects.changes
