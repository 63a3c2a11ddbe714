"""A node that starts without a coordinator gives its commits the cluster's time of day (rule 98)."""

import pytest
from msgspec.structs import replace

from tests.core.node.requests import write
from tests.core.node.shard_clocks import transfer_to
from tests.core.node.three_nodes import SHARD, Trio
from zkv.core.cluster_clock import Reading
from zkv.core.commit_times import wall_ms_at
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.protocol.messages import HeartbeatAck
from zkv.core.shard.changefeed.timed_messages import ReadTimedChanges
from zkv.core.shard.commands import Put

pytestmark = pytest.mark.rule(98)

OFFSET_MS = 1_800_000_000_000  # of the time of day from the monotonic clock


class Watched(Trio):
    """A shard of documents that keeps its changes. Its last entry is an hour old."""

    def __init__(self, host):
        self.host = host
        super().__init__()
        leader = self.leader()
        self.tell_time(OFFSET_MS - 3_600_000)
        self.answer(leader, ReadTimedChanges(99, SHARD, 1, 5_000, b"", b"", b"", b"", 60_000, 0, 0))
        self.pass_ms(300)
        self.tell_time(OFFSET_MS)

    def map(self):
        old = super().map()
        nodes = tuple(replace(one, address=f"{self.host or one.node}:{port}") for port, one in enumerate(old.nodes, 1))
        return replace(old, nodes=nodes, tables=(replace(old.tables[0], name=DOCUMENTS),))

    def tell_time(self, offset_ms):
        for machine in self.machines.values():
            machine.node.from_coordinator(HeartbeatAck(0, True, offset_ms + self.now_ms))

    def restart(self, name, ahead_s):
        self.machines[name].checkpoint()
        self.crash(name)
        clock = self.machines[name].node.clock
        clock.read_own = lambda: Reading(name, self.host or name, (OFFSET_MS + self.now_ms) / 1_000 + ahead_s)


@pytest.mark.parametrize(("host", "errors_s"), [("", [600]), ("", [600, 0, 0]), ("", [-600, 0, 0]), ("one", [0, 0, 0])])
def test_restarted_leader_has_the_time_of_day(host, errors_s):
    shard = Watched(host)
    first = shard.others(shard.leader())[0]
    for name, ahead_s in zip([first, *shard.others(first)], errors_s, strict=False):
        shard.restart(name, ahead_s)
    if shard.leader() != first:
        transfer_to(shard, first)
    shard.answer(first, write(1, Put(b"a", b"")))
    time = shard.machines[first].node.host.hosted[SHARD].machine.times.last
    assert abs(wall_ms_at(time) - OFFSET_MS - shard.now_ms) < 1_000
