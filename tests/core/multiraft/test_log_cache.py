"""A voter that was down catches up with busy shards, with few snapshots."""

import pytest

from tests.core.node.requests import ME
from tests.core.node.three_nodes import NAMES, SHARD, Trio
from zkv import limits
from zkv.core.protocol import messages as m
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.commands import MAJORITY, Put, WriteGroup
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.ids import NodeId, ReplicaId, ShardId, TableId


class Busy:
    """Three nodes with several shards, and a load on them."""

    def __init__(self, shards: int) -> None:
        self.trio = Trio()
        self.trio.leader()
        self.shards = [SHARD]
        self.streams = 0  # most parallel streams from one node to another
        self.offers: set[int] = set()
        self._written = 0
        for number in range(1, shards):
            shard = ShardId(100 + number)
            voters = tuple(
                Member(ReplicaId(1_000 + 10 * number + place), NodeId(n), 1) for place, n in enumerate(NAMES)
            )
            info = ShardDescriptor(shard, TableId(1), b"", b"", 1, Membership(1, voters))
            for voter in voters:
                self.trio.machines[voter.node].node.from_coordinator(m.CreateReplica(1, voter.replica, info))
            self.shards.append(shard)
        self.trio.run(lambda: all(map(self.leader, self.shards)))

    def leader(self, shard: ShardId) -> str:
        """The leader of the shard, or ""."""
        running = (name for name in NAMES if not self.trio.machines[name].paused)
        return next((name for name in running if self.trio.leads(name, shard)), "")

    def write(self, shard: ShardId, size: int = 10_000) -> None:
        """Overwrite one row, without waiting for the reply."""
        self._written += 1
        number, leader = self._written, self.leader(shard)
        put = Put(b"%03d" % (number % 100), bytes(size))
        if leader:
            self.trio.queue(leader, WriteGroup(number, shard, 1, 5_000, ME, number, number, MAJORITY, False, (put,)))

    def go_on(self, ms: int, *, to: list[ShardId]) -> None:
        """Write one row to each of these shards every 20 ms, and count the snapshots."""
        for _ in range(ms // 20):
            for shard in to:
                self.write(shard)
            self.trio.turn(20)
            for machine in self.trio.machines.values():
                outgoing = machine.node.snapshot_streams._outgoing
                self.offers |= outgoing.keys()
                self.streams = max(self.streams, len(outgoing))

    def is_level(self, name: str) -> bool:
        """Whether the node has all but the last entries of every shard."""
        return all(
            self.trio.machines[name].node.host.hosted[shard].replica.last.index
            >= self.trio.machines[leader].node.host.hosted[shard].replica.last.index - 5
            for shard in self.shards
            if (leader := self.leader(shard))
        )


@pytest.mark.slow
def test_returning_node_catches_up_with_busy_shards(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LOG_CACHE_BYTES_PER_NODE_MAX", 200_000)
    monkeypatch.setattr(limits, "CATCH_UP_LOG_BYTES_MAX", 60_000_000)
    busy = Busy(8)
    busy.go_on(2_000, to=busy.shards)
    away = busy.trio.others(busy.leader(SHARD))[0]
    busy.trio.machines[away].paused = True
    busy.go_on(6_000, to=busy.shards)
    busy.trio.machines[away].inbox.clear()
    busy.trio.machines[away].paused = False
    for _ in range(60):
        busy.go_on(500, to=busy.shards)
        if busy.is_level(away):
            break
    else:
        raise AssertionError(f"not level after {len(busy.offers)} snapshots")
    assert len(busy.offers) <= 2 * len(busy.shards)
    assert busy.streams <= 2


def test_busy_shard_gets_most_of_the_log_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a restarted node would need a snapshot of it."""
    monkeypatch.setattr(limits, "LOG_CACHE_BYTES_PER_NODE_MAX", 1_000_000)
    busy = Busy(10)
    busy.go_on(6_000, to=[SHARD])
    for machine in busy.trio.machines.values():
        tail = machine.node.host.hosted[SHARD].replica.tail_bytes
        assert 300_000 < tail < 1_100_000
