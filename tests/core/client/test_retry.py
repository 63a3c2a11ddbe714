"""Rejections and lost replies: each write takes effect once, and each error states its exact effect."""

from collections import Counter

import pytest

from tests.core.client.fake_cluster import FakeCluster
from tests.core.client.fake_shards import REPLY_LOST, REQUEST_LOST, Fault
from tests.core.client.faults import in_order, lose, numbers, reject, reply_frame
from zkv import errors, limits
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.request import WRITE, AtomicRequest
from zkv.core.client.retry_policy import RULES
from zkv.core.client.sending.frame_gate import HOLD_MS
from zkv.core.shard.atomic_batch import ReleaseLocks
from zkv.core.shard.commands import (
    ABOVE_QUOTA,
    MAJORITY,
    REPLY_LIMIT,
    Delete,
    Put,
    ReadGroup,
    Reason,
    Rejected,
    WriteGroup,
)
from zkv.core.shard.request_groups import Group, GroupReply


@pytest.fixture
def cluster() -> FakeCluster:
    return FakeCluster(shards=3)


def test_every_reason_has_retry_rule() -> None:
    assert set(RULES) == set(Reason)


@pytest.mark.parametrize(
    "reason",
    [Reason.NOT_LEADER, Reason.STALE_RANGE, Reason.NO_SHARD, Reason.OVERLOADED, Reason.UNAVAILABLE, Reason.TIMEOUT],
)
def test_rejected_write_is_retried_with_same_number(cluster: FakeCluster, reason: Reason) -> None:
    cluster.fault = reject(reason, times=4)
    assert cluster.result(ops.increment("k")) == 1
    assert len(set(numbers(cluster))) == 1
    assert [group.retry for _, group in cluster.groups()] == [False] * 5
    assert len(cluster.effects) == 1


def test_timeout_marks_the_reason_of_an_earlier_attempt(cluster: FakeCluster) -> None:
    rejections = iter([Reason.OVERLOADED])
    cluster.fault = lambda _, group: next((Rejected(group.id, one, 0, "full") for one in rejections), REQUEST_LOST)
    error = cluster.result(ops.put("k", "v"), timeout_ms=200)
    assert isinstance(error, errors.Timeout)
    assert "; before the last attempt: " in error.what


@pytest.mark.parametrize("word", [REPLY_LOST, REQUEST_LOST])
def test_write_with_lost_reply_is_retried_and_applied_once(cluster: FakeCluster, word: str) -> None:
    cluster.fault = lose(word, times=2)
    assert cluster.result(ops.increment("k")) == 1
    assert len(set(numbers(cluster))) == 1
    first, *others = [group.retry for _, group in cluster.groups()]
    assert not first
    assert all(others)
    assert len(cluster.effects) == 1


def test_write_of_unknown_effect_skips_recreated_table(cluster: FakeCluster) -> None:
    cluster.result(admin.create_table("new", 5))
    cluster.fault = lose(REPLY_LOST, times=1)
    call = cluster.ask(ops.increment("k", table="new"))
    cluster.run(for_ms=50)
    assert len(cluster.effects) == 1
    cluster.result(admin.drop_table("new"))
    cluster.result(admin.create_table("new", 6))
    cluster.run(call)
    assert isinstance(call.outcome, errors.NoSuchTable)
    assert call.outcome.effect == "unknown"
    assert len(cluster.effects) == 1
    assert cluster.result(ops.get("k", table="new")) is None


def test_write_without_effect_goes_to_recreated_table(cluster: FakeCluster) -> None:
    cluster.result(admin.create_table("new", 5))
    cluster.fault = reject(Reason.UNAVAILABLE, times=1)
    call = cluster.ask(ops.increment("k", table="new"))
    cluster.result(admin.drop_table("new"))
    cluster.result(admin.create_table("new", 6))
    cluster.run(call)
    assert call.outcome == 1


# The faults of the attempts, in order (the last one repeats), and the expected error and effect.
PATHS: list[tuple[str, Fault, type[errors.ZkvError], str]] = [
    ("every reply lost", lose(REPLY_LOST), errors.Timeout, "unknown"),
    ("every request lost", lose(REQUEST_LOST), errors.Timeout, "unknown"),
    ("always without a leader", reject(Reason.UNAVAILABLE), errors.Unavailable, "none"),
    ("leadership lost after the append", reject(Reason.UNAVAILABLE, 2), errors.Timeout, "unknown"),
    ("always overloaded", reject(Reason.OVERLOADED), errors.Overloaded, "none"),
    ("always redirected", reject(Reason.NOT_LEADER), errors.Unavailable, "none"),
    ("always without the shard", reject(Reason.NO_SHARD), errors.Unavailable, "none"),
    ("the range always stale", reject(Reason.STALE_RANGE), errors.Unavailable, "none"),
    ("timeout at the leader after the append", reject(Reason.TIMEOUT, 2), errors.Timeout, "unknown"),
    ("timeout at the leader before the append", reject(Reason.TIMEOUT, 0), errors.Timeout, "none"),
    ("not on every replica", reject(Reason.LEVEL_NOT_REACHED, 1), errors.Timeout, "done"),
    ("disk full", reject(Reason.DISK_FULL), errors.OutOfDiskSpace, "none"),
    ("too large", reject(Reason.TOO_LARGE), errors.TooLarge, "none"),
    ("a bad request", reject(Reason.BAD_REQUEST), errors.InvalidRequest, "none"),
    (
        "a lost reply, then no leader",
        in_order(lose(REPLY_LOST), *[reject(Reason.UNAVAILABLE)] * 90),
        errors.Timeout,
        "unknown",
    ),
    (
        "a lost reply, then disk full",
        in_order(lose(REPLY_LOST), reject(Reason.DISK_FULL)),
        errors.OutOfDiskSpace,
        "unknown",
    ),
    (
        "a lost reply, then bad",
        in_order(lose(REPLY_LOST), reject(Reason.BAD_REQUEST)),
        errors.InvalidRequest,
        "unknown",
    ),
    (
        "a lost reply, then expired",
        in_order(lose(REPLY_LOST), reject(Reason.SESSION_EXPIRED, 2)),
        errors.Unavailable,
        "unknown",
    ),
    (
        "unknown, then expired",
        in_order(reject(Reason.TIMEOUT, 2), reject(Reason.SESSION_EXPIRED, 2)),
        errors.Unavailable,
        "unknown",
    ),
    (
        "unknown, then below the window",
        in_order(reject(Reason.TIMEOUT, 2), reject(Reason.WINDOW, 2)),
        errors.Unavailable,
        "unknown",
    ),
    ("a lost reply, then always lost", in_order(*[lose(REPLY_LOST)] * 90), errors.Timeout, "unknown"),
]


@pytest.mark.parametrize(("path", "fault", "error", "effect"), PATHS, ids=[path[0] for path in PATHS])
def test_error_states_exact_effect(path: str, fault: Fault, error: type[errors.ZkvError], effect: str) -> None:
    cluster = FakeCluster(shards=3)
    cluster.fault = fault
    outcome = cluster.result(ops.increment("k"), timeout_ms=3_000)
    assert type(outcome) is error
    assert outcome.effect == effect
    if effect == "none":
        assert cluster.effects == []


def test_failed_read_has_no_effect(cluster: FakeCluster) -> None:
    cluster.fault = lambda address, group: REPLY_LOST
    lost = cluster.result(ops.get("k"), timeout_ms=2_000)
    cluster.fault = reject(Reason.UNAVAILABLE, only=ReadGroup)
    rejected = cluster.result(ops.get("k"), timeout_ms=2_000)
    assert isinstance(lost, errors.ZkvError)
    assert isinstance(rejected, errors.Unavailable)
    assert (lost.effect, rejected.effect) == ("none", "none")


def test_unanswered_request_ends_exactly_at_deadline(cluster: FakeCluster) -> None:
    cluster.result(ops.put("warm", "v"))
    began_ms = cluster.now_ms
    cluster.fault = lambda address, group: REPLY_LOST
    calls = [cluster.ask(ops.put(b"k%d" % number, b"v"), timeout_ms=100 + number) for number in range(50)]
    calls += [cluster.ask(ops.get(b"k%d" % number), timeout_ms=100 + number) for number in range(50)]
    cluster.run(*calls)
    assert [call.ended_ms for call in calls] == [began_ms + 100 + number for number in range(50)] * 2


def test_late_reply_to_superseded_attempt_counts(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    home = cluster.leader_address(1)
    sent: list[WriteGroup] = []

    def slow(address: str, group: Group) -> GroupReply | str | None:
        if isinstance(group, WriteGroup) and address == home:
            sent.append(group)
        return REQUEST_LOST if isinstance(group, WriteGroup) else None

    cluster.fault = slow
    call = cluster.ask(ops.increment(key))
    cluster.run(for_ms=1_000)
    assert not call.done
    written = cluster.do(cluster.shards[cluster.shard_of(key)], sent[0])
    cluster.reply(home, reply_frame(cluster, written))
    cluster.run(for_ms=5)
    assert call.outcome == 1


def test_late_rejection_makes_effect_known(cluster: FakeCluster) -> None:
    key = cluster.key_in(1)
    cluster.result(ops.get(key))
    sent: list[tuple[str, WriteGroup]] = []

    def first_is_slow(address: str, group: Group) -> GroupReply | str | None:
        if not isinstance(group, WriteGroup):
            return None
        if not sent:
            sent.append((address, group))
            return REQUEST_LOST
        return Rejected(group.id, Reason.UNAVAILABLE, 0, "no leader")

    cluster.fault = first_is_slow
    call = cluster.ask(ops.increment(key), timeout_ms=3_000)
    cluster.run(for_ms=1_000)
    address, group = sent[0]
    cluster.reply(address, reply_frame(cluster, Rejected(group.id, Reason.UNAVAILABLE, 0, "no leader")))
    cluster.run(call)
    assert isinstance(call.outcome, errors.Unavailable)
    assert call.outcome.effect == "none"


def test_expired_session_is_replaced_above_floor(cluster: FakeCluster) -> None:
    floor = (2_000_000_000_000).to_bytes(6, "big")  # a shard with a fast clock
    cluster.fault = reject(Reason.SESSION_EXPIRED, times=1, floor=floor)
    assert cluster.result(ops.increment("k")) == 1
    (old, _, _), (new, first, _) = numbers(cluster)
    assert old != new
    assert new[:6] > floor
    assert first == 1
    assert cluster.result(ops.increment("k")) == 2
    assert numbers(cluster)[-1][0] == new


def test_writes_in_flight_keep_numbers_of_expired_session(cluster: FakeCluster) -> None:
    one, two = cluster.key_in(1), cluster.key_in(2)
    cluster.result(ops.get(one))
    cluster.silent.add(cluster.leader_address(1))
    stuck = cluster.ask(ops.increment(one))
    cluster.run(for_ms=5)
    cluster.fault = reject(Reason.SESSION_EXPIRED, times=1)
    assert cluster.result(ops.increment(two)) == 1
    cluster.silent.clear()
    cluster.run(stuck)
    assert stuck.outcome == 1
    sessions = [group.client for _, group in cluster.groups() if group.operations[0].key == one]
    assert len(sessions) > 1
    assert len(set(sessions)) == 1


def test_deletes_succeed_on_full_disk_beside_rejected_puts(cluster: FakeCluster) -> None:
    """A full node accepts only deletes, and it accepts or rejects a group as a whole."""
    first, second, third = cluster.keys_in(1, 3)
    cluster.result(ops.mput({first: b"v", second: b"v"}))

    def fault(address: str, group: Group) -> GroupReply | None:
        if isinstance(group, WriteGroup) and not all(isinstance(one, Delete) for one in group.operations):
            return Rejected(group.id, Reason.DISK_FULL, 0, "the disk is full")
        return None

    cluster.fault = fault
    calls = [cluster.ask(request) for request in (ops.delete(first), ops.put(third, b"v"), ops.mdelete([second]))]
    cluster.run(*calls)
    assert calls[0].outcome is True
    assert isinstance(calls[1].outcome, errors.Overloaded)
    assert calls[2].outcome == {second: True}


def test_write_that_waits_for_space_is_applied_once(cluster: FakeCluster) -> None:
    cluster.router.wait_for_space(lambda: False)
    cluster.fault = reject(Reason.DISK_FULL, times=5)
    assert cluster.result(ops.increment("k")) == 1
    assert (len(numbers(cluster)), len(set(numbers(cluster))), len(cluster.effects)) == (6, 1, 1)


@pytest.mark.parametrize(
    ("detail", "kind", "attempts"),
    [("the disk is full", errors.OutOfDiskSpace, range(9, 18)), (ABOVE_QUOTA, errors.QuotaExceeded, [1])],
)
def test_wait_for_space_ends_with_the_cause(cluster: FakeCluster, detail, kind, attempts) -> None:
    cluster.router.wait_for_space(lambda: False)
    cluster.fault = lambda _, group: Rejected(group.id, Reason.DISK_FULL, 0, detail)
    error = cluster.result(ops.put("k", "v"), timeout_ms=5_000)
    assert (type(error), error.effect) == (kind, "none")
    assert len(numbers(cluster)) in attempts


def test_too_large_read_group_is_divided(cluster: FakeCluster) -> None:
    keys = [cluster.key_in(1, number) for number in range(10)]
    cluster.result(ops.mput(dict.fromkeys(keys, b"v")))

    def fault(address: str, group: Group) -> GroupReply | None:
        if isinstance(group, ReadGroup) and len(group.keys) > 3:
            return Rejected(group.id, Reason.TOO_LARGE, 0, "ask for fewer keys")
        return None

    cluster.fault = fault
    calls = [cluster.ask(ops.get(key)) for key in keys]
    batch = cluster.ask(ops.mget(keys))
    cluster.run(*calls, batch)
    assert {call.outcome for call in calls} == {b"v"}
    assert batch.outcome == dict.fromkeys(keys, b"v")


def test_large_reads_are_repeated_a_few_at_a_time(cluster: FakeCluster) -> None:
    """A node that returns one of them in a turn would refuse all others again and again."""
    keys = [cluster.key_in(1, number) for number in range(200)]
    cluster.result(ops.mput(dict.fromkeys(keys, b"v")))
    turns: Counter[int] = Counter()

    def fault(address: str, group: Group) -> GroupReply | None:
        assert isinstance(group, ReadGroup)
        turns[cluster.now_ms] += 1
        if len(group.keys) > 1:
            return Rejected(group.id, Reason.TOO_LARGE, 0, "ask for fewer keys")
        return Rejected(group.id, Reason.OVERLOADED, 0, REPLY_LIMIT) if turns[cluster.now_ms] > 1 else None

    cluster.fault = fault
    assert cluster.result(ops.mget(keys)) == dict.fromkeys(keys, b"v")
    assert max(turns.values()) <= limits.LARGE_READS_IN_FLIGHT


def test_stuck_write_does_not_block_others(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """For example, its shard has no leader, or it waits for a copy on a failed replica."""
    monkeypatch.setattr(limits, "WINDOW_SEQUENCES", 20)
    stuck, other = cluster.key_in(1), cluster.key_in(2)
    cluster.fault = lambda address, group: (
        Rejected(group.id, Reason.UNAVAILABLE, 0, "the shard has no leader now") if group.shard == 1 else None
    )
    waiting = cluster.ask(ops.increment(stuck), timeout_ms=60_000)
    sums = [cluster.result(ops.increment(other), timeout_ms=500) for _ in range(50)]
    assert sums == list(range(1, 51))
    cluster.fault = lambda address, group: None
    cluster.run(waiting)
    assert waiting.outcome == 1


def test_writes_of_known_and_unknown_effect_stay_apart(cluster: FakeCluster) -> None:
    one, two = cluster.keys_in(1, 2)
    cluster.result(ops.get(one))
    cluster.fault = lose(REQUEST_LOST, times=1)
    unknown = cluster.ask(ops.increment(one))
    cluster.run(for_ms=0)
    cluster.fault = in_order(lose(REQUEST_LOST), reject(Reason.UNAVAILABLE))
    known = cluster.ask(ops.increment(two))
    cluster.run(for_ms=HOLD_MS + 10)

    def expired_once(address: str, group: Group) -> GroupReply | None:
        if not isinstance(group, WriteGroup) or group.client != numbers(cluster)[0][0]:
            return None
        return Rejected(group.id, Reason.SESSION_EXPIRED, 2 if group.retry else 0, "forgotten", floor=group.client[:6])

    cluster.fault = expired_once
    cluster.set_leader(1, "n2")  # both are retried in one turn, with consecutive numbers
    cluster.run(unknown, known)
    assert isinstance(unknown.outcome, errors.Unavailable)
    assert unknown.outcome.effect == "unknown"
    assert known.outcome == 1


def test_release_of_locks_keeps_its_session() -> None:
    """In another session, the same number could name another transaction, and its locks would be lost."""

    def request(operation: Put | ReleaseLocks) -> AtomicRequest[object]:
        return AtomicRequest(WRITE, "default", MAJORITY, (operation,), lambda *_: None, 1, single=False)

    assert request(ReleaseLocks(b"k", 1)).is_part
    assert not request(Put(b"k", b"v")).is_part
