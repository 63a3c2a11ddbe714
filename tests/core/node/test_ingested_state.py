"""Nodes whose engines ingest sorted rows keep their rows and derived data through a split and power cuts."""

import random

import pytest
from msgspec import structs

from tests.core.node import three_nodes
from tests.core.node.shard_clocks import batch
from tests.core.node.three_nodes import NAMES, RIGHT, SHARD, Machine, Trio
from tests.storage.model_engine import BlockMemtable, ModelEngine
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Put, Written
from zkv.lab.sim.checkers.derived_data import derived_errors
from zkv.storage.memtable import InlineExecutor


class IngestingMachine(Machine):
    """A node with an IngestingMemtable. A restart keeps only what its engine has made durable."""

    engine: ModelEngine | None = None

    def boot(self, now_ms: int) -> None:
        before, self.engine = self.engine, ModelEngine(random.Random(1))
        if before is not None:
            self.engine.apply(before.durable)
            self.engine.flush()
            self.engine.ingestions = before.ingestions
        self.rows = BlockMemtable(
            self.engine, InlineExecutor(), self.engine, generation_rows=30, piece_rows=16, clock=lambda: 0.0
        )
        self.inbox.clear()
        super().boot(now_ms)


@pytest.mark.parametrize("seed", [0, *[pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 10)]])
def test_power_cuts_around_a_split_lose_and_repeat_no_write(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(three_nodes, "Machine", IngestingMachine)
    rng, trio, versions = random.Random(seed), Trio(), {}
    trio.watch = lambda name, turn: rng.random() < 0.3 and trio.machines[name].rows.run_background_work()
    leader, shard, split_step = trio.leader(), SHARD, rng.randrange(4, 12)
    for step in range(20):
        if step == split_step:
            trio.pass_ms(1_000, step_ms=20)
            trio.split(b"0050")
            shard = RIGHT
        keys = [b"%04d" % number for number in range(20 * step, 20 * step + 20)]
        group = batch(20 * step + 1, PutWithTtl(keys[0], b"", 600_000), *[Put(key, bytes(500)) for key in keys[1:]])
        own = trio.machines[leader].node.host.hosted[shard].machine.descriptor
        (reply,) = trio.answer(leader, structs.replace(group, shard=shard, range_version=own.range_version))
        assert isinstance(reply, Written)
        versions.update(zip(keys, reply.results, strict=True))
        if rng.random() < 0.3:
            machine = trio.machines[rng.choice(trio.others(leader))]
            machine.boot(trio.now_ms)
            trio.tell_map(machine)
    for name in NAMES:
        trio.machines[name].boot(trio.now_ms)
    trio.pass_ms(5_000, step_ms=50)
    for machine in trio.machines.values():
        stored = {key[-4:]: int.from_bytes(row[:8], "big") for key, row in machine.rows.scan(b"r", b"s")}
        assert (stored, set(machine.node.host.hosted), derived_errors(machine.node)) == (versions, {SHARD, RIGHT}, [])
        assert machine.engine.ingestions
