"""Protocol versions that are one apart work together. Others are refused."""

import msgspec
import pytest

from tests.core.node.three_nodes import SHARD, Trio
from zkv.core.protocol import messages as m
from zkv.core.protocol.frames import PeerFrame
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import EntryKind, Member, Membership, VoteRequest
from zkv.core.shard.merge.entries import Merge
from zkv.core.shard.split import Split
from zkv.ids import NodeId, ReplicaId, ShardId

LATER = 1_000  # a term


@pytest.mark.parametrize(("ahead", "heeded"), [(0, True), (1, True), (-1, True), (2, False), (-2, False)])
def test_peer_one_version_apart_is_accepted(ahead: int, heeded: bool) -> None:
    """A message of a later term changes the term of every replica that handles it."""
    trio = Trio()
    leader = trio.machines[trio.leader()]
    other = next(name for name in trio.machines if name != leader.name)
    mine = leader.node.host.hosted[SHARD].replica
    sender = ReplicaId(next(peer for peer, _ in mine.progress() if peer != mine.id))
    word = VoteRequest(SHARD, sender, mine.id, LATER, 0, 0, False, True)
    frame = PeerFrame(77, NodeId(other), leader.incarnation, (word,), protocol=PROTOCOL_VERSION + ahead)
    leader.node.from_peer(frame)
    assert (mine.term == LATER) is heeded
    assert (leader.node.links.drain_events() == []) is heeded


@pytest.mark.parametrize(("ahead", "stopped"), [(0, False), (1, False), (2, True)])
def test_coordinator_one_version_apart_is_accepted(ahead: int, stopped: bool) -> None:
    trio = Trio()
    trio.leader()
    node = trio.machines["n1"].node
    assert node.follower.map is not None
    node.from_coordinator(m.Registered(77, node.follower.map.snapshot(), PROTOCOL_VERSION + ahead))
    assert node.registration.registered is not stopped
    assert node.turn().stop == (
        "it speaks protocol 8, this node 6: more than one version apart they do not work together, so upgrade one "
        "version at a time"
        if stopped
        else ""
    )


@pytest.mark.parametrize(("stated", "proposed"), [(3, False), (4, True)])
def test_split_waits_until_all_nodes_report_support(stated: int, proposed: bool) -> None:
    trio = Trio()
    leader = trio.machines[trio.leader()]
    hosted = leader.node.host.hosted[SHARD]
    other = next(name for name in trio.machines if name != leader.name)
    trio.pass_ms(100)  # until all replicas are caught up
    leader.node.from_peer(PeerFrame(77, NodeId(other), leader.incarnation, (), protocol=stated))
    members = tuple(
        Member(ReplicaId(own.replica + 10), own.node, own.incarnation) for own in trio.info.membership.voters
    )
    split = Split(b"m", 1, 1, ShardId(2), Membership(1, members))
    leader.node.from_coordinator(m.SplitShard(SHARD, split))
    leader.node.turn()
    turn = leader.node.turn()
    assert hosted.replica.has_pending_range_change is proposed
    refusal = f": {other} has not reported support for splits"
    assert turn.events[-1] == "shard 1: split, new shard 2" + ("" if proposed else refusal)


@pytest.mark.parametrize(("stated", "proposed"), [(3, False), (4, True)])
def test_merge_waits_until_all_nodes_report_support(stated: int, *, proposed: bool) -> None:
    """Also the nodes with a replica of the source only: an older version cannot handle the freeze entry."""
    logged, events = asked_to_merge({"n9": stated})
    assert logged == ([EntryKind.ABSORB] if proposed else [])
    refusal = "shard 1: merge of shard 2: n9 has not reported support for merges"
    assert (refusal in events) is not proposed


def test_node_without_merge_support_is_logged_by_name_order() -> None:
    _, events = asked_to_merge({f"n{number}": 1 for number in range(9, 3, -1)})
    assert [event.split()[6] for event in events if "has not reported" in event] == ["n4"]


def asked_to_merge(stated: dict[str, int]) -> tuple[list[int], list[str]]:
    """Order a merge with a source on nodes with these versions. Returns the kinds of new entries, and the log lines."""
    trio = Trio()
    leader = trio.machines[trio.leader()]
    machine = leader.node.host.hosted[SHARD].machine
    assert machine is not None
    machine.descriptor = msgspec.structs.replace(machine.descriptor, end=b"m")
    trio.pass_ms(100)
    for name, version in stated.items():
        leader.node.from_peer(PeerFrame(77, NodeId(name), leader.incarnation, (), protocol=version))
    members = Membership(1, tuple(Member(ReplicaId(30 + at), NodeId(name), 1) for at, name in enumerate(stated)))
    leader.node.from_coordinator(m.MergeShard(Merge(5, SHARD, ShardId(2), b"m", b"", 1, 1, 1, members, 100, 1)))
    turn = leader.node.turn()
    logged = [entry.kind for item in (turn.effects.log.items if turn.effects.log else ()) for entry in item.entries]
    turn = leader.node.turn()
    leader.node.tick(trio.now_ms)
    return logged, turn.events + leader.node.turn().events
