"""A node reports how high the versions of its deleted replicas can be, and counts on from there (rule 37)."""

import pytest
from msgspec import structs

from tests.core.node.three_nodes import CLUSTER, NAMES, SHARD, Trio
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.atomic_batch import AtomicBatch, AtomicGroup, RaiseVersion
from zkv.core.shard.commands import Put, ReadGroup, Rejected, WriteGroup
from zkv.ids import NodeId, ReplicaId, ShardId

CLIENT_ID = b"\0\0\0\0\0\x09" + b"client-one"
PUTS = WriteGroup(1, SHARD, 1, 5_000, CLIENT_ID, 1, 1, -1, False, (Put(b"k", b"v"),) * 3)
RAISE = AtomicGroup(1, SHARD, 1, 5_000, CLIENT_ID, 1, -1, False, (AtomicBatch(1, (RaiseVersion(b"k", 1 << 45),)),))


def messages_after_registration(trio: Trio, name: str, protocol: int = PROTOCOL_VERSION) -> list[Message]:
    """The list to which the node's next messages to the coordinator are added."""
    sent: list[Message] = []
    trio.watch = lambda sender, turn: sent.extend(turn.coordinator if sender == name else ())
    trio.machines[name].node.from_coordinator(m.Registered(CLUSTER, trio.map(), protocol))
    return sent


def drop(trio: Trio, name: str, protocol: int = PROTOCOL_VERSION) -> m.ReplicaDeleted:
    sent = messages_after_registration(trio, name, protocol)
    replica = next(voter.replica for voter in trio.info.membership.voters if voter.node == name)
    trio.machines[name].node.from_coordinator(m.DropShard(1, SHARD, replica))
    trio.run(lambda: any(isinstance(message, m.ReplicaDeleted) for message in sent))
    return next(message for message in sent if isinstance(message, m.ReplicaDeleted))


def test_version_of_deleted_replica_is_reported_also_after_a_crash() -> None:
    trio = Trio()
    leader = trio.leader()
    trio.answer(leader, PUTS)
    assert drop(trio, leader).highest_version == 3
    trio.crash(leader)
    assert drop(trio, leader).highest_version == 3


@pytest.mark.rule(37)
@pytest.mark.parametrize("group", [PUTS, RAISE])
def test_followers_cover_what_only_the_leader_has_applied(group: WriteGroup | AtomicGroup) -> None:
    trio = Trio()
    leader = trio.leader()
    trio.ask(leader, group)
    applied = trio.machines[leader].node.host.hosted[SHARD].machine
    trio.lost = lambda source, target, message: source == leader and applied.counter > 0
    trio.run(lambda: bool(trio.answers[leader]))
    followers = [trio.machines[name].node.host.hosted[SHARD].machine for name in trio.others(leader)]
    assert [machine.counter for machine in followers] == [0, 0]
    reports = [drop(trio, name).highest_version for name in trio.others(leader)]
    assert max(reports) >= max(trio.answers[leader][0].results)


def test_last_replica_serves_no_read_after_its_lease() -> None:
    trio = Trio()
    leader = trio.leader()
    for name in trio.others(leader):
        drop(trio, name)
    trio.pass_ms(600)
    assert isinstance(trio.answer(leader, ReadGroup(1, SHARD, 1, 500, False, (b"k",)))[0], Rejected)


def test_heartbeats_have_the_version_until_one_is_acknowledged() -> None:
    trio = Trio()
    leader = trio.leader()
    trio.answer(leader, PUTS)
    drop(trio, leader)
    sent = messages_after_registration(trio, leader)
    trio.pass_ms(600)
    assert {heartbeat.highest_version for heartbeat in sent} == {3}
    trio.machines[leader].node.from_coordinator(m.HeartbeatAck(sent[-1].number, known=True))
    sent.clear()
    trio.pass_ms(600)
    assert {type(heartbeat) for heartbeat in sent} == {m.NodeHeartbeat}


def test_new_shard_begins_at_its_range_version() -> None:
    trio, shard = Trio(), ShardId(5)
    voters = tuple(Member(ReplicaId(number), NodeId(name), 1) for number, name in enumerate(NAMES, 51))
    info = structs.replace(trio.info, shard=shard, range_version=701, membership=Membership(1, voters))
    for voter in voters:
        trio.machines[voter.node].node.from_coordinator(m.CreateReplica(1, voter.replica, info))
    trio.run(lambda: any(trio.leads(name, shard) for name in NAMES))
    leader = next(name for name in NAMES if trio.leads(name, shard))
    (written,) = trio.answer(leader, structs.replace(PUTS, shard=shard, range_version=701))
    assert written.results == (701, 702, 703)
