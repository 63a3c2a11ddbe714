"""What a leader promises about commit times, and which times a node follows (rules 95, 96 and 98)."""

import pytest
from msgspec.structs import replace

from tests.core.node.requests import read, rows, write
from tests.core.node.shard_clocks import transfer_to
from tests.core.node.three_nodes import CLUSTER, RIGHT, SHARD, Trio
from tests.core.node.users import POLICY, TOKEN, adopt
from tests.core.shard.atomic_groups import atomic_group
from zkv import limits
from zkv.core.commit_times import later_by, time_at
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.node.times.node_clock import NodeClock
from zkv.core.node.times.peer_clocks import PeerClocks
from zkv.core.protocol.access_messages import UserRequest
from zkv.core.protocol.frames import TimedRequestFrame
from zkv.core.protocol.messages import HeartbeatAck, PromoteReplica
from zkv.core.shard.changefeed.messages import Changes
from zkv.core.shard.changefeed.timed_messages import ReadTimedChanges
from zkv.core.shard.commands import MAJORITY, Put, PutIf, Reason, Written
from zkv.core.shard.read_views.messages import PauseWrites, WritesPaused
from zkv.core.shard.recovery import RECOVERY_STEP
from zkv.core.shard.transactions.records import CommitShard, Participant, TransactionId, masked
from zkv.wire import codec

pytestmark = pytest.mark.rule(95, 96, 98)

WALL_MS = 1_800_000_000_000
TRANSACTION = TransactionId(bytes(5) + b"aclient id!", 100)


class Timed(Trio):
    """A shard whose leader's time of day is ten seconds ahead of that of its followers."""

    def __init__(self, table=DOCUMENTS):
        self.table = table
        super().__init__()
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


def test_time_from_the_far_future_is_ignored_if_no_node_confirms_it():
    shard, group = Timed(), write(1, Put(b"a", b""))
    shard.send(group, time=2**64 - 1)
    shard.pass_ms(3_000, 50)
    [reply] = shard.send(group, time=2**64 - 1, read_time=2**64 - 1)
    assert time_at(WALL_MS) < reply.times[1] < time_at(WALL_MS + 4_000)


@pytest.mark.parametrize("is_forwarded", [False, True])
@pytest.mark.parametrize("ahead_ms", [0, 600_000])
def test_write_is_later_than_a_far_time_that_only_another_node_knows(is_forwarded, ahead_ms):
    shard, seen, group = Timed(), time_at(WALL_MS + 600_000), write(1, Put(b"a", b""))
    informed, other = shard.others(shard.name)
    shard.machines[informed].node.from_coordinator(HeartbeatAck(0, True, WALL_MS + ahead_ms, seen))
    to = other if is_forwarded else shard.name
    assert [one.reason for one in shard.send(group, read(b"a"), time=seen, to=to)] == [Reason.OVERLOADED] * 2
    seen = later_by(seen, 1_000 if ahead_ms else 1)  # the client has got further replies
    assert shard.send(group, time=seen, to=to)[0].times[1] > seen


@pytest.mark.interpreted  # a compiled node calls PeerClocks.receive directly
@pytest.mark.parametrize("answers", ["coordinator", "peers"])
def test_far_time_is_not_ignored_while_an_answer_is_missing(monkeypatch, answers):
    shard, group, far = Timed(), write(1, Put(b"a", b"")), time_at(WALL_MS + 600_000)
    silent, receive = shard.machines[shard.others(shard.name)[0]].node.periodic_work.peer_clocks, PeerClocks.receive
    monkeypatch.setattr(PeerClocks, "receive", lambda self, *given: self is silent or receive(self, *given))
    earlier = shard.node.clock.asked
    shard.send(group, time=far)
    shard.pass_ms(4_000, 50)
    shard.node.from_coordinator(HeartbeatAck(earlier, True, WALL_MS))
    assert shard.send(group, time=far)[0].reason == Reason.OVERLOADED
    if answers == "peers":
        monkeypatch.undo()
        shard.send(group, time=far)
    else:
        shard.node.clock.asked += 1
        shard.node.from_coordinator(HeartbeatAck(shard.node.clock.asked, True, WALL_MS))
    assert shard.send(group, time=far)[0].times[1] < far


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_ignored_read_time_is_unpromised_only_for_its_client(is_forwarded):
    shard, far, frames = Timed(), time_at(WALL_MS + 600_000), []
    shard.send(poll())
    shard.watch = lambda _, turn: frames.extend(frame for _, frame in turn.answers)
    shard.send(read(b"a"), read_time=far, to=shard.others(shard.name)[0] if is_forwarded else shard.name)
    assert frames[0].unpromised == far
    assert not any(one.node.clock.unpromised for one in shard.machines.values())


def test_far_time_does_not_delay_other_tables():
    assert type(Timed("default").send(write(1, Put(b"a", b"")), time=2**64 - 1)[0]) is Written


def test_received_time_counts_although_the_read_time_is_ignored():
    seen = time_at(WALL_MS + 20_000)
    [reply] = Timed().send(write(1, Put(b"a", b"")), time=seen, read_time=later_by(seen, 600_000))
    assert seen < reply.times[1] < later_by(seen, 1_000)


def test_older_client_gets_the_older_reply_and_its_write_has_a_time():
    shard = Timed()
    [start] = shard.send(poll())
    assert type(shard.answer(shard.name, write(1, Put(b"a", b"")))[0]) is Written
    assert shard.send(poll(start.position))[-1].times[0][0] > start.kept_after


def test_other_tables_have_no_times():
    shard = Timed("default")
    shard.pass_ms(300)
    assert set(map(type, shard.send(write(1, Put(b"a", b"")), poll()))) == {Written, Changes}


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


def with_lock():
    """Return a watched shard with a prepared write of "a", and a read time. The commit shard keeps no changes."""
    shard = Timed()
    shard.split(b"m")
    shard.send(replace(poll(), range_version=2))
    home = CommitShard(1, b"z", 100, 1)
    shard.send(atomic_group(1, SHARD, 2, 5_000, TRANSACTION.client, 1, 1, MAJORITY, False, (Put(b"a", b""),), home))
    return shard, later_by(shard.node.clock.highest, 2_000)


def commit():
    head = (2, RIGHT, 2, 5_000, *TRANSACTION, 1, MAJORITY, False)
    return atomic_group(*head, (Put(b"z", b""),), None, (Participant(1, b"a", b"b"),))


def locked_read():
    return replace(read(b"a"), range_version=2)


@pytest.mark.parametrize("is_snapshot", [False, True])
def test_transaction_that_a_read_has_missed_is_later_under_the_next_leader(is_snapshot):
    shard, time = with_lock()
    if is_snapshot:
        pauses = [PauseWrites(one, one, 2, 400, 7) for one in (SHARD, RIGHT)]
        assert list(map(type, shard.send(*pauses, read_time=time))) == [WritesPaused] * 2
    else:
        assert rows(shard.send(locked_read(), read_time=time)[0]) == (None,)
    assert shard.node.host.hosted[RIGHT].machine.times.horizon >= time
    shard.machines[shard.name].paused = True
    others = shard.others(shard.name)
    shard.run(lambda: any(shard.leads(name, RIGHT) for name in others))
    assert shard.send(commit(), to=others[0])[0].times[100] > time


@pytest.mark.parametrize("is_commit", [False, True])
def test_read_of_a_locked_key_waits_only_for_the_proposed_commit_of_that_transaction(is_commit):
    shard, _ = with_lock()
    shard.send(locked_read(), read_time=shard.node.clock.highest)
    shard.slow_disks(True)
    shard.send(commit() if is_commit else replace(write(1, Put(b"y", b"")), shard=RIGHT, range_version=2))
    replies = shard.send(locked_read(), read_time=shard.node.clock.highest)
    assert list(map(rows, replies)) == ([] if is_commit else [(None,)])


def test_pause_is_refused_while_another_one_prevents_its_tick():
    shard = Timed()
    shard.send(PauseWrites(1, SHARD, 1, 400, 7))
    [reply] = shard.send(PauseWrites(2, SHARD, 1, 400, 8), read_time=shard.node.clock.highest)
    assert reply.reason == Reason.UNAVAILABLE


def test_pause_that_needs_a_tick_masks_the_transactions_of_other_users(monkeypatch):
    shard, time = with_lock()
    adopt(shard, shard.name, POLICY)
    monkeypatch.setattr(shard.node.access, "admitted", lambda user, group, *_: group)  # as for the user of an app
    frame = TimedRequestFrame(CLUSTER, 1, (PauseWrites(1, SHARD, 2, 400, 7),), True, 1, time)
    shard.machines[shard.name].inbox.append(codec.encode(UserRequest(TOKEN, frame)))
    assert shard.send()[0].prepared == ((masked(TRANSACTION), 1),)


def test_recovered_shard_continues_after_the_times_that_it_has_lost():
    shard = Timed()
    left = shard.others(shard.name)[0]
    [start] = shard.send(poll())
    shard.cut(shard.name, left)
    lost = shard.send(write(1, Put(b"a", b"")), time=time_at(WALL_MS + 50_000))[0].times[1]
    for name in shard.others(left):
        shard.crash(name, empty=True)
    shard.pass_ms(3_000, 50)
    node = shard.machines[left].node
    node.from_coordinator(HeartbeatAck(0, True, WALL_MS, shard.node.clock.highest))
    replica = node.host.hosted[SHARD].replica
    command = PromoteReplica(1, SHARD, replica.id, replica.membership.version + RECOVERY_STEP)
    shard.run(lambda: node.from_coordinator(command) or shard.leads(left), step_ms=50)
    time = shard.send(write(2, Put(b"b", b"")), to=left)[0].times[2]
    assert time > lost
    assert [one for one, _ in shard.send(poll(start.position), to=left)[0].times] == [time]


def test_silent_connections_are_forgotten():
    clock, silent, active = NodeClock(), ("", b"1"), ("", b"2")
    clock.on_request(silent, 1, 0)
    for now_ms in (0, limits.DEADLINE_MS_MAX - 1, limits.DEADLINE_MS_MAX):
        assert silent in clock.read_times
        clock.on_request(active, 1, 0)
        clock.on_heartbeat_ack(HeartbeatAck(0, True, WALL_MS), now_ms)
    assert (silent in clock.read_times, active in clock.read_times) == (False, True)


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_read_on_full_disks_needs_no_log_and_says_that_it_has_no_promise(is_forwarded):
    (shard, _), time, frames = with_lock(), time_at(WALL_MS + 30_000), []
    for machine in shard.machines.values():
        machine.node.set_disk_state(full=True)
    shard.pass_ms(1_000, 20)
    leader = shard.leader()
    log = shard.machines[leader].node.host.hosted[SHARD].replica.log
    last = log.last_index
    shard.watch = lambda _, turn: frames.extend(frame for _, frame in turn.answers)
    [reply] = shard.send(locked_read(), read_time=time, to=shard.others(leader)[0] if is_forwarded else leader)
    assert (rows(reply), frames[0].unpromised, log.last_index) == ((None,), time, last)
