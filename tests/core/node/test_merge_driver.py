"""Frozen replicas: which commands they execute, and when they wait for the outcome of the merge."""

import msgspec
import pytest

from tests.core.node.merges import begin_merge, info_of
from tests.core.node.three_nodes import RIGHT, SHARD, Trio
from zkv.core.node.merge import merge_source
from zkv.core.node.turn_contract import Turn
from zkv.core.protocol import messages as m
from zkv.core.raft.messages import Entry, EntryKind, Member
from zkv.core.shard.commands import MAJORITY, Put, WriteGroup
from zkv.core.shard.descriptor import ShardState
from zkv.core.shard.key_layout import WriteBatch
from zkv.core.shard.merge.entries import MERGED_KEPT, Merge, PrepareMerge, encode
from zkv.core.shard.merge.messages import MergeOutcome
from zkv.core.snapshot.messages import SnapshotBlock, SnapshotChunk, SnapshotCredit, SnapshotOffer
from zkv.ids import NodeId, ReplicaId, ShardId

TARGET = ShardId(9)


def frozen() -> Trio:
    """The shard is frozen on n1, for a target without replicas."""
    trio = Trio()
    trio.leader()
    trio.pass_ms(100)
    hosted = trio.machines["n1"].node.host.hosted[SHARD]
    assert hosted.machine is not None
    members = trio.info.membership
    merge = Merge(5, TARGET, SHARD, b"", b"", 1, 1, members.version, members, 100, 1)
    changes: WriteBatch = {}
    applied = hosted.machine.applied
    hosted.machine.apply(
        Entry(applied.term, applied.index + 1, int(EntryKind.FREEZE), encode(PrepareMerge(merge))), changes, None
    )
    assert hosted.machine.merging.state.frozen == merge
    return trio


@pytest.mark.parametrize(
    ("shards", "waits"),
    [
        ([], False),
        ([TARGET], True),
        ([TARGET, SHARD], True),
        ([SHARD], False),
    ],
    ids=["neither is in the map", "the target alone", "both", "the source alone"],
)
@pytest.mark.parametrize("dropping", [False, True])
def test_frozen_replica_waits_for_outcome_while_target_exists(
    shards: list[ShardId], *, waits: bool, dropping: bool
) -> None:
    trio = frozen()
    node = trio.machines["n1"].node
    state = ShardState.DROPPING if dropping else ShardState.ACTIVE
    infos = tuple(msgspec.structs.replace(trio.info, shard=shard, state=state) for shard in shards)
    trio.map_version += 1
    node.from_coordinator(m.MapAnswer(0, msgspec.structs.replace(trio.map(), shards=infos)))
    replica = node.host.hosted[SHARD].replica.id
    node.from_coordinator(m.DropShard(1, SHARD, replica))
    stays = waits and not (dropping and SHARD in shards)
    assert (SHARD in node.host.hosted) is stays


def test_frozen_replica_after_aborted_merge_obeys_commands() -> None:
    """Its shard has continued without it, and was merged into another one. No node can report the outcome any more."""
    trio = frozen()
    node = trio.machines["n1"].node
    trio.map_version += 1
    infos = (msgspec.structs.replace(trio.info, shard=TARGET),)
    node.from_coordinator(m.MapAnswer(0, msgspec.structs.replace(trio.map(), shards=infos)))
    replica = node.host.hosted[SHARD].replica.id
    node.merge_driver.receive(MergeOutcome(SHARD, 4, committed=False), NodeId("n2"))
    node.from_coordinator(m.DropShard(1, SHARD, replica))
    assert SHARD in node.host.hosted, "the outcome was for another merge"
    node.merge_driver.receive(MergeOutcome(SHARD, 5, committed=False), NodeId("n2"))
    assert SHARD in node.host.hosted
    node.from_coordinator(m.DropShard(1, SHARD, replica))
    assert SHARD not in node.host.hosted


def test_frozen_replica_of_forgotten_merge_obeys_commands() -> None:
    """After so many merges, the target has dropped the record of the first one."""
    trio = frozen()
    node = trio.machines["n1"].node
    for version, stays in ((1 + MERGED_KEPT, True), (2 + MERGED_KEPT, False)):
        trio.map_version += 1
        infos = (msgspec.structs.replace(trio.info, shard=TARGET, range_version=version),)
        node.from_coordinator(m.MapAnswer(0, msgspec.structs.replace(trio.map(), shards=infos)))
        node.from_coordinator(m.DropShard(1, SHARD, ReplicaId(11)))
        assert (SHARD in node.host.hosted) is stays


def test_replica_that_is_not_frozen_is_dropped_on_command() -> None:
    trio = Trio()
    trio.leader()
    node = trio.machines["n1"].node
    node.from_coordinator(m.DropShard(1, SHARD, node.host.hosted[SHARD].replica.id))
    assert SHARD not in node.host.hosted


@pytest.mark.slow
def test_merge_during_snapshot_makes_progress() -> None:
    """The source is frozen meanwhile, and the snapshot uses the whole rate limit of the node."""
    trio = Trio()
    leader = trio.leader()
    for number in range(1, 2_000, 20):
        rows = tuple(Put(b"a%04d" % (number + place), bytes(50_000)) for place in range(20))
        trio.answer(leader, WriteGroup(1, SHARD, 1, 5_000, bytes(5) + b"a client id", number, 1, MAJORITY, False, rows))
    trio.split(b"m")
    node = trio.machines[leader].node
    hosted, credits = node.host.hosted[SHARD], list[SnapshotCredit]()

    def take(name: str, turn: Turn) -> None:
        """Acknowledge every chunk, as a remote member does."""
        for message in turn.effects.bulk.get((NodeId("n9"), 1), ()) if name == leader else ():
            assert isinstance(message, SnapshotOffer | SnapshotChunk | SnapshotBlock)
            received = 0 if isinstance(message, SnapshotOffer) else message.number + 1
            credits.append(SnapshotCredit(ReplicaId(99), hosted.replica.id, message.stream, received, received + 8))

    trio.watch = take
    node.snapshot_streams.request(hosted, Member(ReplicaId(99), NodeId("n9"), 1))
    trio.turn()
    begin_merge(trio, leader)
    since_ms = trio.now_ms
    while info_of(trio, leader, SHARD).end:
        for credit in credits:
            node.snapshot_streams.receive(credit)
        credits.clear()
        trio.turn(5)
        assert trio.now_ms < since_ms + 500, "the merge waits for the snapshot"
    assert node.snapshot_streams.busy


def test_source_with_too_many_sessions_is_not_frozen(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Sessions are copied like rows, and count for the size limit."""
    monkeypatch.setattr("zkv.limits.SNAPSHOT_CHUNK_BYTES", 500)
    trio = Trio()
    leader = trio.leader()
    put = (Put(b"x", b""),)
    for client in range(100):
        name = bytes(5) + b"\1" + b"client %03d" % client
        trio.answer(leader, WriteGroup(1, SHARD, 1, 5_000, name, 1, 1, MAJORITY, False, put))
    trio.split(b"m")
    begin_merge(trio, leader, bytes_max=1_000)
    trio.run(lambda: info_of(trio, leader, SHARD).range_version == 3)
    trio.pass_ms(500)
    assert info_of(trio, leader, RIGHT).range_version == 2, "it was frozen and released"


def test_merge_during_size_check_of_source_is_not_aborted(monkeypatch: pytest.MonkeyPatch) -> None:
    """The source has many small rows. Each turn checks some of them."""
    monkeypatch.setattr(merge_source, "SLICE_ROWS", 1)
    trio = Trio()
    leader = trio.leader()
    rows = tuple(Put(b"x%03d" % number, b"") for number in range(1_000))
    trio.answer(leader, WriteGroup(1, SHARD, 1, 5_000, bytes(5) + b"a client id", 1, 1, MAJORITY, False, rows))
    trio.split(b"m")
    begin_merge(trio, leader)
    trio.run(lambda: info_of(trio, leader, SHARD).range_version == 3, ms_max=30_000, step_ms=15)
    assert not info_of(trio, leader, SHARD).end, "the merge was aborted"
