"""What the leader of a closed shard reports to the coordinator (rule 38)."""

from msgspec import structs

from tests.core.node.three_nodes import CLUSTER, SHARD, Trio
from tests.core.shard.atomic_groups import atomic_group
from zkv.core.node.shard_closer import ShardCloser
from zkv.core.protocol import messages as m
from zkv.core.protocol.drops import AWAITED_MAX, ClosedShard, ClosedShards
from zkv.core.protocol.frames import PeerFrame
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import EntryKind
from zkv.core.shard import records
from zkv.core.shard.atomic_batch import AtomicBatch
from zkv.core.shard.commands import MAJORITY, Put
from zkv.core.shard.transactions.records import Participant
from zkv.ids import NodeId, ReplicaId, TableId

CLIENT = bytes(5) + b"aclient id!"


def test_the_report_names_each_awaited_table_also_if_the_map_of_the_node_never_had_it() -> None:
    trio = Trio()
    leader = trio.leader()
    node = trio.machines[leader].node
    for name in trio.others(leader):
        node.from_peer(PeerFrame(CLUSTER, NodeId(name), 1, (), protocol=PROTOCOL_VERSION))
    many = [Participant(TableId(5), bytes([start]), bytes([start + 1])) for start in range(3 * AWAITED_MAX)]
    commit = AtomicBatch(1, (Put(b"k", b"v"),), None, (*many, Participant(TableId(6), b"", b"")))
    group = atomic_group(1, SHARD, 1, 5_000, CLIENT, 1, 1, MAJORITY, False, (Put(b"k", b""),))
    trio.answer(leader, structs.replace(group, batches=(commit,)))
    reports: list[ClosedShard] = []
    trio.watch = lambda name, turn: reports.extend(
        report for message in turn.coordinator if isinstance(message, ClosedShards) for report in message.shards
    )
    node.from_coordinator(m.CloseShard(SHARD))
    trio.run(lambda: len(reports) >= 3)
    assert (reports[-1].commits, {participant.table for participant in reports[-1].awaited}) == (1, {5, 6})
    assert len(reports[-1].awaited) <= AWAITED_MAX + 2


def test_a_replica_without_a_majority_is_silent_about_commits_if_its_log_has_one_that_is_not_applied() -> None:
    trio = Trio()
    leader = trio.leader()
    node = trio.machines[leader].node
    hosted = node.host.hosted[SHARD]

    def reported() -> list[ReplicaId]:
        closer = ShardCloser(node.host)
        closer.ordered(m.CloseShard(SHARD, has_lost_majority=True))
        return [replica for message in closer.run() for replica in message.without_commits]

    def append(*participants: Participant) -> None:
        operations = (Put(b"k", b"v"),)
        group = atomic_group(1, SHARD, 1, 5_000, CLIENT, 1, 1, MAJORITY, False, operations, None, participants)
        assert node.host.activate(hosted).propose(EntryKind.BATCH, records.encode([group])) is not None

    append()
    assert reported() == [hosted.replica.id]
    append(Participant(TableId(6), b"", b""))
    assert (reported(), hosted.machine.transactions.commits) == ([], {})
