"""An event counts as a hit only if it takes effect on a shard while a use works there."""

from zkv.core.raft.messages import Membership
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import Partitioner
from zkv.ids import ShardId, TableId
from zkv.lab.sim.crossed.coverage import Coverage, Place, Shard
from zkv.lab.sim.crossed.matrix import DROP, EVENTS, LOCKS, REASONS, SPLIT, USES, Matrix

_INFO = ShardDescriptor(ShardId(1), TableId(1), b"", b"m", 1, Membership(1, (), ()), partitioner=Partitioner.RANGE)
LEFT = [Shard("orders", _INFO)]


def test_event_hits_only_the_uses_on_its_shards() -> None:
    coverage = Coverage()
    with coverage.using("ended", [Place("orders", b"a")]):
        pass
    with (
        coverage.using("row", [Place("orders", b"a")]),
        coverage.using("row", [Place("orders", b"b")]),
        coverage.using("table", [Place("orders")]),
        coverage.using("other shard", [Place("orders", b"z")]),
        coverage.using("other table", [Place("users", b"a")]),
    ):
        coverage.strike(SPLIT, LEFT)
    assert coverage.hits == {"row": {SPLIT: 1}, "table": {SPLIT: 1}}


def test_use_that_begins_during_an_event_counts_if_the_event_takes_effect() -> None:
    coverage = Coverage()
    for event in (SPLIT, DROP):
        with coverage.occurring(event, LEFT) as occurrence, coverage.using(LOCKS, [Place("orders", b"a")]):
            occurrence.took_effect = event == DROP
    assert coverage.hits == {LOCKS: {DROP: 1}}


def test_matrix_sums_runs_and_names_its_empty_cells() -> None:
    matrix = Matrix()
    for count in (2, 3):
        matrix.add({LOCKS: {SPLIT: count}})
    assert matrix.as_dict()[LOCKS][SPLIT] == 5
    assert next(line for line in matrix.lines() if line.startswith(LOCKS)).split()[1:3] == ["5", "0"]
    assert (LOCKS, SPLIT) not in matrix.empty_cells()
    assert len(matrix.empty_cells()) == len(USES) * len(EVENTS) - len(REASONS) - 1
