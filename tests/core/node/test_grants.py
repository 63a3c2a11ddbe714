"""Leases and grants of read caches, on three nodes (rule 58). The test is the holder."""

from collections.abc import Callable

import pytest
from msgspec import structs

from tests.core.node import users
from tests.core.node.merges import begin_merge, info_of
from tests.core.node.quotas import VALUE, Limited, puts
from tests.core.node.requests import ME, read, results, rows, write
from tests.core.node.three_nodes import CLUSTER, RIGHT, SHARD, Trio
from tests.core.shard.atomic_groups import as_part, atomic_group
from zkv import limits
from zkv.core.node.grants.changed_keys import KEEPING_GRANTS, NAMING_KEYS
from zkv.core.node.merge import merge_source
from zkv.core.protocol import messages as m
from zkv.core.protocol.frames import PeerFrame
from zkv.core.protocol.quotas import WhenFull
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import AppendReply, EntryKind, Member, Membership, VoteRequest
from zkv.core.raft.replica import Replica, Role
from zkv.core.shard import atomic_batch as a
from zkv.core.shard import records
from zkv.core.shard.commands import (
    EFFECT_NONE,
    MAJORITY,
    Delete,
    Evict,
    Increment,
    Put,
    PutIf,
    Reason,
    Rejected,
    Written,
)
from zkv.core.shard.grants.messages import ALL_KEYS, CachedRead, Granted, Invalidate, ReleaseGrants, Renewed, RenewLease
from zkv.core.shard.large_values.messages import LargeValue
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shard.split import Split
from zkv.core.shard.transactions.records import CommitShard
from zkv.ids import ClientId, NodeId, ReplicaId, ShardId, TableId

pytestmark = pytest.mark.rule(58)

OTHER = b"\0\0\0\0\0\x09" + b"client-two"
WAIT_MS_MAX = limits.LEASE_MS + limits.LEASE_DRIFT_MS + 30  # with the commit


class Holder:
    """Talks to one node. `promised_ms`: until when that node has promised the lease."""

    def __init__(self, trio: Trio, shard: ShardId = SHARD, name: bytes = b"h") -> None:
        self.trio, self.shard, self.id, self.node = trio, shard, name * 16, trio.leader()
        self.serial = self.promised_ms = 0
        self.renew()

    @property
    def replica(self) -> Replica:
        return self.trio.machines[self.node].node.host.hosted[self.shard].replica

    def renewal(self) -> RenewLease:
        return RenewLease(800, self.shard, info_of(self.trio, self.node, self.shard).range_version, 100, self.id)

    def renew(self) -> Renewed:
        now_ms = self.trio.now_ms
        reply = self._reply(self.renewal())
        assert isinstance(reply, Renewed), reply
        self.promised_ms = max(self.promised_ms, now_ms + reply.lease_ms if reply.lease_ms else 0)
        return reply

    def cached_read(self, *keys: bytes) -> CachedRead:
        self.serial += 1
        version = info_of(self.trio, self.node, self.shard).range_version
        return CachedRead(801, self.shard, version, 5_000, False, keys, self.id, self.serial)

    def get(self, *keys: bytes) -> list[bytes]:
        """The granted keys."""
        reply = self._reply(self.cached_read(*keys))
        return [key for key, one in zip(keys, reply.granted, strict=True) if one] if type(reply) is Granted else []

    def release(self, *keys: bytes, serial: int = 0) -> ReleaseGrants:
        return ReleaseGrants(0, self.shard, 0, 0, self.id, serial or self.serial, keys)

    def send(self, *groups) -> None:
        self.trio.ask(self.node, *groups)

    def replies(self, kind: type) -> list:
        return [reply for reply in self.trio.answers[self.node] if type(reply) is kind]

    def invalidated(self) -> list[tuple[bytes, ...]]:
        return [one.keys for one in self.replies(Invalidate)]

    def figure(self, name: str) -> object:
        return self.trio.machines[self.node].node.figures()[f"cache_{name}"]

    def _reply(self, group) -> GroupReply:
        answers = self.trio.answers[self.node]
        before = len(answers)
        self.send(group)
        self.trio.run(lambda: any(one.id == group.id for one in answers[before:]), step_ms=1)
        return next(one for one in answers[before:] if one.id == group.id)


def batch(first: int, *operations: a.AtomicOperation) -> a.AtomicGroup:
    return atomic_group(first, SHARD, 1, 5_000, ME, first, 1, MAJORITY, False, operations)


def prepare(first: int, *operations: a.AtomicOperation) -> a.AtomicGroup:
    return as_part(batch(first, *operations), commit_shard=CommitShard(TableId(9), b"k", 1, 1))


@pytest.fixture
def holder() -> Holder:
    """Has the grant of the row "k", with the value "1" and the version 1."""
    trio = Trio()
    trio.answer(trio.leader(), write(1, Put(b"k", b"1")))
    found = Holder(trio)
    assert found.get(b"k") == [b"k"]
    trio.answers[found.node].clear()
    return found


@pytest.mark.parametrize(
    "group",
    [
        write(2, Put(b"k", b"2")),
        write(2, PutIf(b"k", b"2", 1)),
        write(2, Delete(b"k")),
        write(2, Increment(b"k", 1)),
        write(2, Put(b"k", b"2"), copies=1),
        batch(2, Put(b"other", b""), a.PutWithTtl(b"k", b"2", 9_000)),
        batch(2, a.ExtendTtl(b"k", 5)),
        batch(2, a.PutKeepingTtl(b"k", b"2", 1)),
        batch(2, a.IncrementWithTtl(b"k", 1, 9_000)),
        batch(2, a.PutLarge(b"k", LargeValue(1, 1, 1, b"x"))),
        prepare(2, Put(b"k", b"2")),
    ],
    ids=lambda group: type(group.operations[-1]).__name__,
)
def test_a_write_is_proposed_only_after_the_release(holder: Holder, group) -> None:
    last = holder.replica.last
    holder.send(group)
    holder.trio.pass_ms(40)
    assert (holder.replica.last, holder.invalidated(), holder.figure("waiting_writes")) == (last, [(b"k",)], 1)
    holder.send(holder.release(b"k"))
    holder.trio.run(lambda: bool(holder.replies(Written)), ms_max=30)
    assert [holder.figure(name) for name in ("waiting_writes", "waited_writes", "grants")] == [0, 1, 0]


def test_a_write_that_has_waited_gets_its_whole_ttl(holder: Holder) -> None:
    holder.send(batch(2, a.PutWithTtl(b"k", b"2", 300)))
    holder.trio.run(lambda: bool(holder.replies(Written)))
    holder.trio.pass_ms(250)
    assert rows(holder.trio.answer(holder.node, read(b"k"))[0])[0] is not None
    holder.trio.pass_ms(100)
    assert rows(holder.trio.answer(holder.node, read(b"k"))[0]) == (None,)


def test_conditions_other_keys_and_a_holders_own_write_do_not_wait(holder: Holder) -> None:
    holder.send(batch(2, a.CheckVersion(b"k", 1), Put(b"other", b"")))
    holder.trio.pass_ms(30)
    holder.send(holder.release(b"k"), write(4, Put(b"k", b"2")))
    holder.trio.pass_ms(30)
    assert (len(holder.replies(Written)), holder.invalidated()) == (2, [])


def test_absent_keys_are_granted_and_an_append_invalidates_them(holder: Holder) -> None:
    key, later = a.appended_key(b"log", 2), a.appended_key(b"log", 3)
    assert holder.get(key, b"absent") == [key, b"absent"]
    holder.send(batch(2, a.Append(b"log", b"x")))
    holder.trio.pass_ms(20)
    assert (holder.invalidated(), holder.replies(Written), holder.get(later)) == ([(key,)], [], [])
    holder.send(holder.release(key))
    holder.trio.pass_ms(30)
    assert (results(holder.replies(Written)[0]), holder.get(later)) == ((2,), [later])
    holder.send(batch(3, a.Append(b"log", b"y")))
    holder.trio.pass_ms(20)
    assert holder.invalidated() == [(key,), (later,)]


def test_a_write_waits_for_each_holder(holder: Holder) -> None:
    second = Holder(holder.trio, name=b"i")
    second.get(b"k")
    holder.send(write(2, Put(b"k", b"2")), holder.release(b"k"))
    holder.trio.pass_ms(40)
    assert holder.replies(Written) == []
    second.send(second.release())
    holder.trio.run(lambda: bool(holder.replies(Written)), ms_max=30)


@pytest.mark.parametrize("keys", [(b"k",), ALL_KEYS])
def test_a_late_release_does_not_end_a_later_grant(holder: Holder, keys: tuple[bytes, ...]) -> None:
    late = holder.release(*keys)
    assert holder.get(b"k") == [b"k"]
    holder.send(late, write(2, Put(b"k", b"2")))
    holder.trio.pass_ms(40)
    assert (holder.replies(Written), holder.invalidated()) == ([], [(b"k",)])


def test_later_writes_of_the_session_keep_their_order_and_other_sessions_go_on(holder: Holder) -> None:
    holder.send(write(2, Put(b"k", b"2")))
    holder.trio.pass_ms(10)
    holder.send(write(3, Put(b"b", b"")), structs.replace(write(1, Put(b"c", b"")), client=OTHER))
    holder.trio.pass_ms(30)
    assert holder.get(b"b", b"c") == [b"c"]
    holder.send(write(4, Put(b"d", b"")), holder.release(b"k"))
    holder.trio.pass_ms(30)
    assert [(one.id, *one.results) for one in holder.replies(Written)] == [(1, 2), (2, 3), (3, 4), (4, 5)]


@pytest.mark.parametrize("is_renewing", [False, True], ids=["dead", "renews and does not release"])
def test_a_write_waits_for_the_promised_time_and_no_longer(holder: Holder, is_renewing: bool) -> None:
    trio, number, last = holder.trio, holder.renew().lease, holder.replica.last
    began_ms = trio.now_ms
    holder.send(write(2, Put(b"k", b"2")))
    while holder.replica.last == last:
        assert trio.now_ms < began_ms + WAIT_MS_MAX
        if is_renewing and trio.now_ms < began_ms + limits.LEASE_MS + 20:
            assert holder.renew().lease == number
        trio.turn(5)
    assert trio.now_ms >= holder.promised_ms
    assert len(holder.invalidated()) > 5
    assert holder.renew().lease not in (0, number)
    assert (holder.figure("grants"), holder.figure("grant_bytes")) == (0, 0)


def test_a_lease_ends_with_that_of_the_leader(holder: Holder) -> None:
    for other in holder.trio.others(holder.node):
        holder.trio.cut(holder.node, other)
    holder.trio.pass_ms(10)
    end_ms = holder.trio.now_ms + limits.LEASE_MS
    while holder.renew().lease:
        holder.trio.pass_ms(50)
    assert holder.promised_ms <= end_ms


def test_renewals_keep_grants_and_prevent_hibernation(holder: Holder) -> None:
    for _ in range(limits.HIBERNATE_AFTER_MS // limits.CACHE_RENEW_MS + 5):
        holder.trio.pass_ms(limits.CACHE_RENEW_MS, 25)
        assert holder.renew().lease_ms > 2 * limits.CACHE_RENEW_MS
    assert (len({one.lease for one in holder.replies(Renewed)}), holder.figure("grants")) == (1, 1)
    holder.trio.run(lambda: holder.replica.is_hibernating, step_ms=25)
    holder.trio.pass_ms(limits.LEASE_MS, 25)
    assert not holder.trio.machines[holder.node].node.service.grants.shards
    assert holder.renew().lease == 0
    holder.trio.pass_ms(20)
    assert holder.renew().lease


def test_no_grant_for_a_key_whose_write_is_accepted_or_unapplied(holder: Holder) -> None:
    for machine in holder.trio.machines.values():
        machine.slow_disk = True
    holder.send(write(2, Put(b"a", b"")))
    assert holder.get(b"a", b"b") == [b"b"]
    holder.trio.pass_ms(20)
    assert holder.get(b"a", b"c") == [b"c"]
    for machine in holder.trio.machines.values():
        machine.slow_disk = False
    holder.trio.pass_ms(30)
    assert (holder.get(b"a"), holder.invalidated()) == ([b"a"], [])


def test_no_grant_for_a_locked_key(holder: Holder) -> None:
    holder.trio.answer(holder.node, prepare(2, Put(b"locked", b"")))
    holder.send(holder.cached_read(b"locked"))
    holder.trio.pass_ms(100)
    assert (holder.replies(Granted), holder.figure("grants")) == ([], 1)


def test_no_grant_for_a_large_value_or_a_row_that_expires_soon(holder: Holder) -> None:
    holder.trio.answer(holder.node, batch(2, a.PutPiece(b"large", 1, 0, b"x")))
    large = a.PutLarge(b"large", LargeValue(1, 1, 1, b"x"))
    holder.trio.answer(holder.node, batch(3, large, a.PutWithTtl(b"soon", b"", 90), a.PutWithTtl(b"late", b"", 900)))
    assert holder.get(b"large", b"soon", b"late") == [b"late"]


def test_a_clock_that_jumps_ends_no_lease(holder: Holder) -> None:
    holder.trio.machines[holder.node].clock_behind_ms = -2_000
    last = holder.replica.last
    holder.send(write(2, Put(b"k", b"2")))
    holder.trio.run(lambda: holder.replica.last != last)
    assert holder.trio.now_ms >= holder.promised_ms


def test_a_clock_that_jumps_lets_no_granted_row_expire(holder: Holder) -> None:
    holder.trio.answer(holder.node, batch(2, a.PutWithTtl(b"ttl", b"", 1_000)))
    assert holder.get(b"ttl") == [b"ttl"]
    holder.trio.machines[holder.node].clock_behind_ms = -2_000
    holder.trio.pass_ms(100)
    assert rows(holder.trio.answer(holder.node, read(b"ttl"))[0])[0] is not None


def test_an_eviction_waits_for_the_release() -> None:
    trio = Limited(1_000, WhenFull.EVICT)
    trio.write(*puts(range(10)))
    holder = Holder(trio)
    assert holder.get(b"000") == [b"000"]
    trio.write(Put(b"new", VALUE))
    while not holder.invalidated():
        assert holder.renew().lease
        assert trio.now_ms < 1_010_000
        trio.pass_ms(25, 25)
    trio.pass_ms(100)
    assert rows(holder._reply(read(b"000")))[0] is not None
    holder.send(holder.release(b"000"))
    assert holder.get(b"000") == []
    trio.pass_ms(30)
    assert rows(holder._reply(read(b"000"))) == (None,)
    assert len(trio.settled_keys()) == 10


def test_each_kind_of_entry_is_known_to_the_guard() -> None:
    revoking = {EntryKind.SPLIT, EntryKind.FREEZE, EntryKind.MEMBERSHIP, EntryKind.COMMAND, EntryKind.ROLE}
    assert set(EntryKind) - KEEPING_GRANTS - NAMING_KEYS == revoking, "decide whether the new kind changes rows"


def test_a_former_leader_votes_only_after_its_leases() -> None:
    trio = Trio()
    trio.leader()
    trio.pass_ms(1_000, 25)
    holder = Holder(trio)
    replica, node = holder.replica, trio.machines[holder.node].node
    rival = next(one for one in replica.membership.voters if one.node != holder.node)
    term = replica.term + 1
    for other in trio.others(holder.node):
        trio.cut(holder.node, other)
    holder.get(b"k")
    holder.send(write(1, Put(b"k", b"")))
    trio.turn()
    newer = AppendReply(SHARD, rival.replica, replica.id, term, False, 0, 0, 0, 0, 0, False, False)
    request = VoteRequest(SHARD, rival.replica, replica.id, term + 1, *replica.last, False, False)
    node.from_peer(PeerFrame(CLUSTER, rival.node, 1, (newer,), protocol=PROTOCOL_VERSION))
    assert replica.role is Role.FOLLOWER
    while replica.term == term:
        assert trio.now_ms < holder.promised_ms + limits.ELECTION_MS_MIN
        trio.turn(5)
        node.from_peer(PeerFrame(CLUSTER, rival.node, 1, (request,), protocol=PROTOCOL_VERSION))
    assert trio.now_ms >= holder.promised_ms
    assert ALL_KEYS in holder.invalidated()
    assert [(one.reason, one.effect) for one in holder.replies(Rejected)] == [(Reason.UNAVAILABLE, EFFECT_NONE)]


Change = tuple[m.NodeCommand, Callable[[], bool]]  # a command, and whether it has begun to take effect


def transfer(holder: Holder) -> Change:
    target = next(one for one in holder.replica.membership.voters if one.node != holder.node)
    return m.TransferLeader(SHARD, target.replica), lambda: holder.replica.role is not Role.LEADER


def split(holder: Holder) -> Change:
    members = tuple(Member(ReplicaId(one.replica + 10), one.node, 1) for one in holder.replica.membership.voters)
    command = m.SplitShard(SHARD, Split(b"c", 1, 1, RIGHT, Membership(1, members)))
    return command, lambda: info_of(holder.trio, holder.node, SHARD).range_version > 1


def removal(holder: Holder) -> Change:
    member = next(one for one in holder.replica.membership.voters if one.node != holder.node)
    return m.ChangeMember(SHARD, 1, "remove", member), lambda: holder.replica.membership.version > 1


def drop(holder: Holder) -> Change:
    machine = holder.trio.machines[holder.node]
    return m.DropShard(1, SHARD, holder.replica.id), lambda: SHARD not in machine.node.host.hosted


@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize("change", [transfer, split, removal, drop])
def test_leases_end_before_the_shard_changes(
    holder: Holder, change: Callable[[Holder], Change], is_released: bool
) -> None:
    trio, (command, has_begun) = holder.trio, change(holder)
    trio.pass_ms(50)
    for number in range(30):
        trio.machines[holder.node].node.from_coordinator(command)
        trio.pass_ms(25)
        if has_begun():
            break
        assert (holder.invalidated()[0], holder.get(b"other")) == (ALL_KEYS, [])
        if is_released and number == 1:
            holder.send(holder.release())
        assert holder.renew().lease == 0
    assert has_begun()
    assert (trio.now_ms < holder.promised_ms) == is_released


def test_leases_end_before_the_source_of_a_merge_freezes() -> None:
    trio = Trio()
    trio.split(b"m")
    holder = Holder(trio, RIGHT)
    assert holder.get(b"x") == [b"x"]
    begin_merge(trio, holder.node)
    source = trio.machines[holder.node].node.host.hosted[RIGHT].machine
    trio.run(lambda: source.merging.state.frozen is not None)
    assert (trio.now_ms >= holder.promised_ms, holder.invalidated()[0]) == (True, ALL_KEYS)
    trio.run(lambda: not info_of(trio, holder.node, SHARD).end)


def test_a_restarted_leader_obeys_a_drop_only_after_its_leases(holder: Holder) -> None:
    command, is_dropped = drop(holder)
    holder.trio.crash(holder.node)
    while not is_dropped():
        assert holder.trio.now_ms < holder.promised_ms + limits.ELECTION_MS_MIN
        holder.trio.machines[holder.node].node.from_coordinator(command)
        holder.trio.pass_ms(25, 25)
    assert holder.trio.now_ms >= holder.promised_ms


def test_no_lease_while_a_change_of_members_is_unapplied() -> None:
    trio = Trio()
    leader = trio.leader()
    for machine in trio.machines.values():
        machine.slow_disk = True
    trio.machines[leader].node.from_coordinator(
        m.ChangeMember(SHARD, 1, "learn", Member(ReplicaId(14), NodeId("n4"), 1))
    )
    assert Holder(trio).renew().lease == 0


@pytest.mark.parametrize("has_holder", [False, True])
def test_a_restarted_only_voter_waits_if_it_has_given_leases(has_holder: bool) -> None:
    trio = Trio()
    leader = trio.leader()
    trio.pass_ms(50)
    for version, member in enumerate([one for one in trio.info.membership.voters if one.node != leader], 1):
        trio.machines[leader].node.from_coordinator(m.ChangeMember(SHARD, version, "remove", member))
        trio.pass_ms(100)
    trio.machines[leader].rows.flush()
    if has_holder:
        holder = Holder(trio)
        assert (holder.promised_ms, holder.renew().lease_ms, holder.get(b"k")) == (0, limits.LEASE_MS, [b"k"])
    trio.crash(leader)
    began_ms = trio.now_ms
    trio.run(lambda: trio.leads(leader))
    assert (trio.now_ms - began_ms >= limits.ELECTION_MS_MIN) == has_holder


def test_no_lease_without_lease_reads() -> None:
    holder = Holder(Trio(lease_reads=False))
    assert (holder.renew().lease, holder.get(b"k")) == (0, [])


def test_a_follower_gives_no_lease_and_a_forwarded_read_no_grant(holder: Holder) -> None:
    follower = holder.trio.others(holder.node)[0]
    assert holder.trio.answer(follower, holder.renewal())[0].reason is Reason.NOT_LEADER
    (reply,) = holder.trio.answer(follower, holder.cached_read(b"k"))
    assert (type(reply) is Granted, rows(reply)[0].value) == (False, b"1")


def test_a_change_of_rights_ends_leases(holder: Holder) -> None:
    users.adopt(holder.trio, holder.node, users.REVOKED)
    holder.trio.turn()
    assert (holder.invalidated(), holder.renew().lease) == ([ALL_KEYS], 0)
    assert users.reason_of(users.answer(holder.trio, holder.node, holder.renewal())) is Reason.ACCESS_DENIED
    holder.send(holder.release())
    assert holder.renew().lease


def test_grants_and_holders_are_bounded(holder: Holder, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "GRANTS_PER_HOLDER_MAX", 2)
    monkeypatch.setattr(limits, "GRANT_BYTES_PER_NODE_MAX", 800)
    monkeypatch.setattr(limits, "HOLDERS_PER_SHARD_MAX", 2)
    assert holder.get(b"a", b"b", b"k") == [b"a", b"k"]
    second = Holder(holder.trio, name=b"i")
    assert second.get(bytes(300), b"b") == [b"b"]
    assert Holder(holder.trio, name=b"j").renew().lease == 0
    holder.send(holder.release(b"a", b"a"))
    assert (holder.get(b"b"), holder.figure("grants"), holder.figure("grant_bytes")) == ([b"b"], 3, 3 * 129)


def test_too_many_invalidations_become_one_of_all_keys(holder: Holder) -> None:
    keys = [b"%d" % number for number in range(limits.BATCH_OPERATIONS_MAX)]
    assert holder.get(*keys) == keys
    holder.send(write(2, Delete(b"k")), write(3, *map(Delete, keys)))
    holder.trio.pass_ms(20)
    assert holder.invalidated() == [(b"k",), ALL_KEYS]
    holder.send(holder.release())
    holder.trio.run(lambda: len(holder.replies(Written)) == 2, ms_max=30)


def merge_into_it(holder: Holder) -> None:
    begin_merge(holder.trio, holder.node)
    holder.trio.run(lambda: not info_of(holder.trio, holder.node, SHARD).end)


def evict_the_session(holder: Holder) -> None:
    host = holder.trio.machines[holder.node].node.host
    assert host.activate(host.hosted[SHARD]).propose(EntryKind.EVICT, records.encode(Evict((ClientId(ME),))))
    holder.trio.pass_ms(50)


@pytest.mark.parametrize(
    ("change", "reason"), [(merge_into_it, Reason.STALE_RANGE), (evict_the_session, Reason.SESSION_EXPIRED)]
)
def test_a_waiting_write_that_the_shard_will_reject_is_not_acknowledged_before_its_commit(
    change: Callable[[Holder], None], reason: Reason
) -> None:
    trio = Trio()
    trio.answer(trio.leader(), write(1, Put(b"k", b"1")))
    trio.split(b"m")
    holder = Holder(trio)
    assert holder.get(b"k") == [b"k"]
    trio.answers[holder.node].clear()
    holder.send(structs.replace(write(2, Put(b"k", b"2"), copies=1), range_version=2))
    trio.turn()
    change(holder)
    assert holder.figure("waiting_writes") == 1
    holder.send(holder.release(b"k"))
    trio.pass_ms(50)
    assert (holder.replies(Written), [one.reason for one in holder.replies(Rejected)]) == ([], [reason])


def test_a_merge_ends_although_its_size_check_outlasts_a_revocation(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(merge_source, "SLICE_ROWS", 1)
    trio = Trio()
    trio.answer(trio.leader(), write(1, *[Put(b"x%d" % number, b"") for number in range(100)]))
    trio.split(b"m")
    holder = Holder(trio, RIGHT)
    begin_merge(trio, holder.node)
    source, end_ms = trio.machines[holder.node].node.host.hosted[RIGHT].machine, trio.now_ms + 8_000
    while source.merging.state.frozen is None:
        assert trio.now_ms < end_ms
        holder.send(holder.renewal())
        trio.turn(30)


def test_deletion_of_a_range_waits_for_the_holders_of_its_keys(holder: Holder, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RANGE_DELETION_BYTES_MIN", 0)
    assert holder.get(b"a2", b"b") == [b"a2", b"b"]
    holder.send(batch(50, a.DeleteOnward(b"a1", -1, 1)))
    holder.trio.run(lambda: bool(holder.invalidated()), step_ms=1)
    assert holder.invalidated() == [(b"a2",)]
    assert holder.get(b"a3", b"c") == [b"c"]
