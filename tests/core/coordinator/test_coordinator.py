"""A coordinator with its rows: restarts, and data directories of older versions."""

import random

import msgspec

from zkv.core.coordinator.coordinator import Coordinator
from zkv.core.protocol.coordinator_group import CoordinatorInfo
from zkv.core.raft.election import FOREVER_MS
from zkv.core.raft.messages import LogBatch
from zkv.core.raft.ready import Timing
from zkv.core.shard.key_layout import row_key
from zkv.ids import NodeId, ReplicaId
from zkv.storage.memory import MemoryEngine
from zkv.storage.replay import RecoveredReplica, Replay
from zkv.wire import codec

ALONE = (CoordinatorInfo(NodeId("c1"), "c1:1", "c1:2"),)


class SingleCoordinator:
    """One coordinator with a disk that flushes within the turn."""

    def __init__(self) -> None:
        self.rows = MemoryEngine()
        self.log: list[bytes] = []
        self.now_ms = 1_000_000

    def start(self) -> None:
        self.core = Coordinator(NodeId("c1"), 7, self.rows, random.Random(1), Timing(), given=ALONE)
        self.core.load(self._recovered(), self.now_ms)

    def _recovered(self) -> dict[ReplicaId, RecoveredReplica]:
        replay = Replay()
        for batch in self.log:
            replay.apply(msgspec.msgpack.decode(batch, type=LogBatch))
        replay.check()
        return replay.replicas

    def run(self, turns: int = 50) -> None:
        for _ in range(turns):
            self.now_ms += 20
            self.core.tick(self.now_ms)
            effects = self.core.turn().effects
            if effects.log is not None:
                self.log.append(codec.encode(effects.log))
                self.core.host.persisted()
            self.rows.apply(effects.changes)
            if effects.flush_engine:
                self.rows.flush()
                self.core.host.engine_flush_begins()
                self.core.host.engine_flushed()

    def old_rows(self) -> dict[bytes, bytes]:
        """Return the rows outside of any space, where older versions stored the state."""
        return dict(self.rows.scan(b"c", b"d"))


def test_restart_restores_map() -> None:
    office = SingleCoordinator()
    office.start()
    office.run()
    before = office.core.state.map.snapshot()
    assert before.version > 0
    assert before.coordinators == ("c1:1",)
    office.start()
    assert office.core.state.map.snapshot() == before
    office.run()
    assert office.core.leadership.has_lease


def test_single_coordinator_wakes_for_no_heartbeats() -> None:
    office = SingleCoordinator()
    office.start()
    office.run()
    assert office.core.hosted is not None
    assert office.core.hosted.replica.next_deadline_ms() == FOREVER_MS


def test_rows_without_space_are_migrated() -> None:
    office = SingleCoordinator()
    office.start()
    office.run()
    before = office.core.state.map.snapshot()
    hosted = office.core.hosted
    assert hosted is not None
    assert hosted.machine is not None
    prefix = row_key(hosted.machine.space, b"")
    for key, value in list(office.rows.scan(*hosted.machine.row_slices()[0])):
        office.rows.apply({key: None, key[len(prefix) :]: value})
    assert office.old_rows()
    for _ in range(2):
        office.start()
        assert office.core.state.map.snapshot() == before
        office.run()
        assert office.old_rows() == {}
