"""A node whose disk was set back to an older state of itself."""

import copy

import pytest

from tests.core.node.three_nodes import SHARD, Trio
from zkv.core.multiraft.multiraft import LostStateError
from zkv.core.raft.replica import Role
from zkv.core.shard.commands import Put, WriteGroup, Written

pytestmark = pytest.mark.rule(1)

CLIENT_ID = b"\0\0\0\0\0\x09" + b"client-one"


def write(trio: Trio, leader: str, number: int) -> None:
    group = WriteGroup(number, SHARD, 1, 5_000, CLIENT_ID, number, 1, -1, False, (Put(b"k%d" % number, b"v"),))
    assert isinstance(trio.answer(leader, group)[0], Written)


@pytest.mark.parametrize("is_busy", [True, False])
def test_node_with_older_disk_stops(*, is_busy: bool) -> None:
    trio = Trio()
    leader = trio.leader()
    write(trio, leader, 1)
    trio.pass_ms(100)
    machine = trio.machines[trio.others(leader)[0]]
    flushed, rows = list(machine.flushed), copy.deepcopy(machine.rows)
    for number in range(2, 8):
        write(trio, leader, number)
    trio.pass_ms(200)
    machine.flushed, machine.rows = flushed, rows
    machine.inbox.clear()
    machine.boot(trio.now_ms)
    trio.tell_map(machine)
    if is_busy:
        write(trio, leader, 8)
    with pytest.raises(LostStateError, match=r"set back to an older state: replica .* acknowledged entry"):
        trio.pass_ms(1_000)


def test_later_leader_notices_older_disk() -> None:
    """Idle groups hibernate. By then, each member knows that the others have all entries."""
    trio = Trio()
    former = trio.leader()
    write(trio, former, 1)
    machine, successor = (trio.machines[name] for name in trio.others(former))
    flushed, rows = list(machine.flushed), copy.deepcopy(machine.rows)
    for number in range(2, 8):
        write(trio, former, number)
    trio.run(lambda: successor.node.host.hosted[SHARD].replica.is_hibernating)
    trio.machines[former].paused = True
    machine.flushed, machine.rows = flushed, rows
    machine.inbox.clear()
    machine.boot(trio.now_ms)
    trio.tell_map(machine)
    with pytest.raises(LostStateError, match=r"set back to an older state: replica .* acknowledged entry"):
        trio.pass_ms(5_000)
    assert successor.node.host.hosted[SHARD].replica.role is Role.LEADER


def test_restarted_node_with_whole_disk_goes_on() -> None:
    trio = Trio()
    leader = trio.leader()
    for number in range(1, 30):
        write(trio, leader, number)
        if number % 5 == 0:
            trio.crash(trio.others(leader)[number % 2])
    trio.pass_ms(1_000)
