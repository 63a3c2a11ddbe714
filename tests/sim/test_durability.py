"""What a replica acknowledges must be on its disk: in the log, or in the flushed state of the engine."""

import random

import pytest

from zkv.core.raft.messages import AppendReply
from zkv.core.shard import records
from zkv.core.shard.key_layout import prefixed_key
from zkv.ids import ReplicaId, ShardId
from zkv.lab.sim.environment.storage import SimulatedDataDir
from zkv.lab.sim.environment.world import InvariantViolation
from zkv.lab.sim.processes.durability import check_durable

REPLICA = ReplicaId(78)


def test_entry_in_flushed_snapshot_is_durable() -> None:
    folder = SimulatedDataDir(1, random.Random(1))
    messages = [AppendReply(ShardId(3), REPLICA, ReplicaId(60), 3, True, 10, 0, 0, 1, 5)]
    folder.engine.apply({prefixed_key(b"a", REPLICA): records.encode(records.Applied(10, 3, 0, bytes(6)))})
    with pytest.raises(InvariantViolation, match="78 acknowledges entry 10 before that is on its disk"):
        check_durable(messages, folder)
    folder.engine.flush()
    check_durable(messages, folder)
    folder.engine.apply({prefixed_key(b"a", REPLICA): records.encode(records.Applied(11, 3, 0, bytes(6)))})
    check_durable(messages, folder)
