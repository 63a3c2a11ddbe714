"""An idle shard hibernates. It wakes for a request, and if the node of its leader fails."""

from collections import Counter
from statistics import fmean

import pytest

from tests.core.node.requests import read, write
from tests.core.node.three_nodes import NAMES, SHARD, Trio
from zkv.core.raft.messages import AppendRequest
from zkv.core.raft.ready import Timing
from zkv.core.raft.replica import Role
from zkv.core.shard.commands import Put, Rejected, Values, Written

PING_MS = Timing().keepalive_ms


@pytest.fixture
def trio() -> Trio:
    """A cluster with one hibernating shard."""
    trio = Trio()
    name = trio.leader()
    assert isinstance(trio.answer(name, write(1, Put(b"k", b"v")))[0], Written)
    trio.run(lambda: asleep(trio))
    return trio


def asleep(trio: Trio) -> bool:
    return all(trio.machines[name].node.host.hosted[SHARD].replica.is_hibernating for name in NAMES)


def sleeping_leader(trio: Trio) -> str:
    """The leader of the latest term, hibernating or not."""
    replicas = {name: trio.machines[name].node.host.hosted[SHARD].replica for name in NAMES}
    return max((one.term, name) for name, one in replicas.items() if one.role is Role.LEADER)[1]


@pytest.mark.slow
def test_hibernating_groups_send_one_heartbeat_per_node(trio: Trio) -> None:
    said: Counter[str] = Counter()
    leader = sleeping_leader(trio)
    trio.watch = lambda name, turn: said.update({name: len(turn.effects.messages)})
    trio.lost = lambda source, target, message: not pytest.fail(f"{source} said {message}")
    trio.pass_ms(60_000)
    assert set(+said) == {leader}, "only the leader's node sends heartbeats"
    assert said[leader] == pytest.approx(2 * 60_000 / PING_MS, abs=4)
    assert asleep(trio)


def test_read_of_hibernating_shard_needs_no_election(trio: Trio) -> None:
    leader = sleeping_leader(trio)
    trio.pass_ms(20_000)
    term = trio.machines[leader].node.host.hosted[SHARD].replica.term
    trio.ask(leader, read(b"k"))
    assert not trio.answers[leader][1:], "answered after 20 s without contact to a peer"
    trio.run(lambda: len(trio.answers[leader]) > 1, ms_max=100)
    assert isinstance(trio.answers[leader][1], Values)
    assert trio.machines[leader].node.host.hosted[SHARD].replica.term == term
    assert not trio.machines[leader].node.host.hosted[SHARD].replica.is_hibernating


def test_a_request_every_two_seconds_lets_the_shard_hibernate_between(trio: Trio) -> None:
    leader = sleeping_leader(trio)
    for _ in range(3):
        trio.pass_ms(1_600)
        assert isinstance(trio.answer(leader, read(b"k"))[-1], Values)
        trio.pass_ms(400)
        assert asleep(trio)


def test_two_requests_a_second_keep_the_shard_awake(trio: Trio) -> None:
    leader = sleeping_leader(trio)
    trio.pass_ms(2_000)
    was_asleep = []
    for _ in range(6):
        was_asleep.append(trio.machines[leader].node.host.hosted[SHARD].replica.is_hibernating)
        assert isinstance(trio.answer(leader, read(b"k"))[-1], Values)
        trio.pass_ms(500)
    assert was_asleep[0]
    assert not any(was_asleep[3:])


def test_a_refused_change_of_members_keeps_the_shard_awake_for_its_repetition(trio: Trio) -> None:
    trio.pass_ms(2_000)
    host = trio.machines[sleeping_leader(trio)].node.host
    hosted = host.hosted[SHARD]
    membership = hosted.replica.membership
    other = next(voter for voter in membership.voters if voter.replica != hosted.replica.id)
    assert "too few live" in str(host.activate(hosted).propose_membership("remove", other, membership.version))
    trio.pass_ms(2_000)
    assert host.activate(hosted).propose_membership("remove", other, membership.version) is None


def test_hibernating_follower_serves_no_stale_reads(trio: Trio) -> None:
    """The other replicas may have elected another leader since (rule 19)."""
    follower = trio.others(sleeping_leader(trio))[0]
    trio.pass_ms(10_000)
    answer = trio.answer(follower, read(b"k", any_replica=True))[0]
    assert isinstance(answer, Values)
    assert answer.stale_ms <= 0, "the leader replies"
    trio.run(lambda: asleep(trio))
    trio.queue(follower, read(b"k", any_replica=True), forwarding=False)
    trio.run(lambda: len(trio.answers[follower]) > 1)
    assert isinstance(trio.answers[follower][1], Rejected)


@pytest.mark.parametrize("how", ["paused", "cut"])
def test_failure_of_hibernating_leader_wakes_followers(trio: Trio, how: str) -> None:
    leader = sleeping_leader(trio)
    one, other = trio.others(leader)
    if how == "paused":
        trio.machines[leader].paused = True
    else:
        trio.cut(leader, one)
        trio.cut(leader, other)
    trio.run(lambda: trio.leads(one) or trio.leads(other), ms_max=2_000)
    trio.machines[leader].paused = False
    trio.heal()
    # It wakes by a message, and hibernates again with the others without requests.
    trio.run(lambda: asleep(trio))
    assert sleeping_leader(trio) != leader


def failovers_ms(*, hibernates: bool) -> list[int]:
    """The times without a leader, for pauses of its node at ten points between two keepalives."""
    trio, times_ms = Trio(), []
    leader = trio.leader()
    for offset_ms in range(0, PING_MS, 25):
        trio.run(lambda: asleep(trio))
        trio.pass_ms(PING_MS - trio.now_ms % PING_MS)
        for _ in range(0 if hibernates else 3):
            trio.pass_ms(PING_MS)
            trio.answer(leader, read(b"k"))
        trio.pass_ms(offset_ms)
        assert asleep(trio) == hibernates
        failed, failed_ms = trio.machines[leader], trio.now_ms
        failed.paused = True
        trio.run(lambda: any(trio.leads(name) for name in NAMES if not trio.machines[name].paused))
        times_ms.append(trio.now_ms - failed_ms)
        leader = sleeping_leader(trio)
        failed.paused = False
    return times_ms


def test_hibernation_does_not_delay_a_failover() -> None:
    assert fmean(failovers_ms(hibernates=True)) < 1.25 * fmean(failovers_ms(hibernates=False))


def test_lost_data_directory_wakes_hibernating_peers(trio: Trio) -> None:
    """The node is up with another incarnation: the replica that should wake the others is lost (rule 1)."""
    leader = sleeping_leader(trio)
    one, other = trio.others(leader)
    trio.crash(leader, empty=True)
    trio.map_version += 1
    for name in (one, other):
        trio.tell_map(trio.machines[name])
    trio.run(lambda: trio.leads(one) or trio.leads(other), ms_max=2_000)


def test_paused_process_handles_queue_before_it_wakes_replicas(trio: Trio) -> None:
    """After a long pause of a follower, its leader does not count as silent: no replica campaigns."""
    follower = trio.others(sleeping_leader(trio))[0]
    trio.machines[follower].paused = True
    trio.pass_ms(10_000)
    trio.machines[follower].paused = False
    trio.pass_ms(3_000)
    assert asleep(trio)


def test_clean_stop_transfers_hibernating_shards(trio: Trio) -> None:
    leader = sleeping_leader(trio)
    node = trio.machines[leader].node
    trio.run(lambda: node.drain_leaders() and any(trio.leads(name) for name in trio.others(leader)), ms_max=500)


def test_one_lost_heartbeat_wakes_no_replica(trio: Trio) -> None:
    leader = sleeping_leader(trio)
    one = trio.others(leader)[0]
    for _ in range(10):
        trio.cut(leader, one)
        trio.pass_ms(PING_MS)
        trio.heal()
        trio.pass_ms(PING_MS)
        assert asleep(trio)


def test_reads_prevent_hibernation() -> None:
    trio = Trio()
    leader = trio.leader()
    heartbeats: list[object] = []
    trio.watch = lambda name, turn: heartbeats.extend(
        message for sent in turn.effects.messages.values() for message in sent if isinstance(message, AppendRequest)
    )
    for _ in range(20):
        trio.pass_ms(500)
        assert isinstance(trio.answer(leader, read(b"k"))[0], Values)
    assert not any(beat.hibernate for beat in heartbeats if isinstance(beat, AppendRequest))
