"""Protocol versions that are one apart work together. Others are refused."""

import pytest
from msgspec.structs import replace

from tests.core.node.three_nodes import SHARD, Trio
from zkv.core.protocol import messages as m
from zkv.core.protocol.frames import PeerFrame
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import VoteRequest
from zkv.core.shardmap.messages import with_finished
from zkv.core.shardmap.recoveries import IDS_PER_RECOVERY
from zkv.ids import NodeId, ReplicaId

TOO_NEW = PROTOCOL_VERSION + 2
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
        f"it speaks protocol {TOO_NEW}, this node {PROTOCOL_VERSION}: more than one version apart they do not "
        "work together, so upgrade one version at a time"
        if stopped
        else ""
    )


@pytest.mark.rule(28)
@pytest.mark.parametrize("protocol", [PROTOCOL_VERSION - 1, PROTOCOL_VERSION])
def test_map_that_the_last_release_has_recovered_is_ignored_after_the_finish(protocol: int) -> None:
    trio = Trio()
    trio.leader()
    node = trio.machines["n1"].node
    own = node.follower.map.snapshot()
    node.from_coordinator(m.Registered(77, with_finished(own, PROTOCOL_VERSION), PROTOCOL_VERSION))
    recovered = replace(own, incarnation=own.incarnation + 1, version=2 * IDS_PER_RECOVERY)
    node.from_coordinator(m.Registered(77, recovered, protocol))
    node.from_coordinator(m.MapAnswer(0, recovered))
    is_refused = protocol < PROTOCOL_VERSION
    assert (node.follower.map.version == own.version, node.follower.finished) == (is_refused, PROTOCOL_VERSION)
    assert any("start it with the new release" in line for line in node.turn().events) is is_refused
