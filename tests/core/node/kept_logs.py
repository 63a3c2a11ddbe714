"""Three node cores whose kept logs have real files on simulated disks."""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.core.node.requests import ME
from tests.core.node.three_nodes import NAMES, SHARD, Trio
from zkv.core.multiraft.kept_log import Contents
from zkv.core.node.turn_contract import Turn
from zkv.core.raft.messages import AppendRequest
from zkv.core.raft.replica import Replica
from zkv.core.shard.commands import MAJORITY, Put, WriteGroup, Written
from zkv.core.snapshot.messages import SnapshotOffer
from zkv.ids import ShardId
from zkv.lab.sim.environment.disk import SimulatedDisk
from zkv.lab.sim.faults.swarm import small_limits
from zkv.storage.kept_files import KeptFiles

LIMITS = {
    "LOG_CACHE_BYTES_PER_NODE_MAX": 40_000,
    "APPEND_BYTES_MAX": 4_000,
    "INFLIGHT_BYTES_PER_PEER_MAX": 10_000,
    "KEPT_LOG_FILE_BYTES": 10_000,
    "LAG_BYTES_MAX": 10_000,
    "BULK_WRITE_BYTES": 2_000,
}


class KeepingTrio(Trio):
    """`first` leads at the start. `offers` counts the offers of snapshots, and `streamed` the entries from the disk."""

    def __init__(self) -> None:
        super().__init__()
        self.bytes_max = 10_000_000
        self.offers = self.streamed = self.sequence = 0
        self.disks = {name: SimulatedDisk(random.Random(1)) for name in NAMES}
        self.files: dict[str, KeptFiles] = {}
        self._loaded: dict[str, Contents] = {}
        for name in NAMES:
            self._attach(name)
        self.watch = self._after_turn
        self.first = self.leader()
        self.second, self.third = self.others(self.first)
        self.pass_ms(100)

    def replica(self, name: str, shard: ShardId = SHARD) -> Replica:
        return self.machines[name].node.host.hosted[shard].replica

    def put(self, key: bytes, size: int, shard: ShardId = SHARD) -> WriteGroup:
        self.sequence += 1
        version = self.machines[self.first].node.host.hosted[shard].machine.descriptor.range_version
        put = Put(key, random.Random(self.sequence).randbytes(size))
        return WriteGroup(self.sequence, shard, version, 5_000, ME, self.sequence, 1, MAJORITY, False, (put,))

    def write(self, count: int, shard: ShardId = SHARD, prefix: bytes = b"a") -> None:
        """Write rows of 1,000 bytes, one in each entry."""
        leader = next(name for name in NAMES if self.leads(name, shard))
        for _ in range(count):
            (reply,) = self.answer(leader, self.put(prefix + b"%d" % self.sequence, 1_000, shard))
            assert isinstance(reply, Written)

    def isolate(self, name: str) -> None:
        for other in self.others(name):
            self.cut(name, other)

    def restart(self, name: str) -> None:
        """Restart the node after a checkpoint, so that its log has no applied entry."""
        assert self.machines[name].checkpoint()
        self.turn()
        self.crash(name)
        self._attach(name)

    def catch_up(self, name: str, *shards: ShardId) -> None:
        """Reconnect all nodes, and wait until this one has the same rows as the second."""
        self.heal()
        self.pass_ms(200)
        for shard in shards or (SHARD,):
            self.run(
                lambda shard=shard: self.replica(name, shard).applied == self.replica(self.second, shard).last.index
            )
        own, expected = (sorted(row for _, row in self.machines[n].rows.scan(b"r", b"s")) for n in (name, self.second))
        assert own == expected != []

    def _attach(self, name: str) -> None:
        self.files[name], self._loaded[name] = KeptFiles(self.disks[name], Path("log"), 1), {}
        self.machines[name].node.host.log_cache.kept.load(self.files[name].scan(), self.bytes_max)

    def _after_turn(self, name: str, turn: Turn) -> None:
        work = self.machines[name].node.host.log_cache.kept.exchange(self._loaded[name], self.bytes_max)
        self._loaded[name] = {} if work is None else self.files[name].run(work)
        for messages in turn.effects.bulk.values():
            self.offers += sum(isinstance(one, SnapshotOffer) for one in messages)
            self.streamed += sum(len(one.entries) for one in messages if isinstance(one, AppendRequest))


@contextmanager
def keeping_trio() -> Iterator[KeepingTrio]:
    """Yield a cluster whose memory holds the entries of about 40 rows."""
    with small_limits(LIMITS):
        yield KeepingTrio()
