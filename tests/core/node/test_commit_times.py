"""What a leader promises about commit times, and which times a node follows (rules 95, 96 and 98)."""

import pytest
from msgspec.structs import replace

from tests.core.node.requests import read, rows, write
from tests.core.node.shard_clocks import transfer_to
from tests.core.node.three_nodes import CLUSTER, SHARD, Trio
from zkv.core.commit_times import later_by, time_at
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.protocol.frames import TimedRequestFrame
from zkv.core.protocol.messages import HeartbeatAck
from zkv.core.shard.changefeed.messages import Changes
from zkv.core.shard.changefeed.timed_messages import ReadTimedChanges
from zkv.core.shard.commands import Put, PutIf, Reason, Written
from zkv.wire import codec

WALL_MS = 1_800_000_000_000


class Timed(Trio):
    """A shard whose leader's time of day is ten seconds ahead of that of its followers."""

    def __init__(self, table=DOCUMENTS, protocol=8):
        self.table = table
        super().__init__()
        for machine in self.machines.values():
            machine.protocol = protocol
        self.name = self.leader()
        self.node = self.machines[self.name].node
        for name, machine in self.machines.items():
            machine.node.from_coordinator(HeartbeatAck(0, True, WALL_MS - 10_000 * (name != self.name)))

    def map(self):
        snapshot = super().map()
        return replace(snapshot, tables=(replace(snapshot.tables[0], name=self.table),))

    def send(self, *groups, time=1, read_time=0, to=None):
        """Send a frame with times, and return the replies that arrive soon."""
        name = to or self.name
        self.machines[name].inbox.append(codec.encode(TimedRequestFrame(CLUSTER, 1, groups, True, time, read_time)))
        self.pass_ms(100)
        replies, self.answers[name] = self.answers[name], []
        return replies

    def slow_disks(self, are_slow):
        for machine in self.machines.values():
            machine.slow_disk = are_slow


def poll(position=b"", since=0, until=0):
    return ReadTimedChanges(99, SHARD, 1, 5_000, b"", b"", b"", position, 60_000, since, until)


def test_forwarded_writes_are_later_than_what_their_client_has_seen():
    shard, seen = Timed(), time_at(WALL_MS + 20_000)
    [start] = shard.send(poll())
    group = write(1, PutIf(b"a", b"", 0), PutIf(b"b", b"", 0))
    [reply] = shard.send(group, time=seen, to=shard.others(shard.name)[0])
    assert seen < reply.times[1] < reply.times[2]
    assert shard.send(poll(start.position))[0].times == ((reply.times[1], 1), (reply.times[2], 2))


def test_time_from_the_far_future_is_ignored():
    [reply] = Timed().send(write(1, Put(b"a", b"")), time=2**64 - 1, read_time=2**64 - 1)
    assert time_at(WALL_MS) < reply.times[1] < time_at(WALL_MS + 1_000)


def test_received_time_counts_although_the_read_time_is_ignored():
    seen = time_at(WALL_MS + 20_000)
    [reply] = Timed().send(write(1, Put(b"a", b"")), time=seen, read_time=later_by(seen, 600_000))
    assert seen < reply.times[1] < later_by(seen, 1_000)


def test_older_client_gets_the_older_reply_and_its_write_has_a_time():
    shard = Timed()
    [start] = shard.send(poll())
    assert type(shard.answer(shard.name, write(1, Put(b"a", b"")))[0]) is Written
    assert shard.send(poll(start.position))[-1].times[0][0] > start.kept_after


@pytest.mark.parametrize("options", [{"table": "default"}, {"protocol": 7}])
def test_other_tables_and_shards_with_older_members_have_no_times(options):
    assert set(map(type, Timed(**options).send(write(1, Put(b"a", b"")), poll()))) == {Written, Changes}


def test_resolved_time_holds_under_the_next_leader():
    shard = Timed()
    [start] = shard.send(poll())
    shard.pass_ms(1_000)
    until = shard.node.clock.highest
    [page] = shard.send(poll(start.position, until=until))
    transfer_to(shard, other := shard.others(shard.name)[0])
    assert until <= page.resolved < shard.send(write(1, Put(b"a", b"")), to=other)[0].times[1]


def test_proposed_write_delays_the_resolved_time_and_later_reads_of_its_key():
    shard = Timed()
    [start] = shard.send(poll())
    shard.slow_disks(True)
    shard.send(write(1, Put(b"a", b"new")))
    time = shard.node.clock.highest
    groups = (poll(start.position, until=time), read(b"a"), replace(read(b"b"), id=7))
    assert [reply.id for reply in shard.send(*groups, read_time=time)] == [7]
    shard.slow_disks(False)
    replies = {reply.id: reply for reply in shard.send()}
    assert rows(replies[900])[0].value == b"new"
    assert replies[99].times[0][0] < time <= replies[99].resolved


def test_shard_without_a_stream_logs_no_tick_and_refuses_a_seek():
    shard = Timed()
    shard.send(write(1, Put(b"a", b"")))
    log, time = shard.node.host.hosted[SHARD].replica.log, later_by(shard.node.clock.highest, 2_000)
    last = log.last_index
    found, refused = shard.send(read(b"b"), poll(since=time), time=time, read_time=time)
    shard.pass_ms(1_200, 20)
    assert (rows(found), refused.reason, log.last_index) == ((None,), Reason.HISTORY_GONE, last)
