"""Removed replicas and learners without a leader: when they are deleted, and when they stay (rule 22)."""

import msgspec
import pytest

from tests.core.node.three_nodes import RIGHT, SHARD, Trio
from zkv.core.multiraft.orphan_learners import SILENT_MS
from zkv.core.protocol import messages as m
from zkv.core.protocol.frames import PeerFrame, PeerMessage, ReplicaRemoved
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import AppendRequest, Member
from zkv.core.shard.commands import Put, WriteGroup
from zkv.core.shard.key_layout import row_key, session_key
from zkv.ids import ClientId, NodeId, ReplicaId, ShardId

STRANGE = ShardId(9)


@pytest.fixture
def trio() -> Trio:
    trio = Trio()
    trio.leader()
    return trio


def heartbeat(target: int) -> AppendRequest:
    """A heartbeat of the leader of another shard to its learner."""
    return AppendRequest(STRANGE, ReplicaId(40), ReplicaId(target), 3, 7, 3, 7, 1, -1)


def hear(trio: Trio, name: str, *messages: PeerMessage) -> None:
    frame = PeerFrame(77, NodeId("n2"), trio.machines[name].incarnation, messages, protocol=PROTOCOL_VERSION)
    trio.machines[name].node.from_peer(frame)
    trio.turn()


def learner(trio: Trio, name: str) -> int:
    """The id of the replica of the other shard on that node; 0: there is none."""
    hosted = trio.machines[name].node.host.hosted.get(STRANGE)
    return hosted.replica.id if hosted is not None else 0


def held(trio: Trio, name: str) -> bool:
    return SHARD in trio.machines[name].node.host.hosted


def test_restart_deletes_only_leftovers_of_a_crash(trio: Trio) -> None:
    machine = trio.machines["n2"]
    left = machine.node.host.lifecycle.new_space()
    trio.turn()
    machine.rows.apply({row_key(left, b"x"): b"1", session_key(left, ClientId(b"c" * 16)): b"1"})
    machine.rows.flush()
    trio.crash("n2")
    fresh = machine.node.host.lifecycle.new_space()
    written = {row_key(fresh, b"x"): b"2", session_key(fresh, ClientId(b"c" * 16)): b"2"}
    machine.node.host.effects.changes.update(written)
    trio.turn()
    assert fresh > left
    assert {key: machine.rows.get(key) for key in written} == written
    assert machine.rows.get(row_key(left, b"x")) is None
    assert machine.rows.get(session_key(left, ClientId(b"c" * 16))) is None


def test_orphan_learner_is_deleted_and_created_on_contact(trio: Trio) -> None:
    hear(trio, "n1", heartbeat(50))
    trio.pass_ms(SILENT_MS - 500)
    assert learner(trio, "n1") == 50
    trio.pass_ms(2_000)
    assert learner(trio, "n1") == 0
    hear(trio, "n1", heartbeat(50))
    assert learner(trio, "n1") == 50


def test_learner_with_leader_contact_stays(trio: Trio) -> None:
    for _ in range(2 * SILENT_MS // 300):
        hear(trio, "n1", heartbeat(50))
        trio.pass_ms(300)
    assert learner(trio, "n1") == 50


def test_empty_learner_is_replaced_only_by_later_one(trio: Trio) -> None:
    hear(trio, "n1", heartbeat(50))
    hear(trio, "n1", heartbeat(51))
    assert learner(trio, "n1") == 51
    hear(trio, "n1", heartbeat(50))
    assert learner(trio, "n1") == 51


def test_create_after_table_drop_is_ignored(trio: Trio) -> None:
    machine, mine = trio.machines["n1"], ReplicaId(40)
    info = msgspec.structs.replace(trio.info, shard=STRANGE)
    for crashes in (False, True):
        machine.node.from_coordinator(m.DropShard(machine.incarnation, STRANGE, mine))
        trio.turn()
        if crashes:
            machine.rows.flush()
            trio.crash("n1")
        machine.node.from_coordinator(m.CreateReplica(machine.incarnation, mine, info))
        trio.pass_ms(100)
        assert learner(trio, "n1") == 0
    machine.node.from_coordinator(m.CreateReplica(machine.incarnation, ReplicaId(41), info))
    trio.pass_ms(100)
    assert learner(trio, "n1") == 41


def test_removed_replica_deletes_itself_and_reports_it(trio: Trio) -> None:
    name = next(other for other in ("n1", "n2", "n3") if not trio.leads(other))
    mine = trio.machines[name].node.host.hosted[SHARD].replica.id
    hear(trio, name, ReplicaRemoved(SHARD, ReplicaId(11), mine, 1))
    trio.pass_ms(100)
    assert held(trio, name), "it is a member in this membership version"
    hear(trio, name, ReplicaRemoved(SHARD, ReplicaId(11), ReplicaId(99), 2))
    hear(trio, name, ReplicaRemoved(ShardId(2), ReplicaId(11), mine, 2))
    trio.pass_ms(100)
    assert held(trio, name), "another replica, or another shard"
    hear(trio, name, ReplicaRemoved(SHARD, ReplicaId(11), mine, 2))
    assert not held(trio, name)
    hear(trio, name, ReplicaRemoved(SHARD, ReplicaId(11), mine, 2))
    trio.pass_ms(500)
    assert trio.machines[name].node.host.lifecycle.settled(mine)


def test_leader_sends_no_removal_to_a_member(trio: Trio) -> None:
    leader = trio.leader()
    sent: list[object] = []

    def notes(source: str, target: str, message: object) -> bool:
        sent.append(message)
        return False

    trio.lost = notes
    for member in trio.info.membership.voters:
        trio.machines[leader].node.from_coordinator(m.NotifyRemovedReplica(SHARD, member))
    trio.pass_ms(50)
    assert not any(isinstance(message, ReplicaRemoved) for message in sent)
    other = trio.others(leader)[0]
    trio.machines[leader].node.from_coordinator(m.NotifyRemovedReplica(SHARD, Member(ReplicaId(77), NodeId(other), 1)))
    trio.pass_ms(50)
    assert [message.target for message in sent if isinstance(message, ReplicaRemoved)] == [77]


def test_restart_does_not_wait_for_dropped_split_child(trio: Trio) -> None:
    """The engine on disk has the tombstone, but not the split. The log has the split, but not the deletion."""
    leader = trio.leader()
    late = trio.others(leader)[0]
    host = trio.machines[late].node.host
    before = host.hosted[SHARD].replica.last.index

    def tells_of_the_split(source: str, target: str, message: object) -> bool:
        is_append = isinstance(message, AppendRequest) and message.shard == SHARD and message.commit > before
        return target == late and is_append

    trio.lost = tells_of_the_split
    trio.split(b"m")
    trio.run(lambda: RIGHT in host.hosted)
    host.engine_flushed = lambda: None  # type: ignore[method-assign]  # the crash comes before the report
    order = m.DropShard(1, RIGHT, host.hosted[RIGHT].replica.id)
    trio.machines[late].node.from_coordinator(order)
    trio.lost = lambda source, target, message: False
    for first in (1, 2):  # the second has the commit index of the split
        group = WriteGroup(first, SHARD, 2, 5_000, b"\0\0\0\0\0\x09client-one", first, 1, -1, False, (Put(b"a", b"1"),))
        trio.answer(leader, group)
        trio.pass_ms(100)
    assert host.hosted[SHARD].replica.applied > before + 1
    trio.crash(late)
    trio.pass_ms(100)
    host = trio.machines[late].node.host
    assert not host.lifecycle.pending_split_children, "until then it handles no messages"
    assert host.hosted.keys() == {SHARD}
