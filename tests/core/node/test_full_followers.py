"""A follower with a full disk gets what frees its space, and nothing that takes the rest of it (rule 6)."""

import pytest

from tests.core.node.requests import results, write
from tests.core.node.three_nodes import SHARD, Trio
from zkv import limits
from zkv.core.node.turn_contract import NodeConditions, Turn
from zkv.core.shard.commands import Delete, Put

KEYS = [b"row%d" % number for number in range(8)]


def applied(trio: Trio, name: str) -> int:
    machine = trio.machines[name].node.host.hosted[SHARD].machine
    assert machine is not None
    return machine.applied.index


def with_full_follower() -> tuple[Trio, str, str, str]:
    """A cluster with some rows, and the names of its leader, its follower with space, and its full follower."""
    trio = Trio()
    leader = trio.leader()
    other, full = trio.others(leader)
    results(trio.answer(leader, write(1, *[Put(key, bytes(1_000)) for key in KEYS]))[0])

    def end_turn(name: str, turn: Turn) -> None:
        trio.machines[name].node.set_disk_state(full=name == full)

    trio.watch = end_turn
    trio.pass_ms(7_000, 50)
    return trio, leader, other, full


def transfer(trio: Trio, leader: str, target: str) -> bool:
    host = trio.machines[leader].node.host
    return host.activate(host.hosted[SHARD]).transfer_leadership(
        trio.machines[target].node.host.hosted[SHARD].replica.id
    )


@pytest.mark.rule(6)
def test_full_follower_catches_up_once_the_shard_has_shrunk() -> None:
    trio, leader, _, full = with_full_follower()
    held = applied(trio, full)
    results(trio.answer(leader, write(9, Put(b"more", bytes(1_000))))[0])
    trio.pass_ms(7_000, 50)
    assert applied(trio, full) == held < applied(trio, leader)
    results(trio.answer(leader, write(10, *map(Delete, KEYS[:4])))[0])
    trio.run(lambda: applied(trio, full) == applied(trio, leader), step_ms=50)
    held = applied(trio, full)
    results(trio.answer(leader, write(14, Put(b"again", bytes(1_000))))[0])
    trio.pass_ms(3_000, 50)
    assert applied(trio, full) == held


@pytest.mark.rule(6)
def test_snapshot_waits_while_its_receiver_needs_the_space(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LOG_CACHE_BYTES_PER_NODE_MAX", 200)
    trio = Trio()
    leader = trio.leader()
    lagging = trio.others(leader)[0]
    trio.machines[lagging].conditions = NodeConditions(refuses_snapshots=True)
    trio.pass_ms(100)
    trio.machines[lagging].paused = True
    for number, key in enumerate(KEYS, 1):
        results(trio.answer(leader, write(number, Put(key, bytes(1_000))))[0])
        trio.pass_ms(200, 50)
    trio.machines[lagging].inbox.clear()
    trio.machines[lagging].paused = False
    size = trio.machines[lagging].rows.size_bytes()
    trio.pass_ms(8_000, 50)
    assert trio.machines[lagging].rows.size_bytes() < size + 1_000
    trio.machines[lagging].conditions = NodeConditions()
    trio.run(lambda: applied(trio, lagging) == applied(trio, trio.leader()), ms_max=60_000, step_ms=50)


def test_new_leader_lets_a_full_follower_catch_up_with_an_emptied_shard() -> None:
    trio, leader, other, full = with_full_follower()
    trio.cut(leader, full)
    trio.cut(other, full)
    results(trio.answer(leader, write(9, Put(b"more", b"")))[0])
    results(trio.answer(leader, write(10, *map(Delete, [*KEYS, b"more"])))[0])
    assert transfer(trio, leader, other)
    trio.run(lambda: trio.leads(other))
    trio.pass_ms(7_000, 50)
    trio.heal()
    trio.run(lambda: applied(trio, full) == applied(trio, other), ms_max=30_000, step_ms=50)


def test_full_follower_gets_no_leadership_while_it_catches_up() -> None:
    trio, leader, _, full = with_full_follower()
    trio.lost = lambda source, target, message: target == full and bool(getattr(message, "entries", None))
    results(trio.answer(leader, write(9, *map(Delete, KEYS)))[0])
    trio.pass_ms(7_000, 50)
    assert not transfer(trio, leader, full)
