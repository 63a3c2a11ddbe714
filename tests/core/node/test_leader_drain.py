"""A stopping node transfers its leadership, and waits no longer than a transfer can still succeed."""

import pytest

from tests.core.node.requests import write
from tests.core.node.three_nodes import NAMES, SHARD, Trio
from zkv import limits
from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.node.leader_drain import LeaderDrain
from zkv.core.node.turn_contract import Turn
from zkv.core.shard.commands import Put, Written
from zkv.core.shard.state_machine import ShardStateMachine


def stop(trio: Trio, name: str) -> int:
    """Call `drain_leaders` in each turn until it is done, as a stopping node does. Returns the duration in ms."""
    begun = trio.now_ms
    trio.run(trio.machines[name].node.drain_leaders)
    return trio.now_ms - begun


def test_stopping_node_is_done_when_another_leads() -> None:
    trio = Trio()
    leader = trio.leader()
    assert stop(trio, leader) < limits.ELECTION_MS_MIN
    assert trio.machines[leader].node.host.hosted[SHARD].replica.role.name == "FOLLOWER"
    assert trio.leader() != leader


def test_last_stopping_node_does_not_wait_for_stopped_ones() -> None:
    trio = Trio()
    leader = trio.leader()
    for other in trio.others(leader):
        trio.machines[other].paused = True
    assert stop(trio, leader) <= limits.ELECTION_MS_MIN + 10


def test_stopping_follower_is_done_at_once() -> None:
    trio = Trio()
    (other, *_) = trio.others(trio.leader())
    assert trio.machines[other].node.drain_leaders()


def order(trio: Trio, leader: str, target: str) -> bool:
    """Order a leader transfer, as the coordinator does to balance leaders."""
    host = trio.machines[leader].node.host
    return host.activate(host.hosted[SHARD]).transfer_leadership(
        trio.machines[target].node.host.hosted[SHARD].replica.id
    )


def keep_full(trio: Trio, *names: str) -> None:
    """Report a full disk on these nodes in each turn, and free space on the others."""

    def look(name: str, turn: Turn) -> None:
        del turn
        trio.machines[name].node.set_disk_state(full=name in names)

    trio.watch = look


def test_leadership_that_returns_to_full_disk_is_transferred() -> None:
    trio = Trio()
    full = trio.leader()
    keep_full(trio, full)
    for _ in range(40):  # let leaders fail until this node leads again
        trio.run(lambda: trio.leader() != full, ms_max=30_000)
        other = trio.leader()
        trio.machines[other].paused = True
        trio.pass_ms(3_000)
        trio.machines[other].paused = False
        trio.pass_ms(1_000)
        if trio.leader() == full:
            break
    else:
        raise AssertionError("the full node was never elected")
    trio.run(lambda: trio.leader() != full, ms_max=30_000)


@pytest.mark.slow
def test_leadership_with_all_disks_full_stays() -> None:
    trio = Trio()
    trio.leader()
    keep_full(trio, *NAMES)
    trio.pass_ms(5_000)
    leader, term = trio.leader(), trio.machines[NAMES[0]].node.host.hosted[SHARD].replica.term
    trio.pass_ms(60_000, 20)
    assert trio.leader() == leader
    assert trio.machines[leader].node.host.hosted[SHARD].replica.term == term


def test_leader_with_stalled_disk_transfers_leadership() -> None:
    """Its heartbeats continue, so it would stay leader, but it could acknowledge no write."""
    trio = Trio()
    leader = trio.leader()
    trio.machines[leader].slow_disk = True
    trio.ask(leader, write(1, Put(b"k", b"v")))
    trio.pass_ms(2_000)
    assert trio.leader() == leader
    trio.machines[leader].node.set_disk_state(full=False, hangs=True)
    trio.run(lambda: trio.leader() != leader)
    assert isinstance(trio.answer(trio.leader(), write(2, Put(b"k", b"w")))[0], Written)


def test_leader_with_stalled_disk_and_needed_vote_stays() -> None:
    """A vote must be on disk, so the shard would have no leader until then. Reads continue meanwhile."""
    trio = Trio()
    leader = trio.leader()
    trio.machines[trio.others(leader)[0]].paused = True
    trio.pass_ms(1_000)
    trio.machines[leader].slow_disk = True
    trio.ask(leader, write(1, Put(b"k", b"v")))
    for _ in range(400):
        trio.turn(10)
        trio.machines[leader].node.set_disk_state(full=False, hangs=True)
        assert trio.leads(leader)


def test_stopping_leader_with_needed_vote_waits_for_its_disk() -> None:
    """The transfer may be ordered before the fault of the disk is detected."""
    trio = Trio()
    leader = trio.leader()
    away, target = trio.others(leader)
    trio.machines[away].paused = True
    trio.pass_ms(1_000)
    trio.machines[leader].slow_disk = True
    trio.ask(leader, write(1, Put(b"k", b"v")))
    for _ in range(20):
        trio.pass_ms(100)
        assert order(trio, leader, target)
        assert trio.leads(leader)
    trio.machines[leader].slow_disk = False
    trio.run(lambda: trio.leader() == target)


def keep_the_lead(trio: Trio, leader: str) -> None:
    """Check that the leader stays for longer than a transfer may take."""
    for _ in range(300):
        trio.turn(10)
        assert trio.leads(leader)


def test_leadership_of_hibernating_shard_skips_failed_node() -> None:
    """The failure is not detected yet: a hibernating shard gets no messages, and the command arrives soon."""
    trio = Trio()
    leader = trio.leader()
    trio.run(lambda: trio.machines[leader].node.host.hosted[SHARD].replica.is_hibernating, ms_max=30_000)
    trio.pass_ms(10_000)
    target, _ = trio.others(leader)
    trio.machines[target].paused = True
    assert order(trio, leader, target)
    trio.pass_ms(200)  # the leader wakes and gets a lease
    keep_the_lead(trio, leader)


def test_leadership_with_unreported_stalled_disks_stays() -> None:
    """A shard without writes does not show the fault, and no replica could win an election."""
    trio = Trio()
    leader = trio.leader()
    for machine in trio.machines.values():
        machine.slow_disk = True
    assert order(trio, leader, trio.others(leader)[0])
    keep_the_lead(trio, leader)


def test_leadership_with_all_disks_stalled_stays() -> None:
    """The nodes may share one disk. Elections would only add to the delay, because a vote must be on disk, too."""
    trio = Trio()
    leader = trio.leader()
    trio.pass_ms(200)
    for machine in trio.machines.values():
        machine.slow_disk = True
    trio.ask(leader, write(1, Put(b"k", b"v")))
    for _ in range(400):
        trio.turn(5)
        trio.machines[leader].node.set_disk_state(full=False, hangs=True)
    assert trio.leader() == leader
    for machine in trio.machines.values():
        machine.slow_disk = False
    trio.run(lambda: bool(trio.answers[leader]), ms_max=100)


@pytest.mark.parametrize("disk", [{"full": True}, {"full": False, "hangs": True}], ids=["full", "hangs"])
@pytest.mark.interpreted
def test_led_shards_with_disk_fault_are_scanned_periodically(
    disk: dict[str, bool], monkeypatch: pytest.MonkeyPatch
) -> None:
    """One scan of 4,000 led shards takes 13 ms. Every 10 ms, that would leave no time for reads."""
    trio = Trio()
    node = trio.machines[trio.leader()].node
    leading, looks = LeaderDrain._leading, list[int]()

    def noted(self: LeaderDrain) -> list[LocalReplica[ShardStateMachine]]:
        looks.append(trio.now_ms)
        return leading(self)

    monkeypatch.setattr(LeaderDrain, "_leading", noted)
    for _ in range(100):
        trio.turn(10)
        node.set_disk_state(**disk)
    assert 8 <= len(looks) <= 12
