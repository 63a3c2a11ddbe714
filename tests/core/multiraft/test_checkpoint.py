"""A restart from a checkpoint restores all that the replicas have acknowledged (rule 5)."""

import random

import pytest

from tests.core.node.three_nodes import NAMES, RIGHT, SHARD, Trio
from zkv.core.protocol import messages as m
from zkv.core.raft.messages import HardState
from zkv.core.shard.commands import Put, WriteGroup
from zkv.ids import ShardId

pytestmark = pytest.mark.rule(5)

ME = b"\0\0\0\0\0\x09" + b"client-one"


def put(number: int, key: bytes, shard: ShardId = SHARD, range_version: int = 1) -> WriteGroup:
    return WriteGroup(number, shard, range_version, 5_000, ME, number, 1, -1, False, (Put(key, b"v"),))


@pytest.fixture
def trio() -> Trio:
    """n1 leads. It has two committed entries, and one that is only on its own disk."""
    trio = Trio()
    leader = trio.leader()
    trio.answer(leader, put(1, b"a"))
    trio.pass_ms(300)
    for other in trio.others(leader):
        trio.machines[other].slow_disk = True
    trio.ask(leader, put(2, b"b"))
    trio.pass_ms(20)
    return trio


def checkpoint(trio: Trio, name: str) -> None:
    """Flush the engine and replace the log with a checkpoint."""
    assert trio.machines[name].checkpoint()


@pytest.mark.rule(3)
def test_raft_state_survives_checkpoint(trio: Trio) -> None:
    leader = trio.leader()
    checkpoint(trio, leader)
    replica = trio.machines[leader].node.host.hosted[SHARD].replica
    found = trio.machines[leader].recovered()[replica.id]
    assert found.hard_state == HardState(replica.term, replica.id), "the leader has voted for itself"
    assert found.start[0] == replica.applied
    assert found.commit == replica.committed == replica.last.index - 1
    assert found.entries == list(replica.suffix(replica.applied))
    assert len(found.entries) == 1


def test_vote_of_follower_survives_checkpoint(trio: Trio) -> None:
    leader = trio.leader()
    vote = trio.machines[leader].node.host.hosted[SHARD].replica
    for name in trio.others(leader):
        before = trio.machines[name].recovered()
        checkpoint(trio, name)
        after = trio.machines[name].recovered()
        assert {replica: held.hard_state for replica, held in after.items()} == {
            replica: held.hard_state for replica, held in before.items()
        }
    assert any(
        held.hard_state.vote == vote.id
        for name in trio.others(leader)
        for held in trio.machines[name].recovered().values()
    )


def test_checkpoint_starts_at_applied_index_before_flush(trio: Trio) -> None:
    leader = trio.leader()
    machine = trio.machines[leader]
    points = machine.node.host.checkpoint_points()
    for other in trio.others(leader):
        trio.machines[other].slow_disk = False
    trio.pass_ms(100)
    replica = machine.node.host.hosted[SHARD].replica
    assert replica.applied > points[replica.id].index, "entries were applied while the engine was flushed"
    batch = machine.node.host.checkpoint(points)
    assert batch is not None
    assert [(item.start, [entry.index for entry in item.entries]) for item in batch.items] == [
        (points[replica.id], [replica.applied])
    ]


def test_restart_from_checkpoints_keeps_acknowledged_writes(trio: Trio) -> None:
    for other in trio.others(trio.leader()):
        trio.machines[other].slow_disk = False
    trio.pass_ms(100)
    for name in NAMES:
        checkpoint(trio, name)
        trio.crash(name)
    leader = trio.leader()
    trio.answer(leader, put(3, b"c"))
    machine = trio.machines[leader]
    rows = machine.rows.scan(*machine.node.host.hosted[SHARD].machine.row_ranges()[0])  # type: ignore[union-attr]  # it leads
    assert [key[9:] for key, _ in rows] == [b"a", b"b", b"c"]


def test_checkpoint_includes_late_entries_and_deletion_of_replica(trio: Trio) -> None:
    """Its tombstone is on disk. Its deletion from the log waits after its last entries."""
    leader = trio.leader()
    name = trio.others(leader)[0]
    machine = trio.machines[name]
    trio.ask(leader, put(3, b"c"))
    trio.pass_ms(20)
    replica = machine.node.host.hosted[SHARD].replica
    machine.node.from_coordinator(m.DropShard(1, SHARD, replica.id))
    trio.turn()
    trio.finish_flush(name)
    assert not machine.checkpoint(), "its entries would follow the checkpoint"
    trio.turn()
    checkpoint(trio, name)
    assert machine.recovered() == {}
    trio.crash(name)
    assert not machine.node.host.hosted


@pytest.mark.parametrize("seed", range(20))
def test_restart_at_any_point_of_table_drop_succeeds(seed: int) -> None:
    """Writes with slow disks, checkpoints before a waiting batch, and power cuts soon after."""
    rng, trio = random.Random(seed), Trio()
    leader = trio.leader()
    dropped_at = rng.randrange(10, 20)
    for number in range(1, dropped_at + rng.randrange(2, 10)):
        trio.ask(leader, put(number, b"a"))
        for machine in trio.machines.values():
            machine.slow_disk = rng.random() < 0.7
            held = machine.node.host.hosted.get(SHARD)
            if number >= dropped_at and held is not None:
                machine.node.from_coordinator(m.DropShard(1, SHARD, held.replica.id))
        before = {name: machine.in_flight for name, machine in trio.machines.items()}
        trio.turn()
        for name, machine in trio.machines.items():
            if machine.in_flight is not before[name] and rng.random() < 0.3:
                machine.checkpoint()
    for name, machine in trio.machines.items():
        machine.slow_disk = False
        trio.finish_flush(name)
        trio.crash(name)
        trio.pass_ms(20)
        assert machine.recovered() == {}, "the deletion is in the log, too"


@pytest.fixture
def parted() -> Trio:
    """The shard is split, the new shard acknowledges a write, and all nodes lose power."""
    trio = Trio()
    trio.split(b"m")
    trio.answer(trio.leader(), put(1, b"x", RIGHT, 2))
    for name in NAMES:
        trio.crash(name)
        assert RIGHT not in trio.machines[name].node.host.hosted, "no engine was flushed since the split"
    return trio


def all_have_it(trio: Trio) -> None:
    """Wait until all nodes have the new shard with its acknowledged write."""
    trio.run(lambda: any(trio.leads(name, RIGHT) for name in NAMES))
    for machine in trio.machines.values():
        host = machine.node.host
        trio.run(lambda host=host: host.hosted[RIGHT].replica.applied >= 3)  # type: ignore[misc]  # it binds what it names
        held = host.hosted[RIGHT].machine
        assert held is not None
        assert [key[9:] for key, _ in machine.rows.scan(*held.row_ranges()[0])] == [b"x"]


def test_node_after_restart_registers_with_split_children(parted: Trio) -> None:
    said: list[m.Register] = []
    parted.watch = lambda _, turn: said.extend(one for one in turn.coordinator if isinstance(one, m.Register))
    parted.run(lambda: len(said) >= len(NAMES))
    assert [{report.info.shard for report in word.reports} for word in said[: len(NAMES)]] == [{SHARD, RIGHT}] * 3


def test_drop_after_restart_waits_for_pending_split(parted: Trio) -> None:
    node = parted.machines["n1"].node
    node.tick(parted.now_ms)
    node.from_coordinator(m.DropShard(1, SHARD, node.host.hosted[SHARD].replica.id))
    all_have_it(parted)


def test_pending_split_child_survives_checkpoint(parted: Trio) -> None:
    for name in NAMES:
        checkpoint(parted, name)
        parted.crash(name)
    all_have_it(parted)
