"""Many awake shards share the heartbeats of their nodes, and elect their leaders a few at a time."""

from collections import Counter

import pytest
from msgspec.structs import replace

from tests.core.node.requests import read, write
from tests.core.node.three_nodes import NAMES, Trio
from zkv import limits
from zkv.core.multiraft.readiness import STALE_MS, is_caught_up
from zkv.core.protocol import messages as m
from zkv.core.protocol.frames import PeerHeartbeat
from zkv.core.raft.election import FOREVER_MS, Role
from zkv.core.raft.messages import AppendRequest, Membership
from zkv.core.raft.replica import Replica
from zkv.core.shard.commands import Put, Values, Written
from zkv.ids import ShardId

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BEATING_SHARDS", 2)
    monkeypatch.setattr(limits, "CAMPAIGNS_PER_NODE_MAX", 2)


class ManyShards(Trio):
    """Three nodes with this number of shards. With `awake`, their first leaders never hibernate."""

    def __init__(self, shards: int = 45, *, awake: bool = True) -> None:
        super().__init__()
        self.shards = shards
        for shard in range(2, shards + 1):
            voters = tuple(replace(one, replica=one.replica + 10 * shard) for one in self.info.membership.voters)
            info = replace(self.info, shard=ShardId(shard), membership=Membership(1, voters))
            for member in voters:
                self.machines[member.node].node.from_coordinator(m.CreateReplica(1, member.replica, info))
        self.run(lambda: len(self.leaders(*NAMES)) == shards)
        for replica in self.leaders(*NAMES) if awake else ():
            replica.leader_state.hibernation.hold(FOREVER_MS)
            replica.wake()
        self.pass_ms(1_000)

    def replicas(self, *names: str) -> list[Replica]:
        return [one.replica for name in names for one in self.machines[name].node.host.hosted.values()]

    def leaders(self, *names: str) -> list[Replica]:
        return [replica for replica in self.replicas(*names) if replica.is_current]

    def quiet_leader(self) -> Replica:
        return next(
            one for one in self.leaders("n1") if one.leader_state.is_quiet and not one.holds_lease_at(self.now_ms)
        )

    def elections(self) -> int:
        return sum(machine.node.figures()["elections"] for machine in self.machines.values())

    def messages_in(self, ms: int) -> Counter[tuple[str, str]]:
        sent: Counter[tuple[str, str]] = Counter()
        self.lost = lambda source, target, message: bool(sent.update([(target, type(message).__name__)]))
        self.pass_ms(ms)
        return sent

    def stall(self, name: str, ms: int) -> None:
        self.machines[name].paused = True
        self.pass_ms(ms)
        self.machines[name].paused = False
        self.pass_ms(20)


@pytest.mark.rule(9)
def test_messages_do_not_grow_with_awake_shards() -> None:
    few, many = ManyShards(18), ManyShards(180)
    assert many.messages_in(3_000).total() < 1.2 * few.messages_in(3_000).total()
    assert (many.elections(), len(many.leaders(*NAMES))) == (0, 180)


def test_followers_of_quiet_leaders_count_as_caught_up() -> None:
    trio = ManyShards()
    trio.pass_ms(STALE_MS + 1_000)
    assert all(is_caught_up(one, trio.now_ms - STALE_MS) for one in trio.machines["n1"].node.host.hosted.values())


@pytest.mark.rule(8)
def test_node_heartbeats_give_no_lease() -> None:
    trio = ManyShards()
    trio.lost = lambda source, target, message: not isinstance(message, PeerHeartbeat)
    trio.pass_ms(limits.LEASE_MS + 100)
    assert not any(one.holds_lease_at(trio.now_ms) for one in trio.leaders(*NAMES))
    trio.queue("n1", replace(read(b"k"), shard=trio.quiet_leader().shard))
    trio.pass_ms(100)
    assert not trio.answers["n1"]
    trio.lost = lambda source, target, message: False
    trio.run(lambda: bool(trio.answers["n1"]), ms_max=1_500)
    assert isinstance(trio.answers["n1"][0], Values)


def test_quiet_leader_repairs_a_lost_append_soon() -> None:
    trio = ManyShards(90)
    trio.lost = lambda source, target, message: isinstance(message, AppendRequest) and bool(message.entries)
    trio.queue("n1", replace(write(1, Put(b"k", b"v")), shard=trio.quiet_leader().shard))
    trio.turn()
    trio.messages_in(400)
    assert isinstance(trio.answers["n1"][0], Written)


@pytest.mark.parametrize("awake", [True, False])
def test_shards_of_a_failed_node_elect_a_few_at_a_time(awake: bool) -> None:
    trio = ManyShards(awake=awake)
    trio.run(lambda: awake or all(one.is_hibernating for one in trio.replicas(*NAMES)))
    lost, campaigns = len(trio.leaders("n1")), []
    trio.machines["n1"].paused = True
    roles = (Role.PRE_CANDIDATE, Role.CANDIDATE)
    trio.watch = lambda name, turn: campaigns.append(sum(one.role in roles for one in trio.replicas(name)))
    trio.run(lambda: len(trio.leaders("n2", "n3")) == trio.shards, ms_max=4_000, step_ms=40)
    assert max(campaigns) <= 2 * limits.CAMPAIGNS_PER_NODE_MAX, "a campaign without a result loses its place"
    assert lost <= trio.elections() <= 1.5 * lost


def test_restarted_leader_is_replaced() -> None:
    trio = ManyShards()
    trio.crash("n1")
    trio.run(lambda: len(trio.leaders(*NAMES)) == trio.shards, ms_max=2_000)


def test_quiet_leaders_that_receive_nothing_step_down_and_are_replaced() -> None:
    trio = ManyShards()
    for name in ("n2", "n3"):
        trio.machines[name].cut_from.add("n1")
    trio.run(lambda: not trio.leaders("n1") and len(trio.leaders("n2", "n3")) == trio.shards, ms_max=3_500)


def test_follower_that_is_cut_off_from_the_leader_wins_no_election() -> None:
    trio = ManyShards()
    trio.cut("n1", "n2")
    trio.pass_ms(4_000)
    assert trio.elections() == 0


def test_waiting_replica_does_not_campaign_after_contact_with_its_leader() -> None:
    trio = ManyShards()
    gate = trio.machines["n1"].node.host.lifecycle.gate
    follower = next(one for one in trio.replicas("n1") if one.role is Role.FOLLOWER)
    since_ms = follower.election_timer.silent_since_ms
    trio.pass_ms(300)
    gate.waiting[follower.id] = since_ms
    assert not trio.messages_in(50)["n2", "VoteRequest"]
    assert not gate.waiting


@pytest.mark.parametrize("awake", [True, False])
def test_overloaded_leader_is_kept_until_it_fails(awake: bool) -> None:
    trio = ManyShards(1, awake=awake)
    (name,) = [name for name in NAMES if trio.leaders(name)]
    for ms in (450, 450, 450, 450, 1_000, 1_000, 1_000, 2_000):
        trio.stall(name, ms)
    assert trio.elections() == 0
    trio.machines[name].paused = True
    trio.run(lambda: bool(trio.leaders(*trio.others(name))), ms_max=limits.ELECTION_GRACE_MS_MAX + 1_500)
