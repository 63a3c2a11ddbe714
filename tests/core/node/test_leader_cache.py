"""A node without a replica of a shard finds the leader, even without a coordinator."""

import random

import msgspec
import pytest

from tests.core.node.three_nodes import SHARD, Trio
from zkv.core.node.leader_cache import SILENT_MS
from zkv.core.node.node import Node
from zkv.core.node.registration import NodeIdentity
from zkv.core.protocol import messages as m
from zkv.core.protocol.frames import Forward, ForwardReply, PeerFrame, PeerMessage, RequestFrame
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import Member, Membership
from zkv.core.raft.ready import Timing
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import EFFECT_NONE, GetWithTtl, ReadGroup, Reason, Rejected, Values
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shard.waiting.messages import WaitForChange
from zkv.core.shardmap.messages import MapDelta, MapSnapshot, NodeInfo, TableInfo
from zkv.ids import NodeId, ReplicaId, ShardId, TableId
from zkv.storage.memory import MemoryEngine

CLUSTER, GROUP = 5, 1
ME = NodeId("n0")
OTHERS = [NodeId(f"n{number}") for number in (1, 2, 3)]
VOTERS = tuple(Member(ReplicaId(number), node, 1) for number, node in enumerate(OTHERS, 1))
CLIENT = b"client"
ASKED = RequestFrame(
    CLUSTER, 1, (ReadGroup(9, ShardId(1), 1, 5_000, any_replica=False, keys=(b"k",)),), forwarding=True
)


def led_by(number: int, term: int) -> ShardDescriptor:
    membership = Membership(1, VOTERS)
    return ShardDescriptor(ShardId(1), TableId(1), b"", b"", 1, membership, ReplicaId(number), term, ShardState.ACTIVE)


class Passing:
    """A node that forwards requests to three others. By the map, n1 leads."""

    def __init__(self, known: ShardDescriptor) -> None:
        self.node = Node(NodeIdentity(ME, 1, "n0:1", "", 1.0), CLUSTER, MemoryEngine(), random.Random(1), Timing())
        self.now_ms = 10
        self.node.load({}, 0)
        self.node.tick(self.now_ms)
        nodes = tuple(NodeInfo(node, f"{node}:1", 1) for node in (ME, *OTHERS))
        shown = MapSnapshot(GROUP, 1, CLUSTER, (), (), (TableInfo(TableId(1), "t", 0, 3),), nodes, (known,))
        self.node.from_coordinator(m.Registered(CLUSTER, shown, PROTOCOL_VERSION))
        self.node.turn()

    def ask(self, *, after_ms: int = 1) -> NodeId:
        """Send a client request. Returns the node that it is forwarded to."""
        self.now_ms += after_ms
        self.node.tick(self.now_ms)
        self.node.from_client(CLIENT, ASKED)
        sent = self.node.turn().effects.messages
        (asked,) = [to for (to, _), said in sent.items() if any(isinstance(one, Forward) for one in said)]
        return asked

    def hear(self, sender: NodeId, *messages: PeerMessage) -> None:
        self.node.from_peer(PeerFrame(CLUSTER, sender, 1, messages, protocol=PROTOCOL_VERSION))

    def refused(self, sender: NodeId, news: ShardDescriptor) -> None:
        refusal = Rejected(9, Reason.NOT_LEADER, EFFECT_NONE, "another leads", descriptor=news)
        self.hear(sender, ForwardReply(CLIENT, (refusal,)))


def test_redirect_after_forward_names_next_target() -> None:
    passing = Passing(led_by(1, term=2))
    assert passing.ask() == "n1"
    passing.refused(OTHERS[0], led_by(3, term=3))
    assert [passing.ask() for _ in range(3)] == ["n3"] * 3


def test_older_redirect_is_ignored_and_newer_map_is_used() -> None:
    passing = Passing(led_by(1, term=2))
    passing.refused(OTHERS[0], led_by(3, term=4))
    passing.refused(OTHERS[1], led_by(2, term=3))
    assert passing.ask() == "n3"
    passing.node.broadcast(MapDelta(GROUP, 2, shards=(led_by(2, term=5),)))
    assert passing.ask() == "n2"


def test_requests_for_silent_leader_go_to_other_voters() -> None:
    passing = Passing(led_by(1, term=2))
    assert passing.ask() == "n1"
    passing.hear(OTHERS[0])
    assert passing.ask(after_ms=10 * SILENT_MS) == "n1", "it has sent a frame since the request"
    assert passing.ask(after_ms=SILENT_MS // 2) == "n1"
    assert {passing.ask(after_ms=SILENT_MS) for _ in range(4)} == {"n2", "n3"}
    passing.refused(OTHERS[1], led_by(1, term=2))
    assert passing.ask() == "n1", "its follower names it as the leader"
    assert passing.ask(after_ms=SILENT_MS) in {"n2", "n3"}
    passing.refused(OTHERS[1], led_by(3, term=3))
    assert passing.ask() == "n3"


def test_requests_without_known_leader_rotate_over_voters() -> None:
    passing = Passing(msgspec.structs.replace(led_by(1, term=2), leader=ReplicaId(0)))
    assert {passing.ask() for _ in range(3)} == {"n1", "n2", "n3"}


def test_removed_replica_that_has_missed_its_notice_forwards_by_the_map() -> None:
    """Without a coordinator, the replica stays. No member replies to it, so it finds no leader by itself."""
    trio = Trio()
    leader = trio.leader()
    removed = trio.others(leader)[0]
    trio.lost = lambda source, target, message: target == removed and not isinstance(message, ForwardReply)
    trio.pass_ms(2 * SILENT_MS)
    replica = trio.machines[leader].node.host.hosted[SHARD].replica
    voters = tuple(voter for voter in trio.info.membership.voters if voter.node != removed)
    trio.info = msgspec.structs.replace(
        trio.info, membership=Membership(2, voters), leader=replica.id, term=replica.term
    )
    trio.map_version += 1
    trio.tell_map(trio.machines[removed])
    (answer,) = trio.answer(removed, *ASKED.groups)
    assert isinstance(answer, Values)


WITH_TTL = GetWithTtl(9, ShardId(1), 1, 5_000, False, (b"k",))


@pytest.mark.parametrize("group", [WaitForChange(9, ShardId(1), 1, 5_000, (CheckVersion(b"k", 1),)), WITH_TTL])
def test_request_is_forwarded_to_a_leader_that_has_not_stated_its_protocol(group) -> None:
    passing = Passing(led_by(1, term=2))
    passing.node.from_client(CLIENT, msgspec.structs.replace(ASKED, groups=(group,)))
    (sent,) = passing.node.turn().effects.messages.values()
    assert sent == [Forward(CLIENT, 1, (group,))]
