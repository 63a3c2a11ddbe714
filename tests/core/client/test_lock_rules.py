"""Locks with late, lost and failed replies. The replies are made by the tests."""

import pytest

from tests.core.client.lease_steps import GONE, Clock, by_lists, finish, operations
from zkv.core.client.lock_rules import LockState
from zkv.core.client.operations import VersionedValue
from zkv.core.client.request import ReplyInfo
from zkv.core.shard.atomic_batch import ANY_VERSION, CheckVersion, ExtendTtl, PutWithTtl
from zkv.errors import ConditionFailed, Timeout, Unavailable

TAKE = [PutWithTtl(b"job", b"me", 9_000, 0), ExtendTtl(b"job", 9_000)]


def new_lock(clock: Clock, ttl_s: float = 9) -> LockState:
    return LockState(b"job", "default", ttl_s, clock)


def held_lock(clock: Clock, ttl_s: float = 9) -> LockState:
    lock = new_lock(clock, ttl_s)
    steps = by_lists(lock.acquire(b"me", 0))
    next(steps)
    assert finish(steps, 5) is True
    return lock


def taken(version: int) -> ConditionFailed:
    return ConditionFailed("there is an entry", version=version)


def lost_reply() -> Timeout:
    return Timeout("no reply", effect="unknown")


def test_acquire_with_a_lost_reply_finds_its_own_entry() -> None:
    lock = new_lock(Clock())
    steps = by_lists(lock.acquire(b"me", 0))
    assert operations(next(steps)) == operations(steps.send([lost_reply()])) == TAKE
    assert operations(steps.send([taken(5)])) == [b"job"]
    assert operations(steps.send([VersionedValue(b"me", 5, ReplyInfo(1, "n1"))])) == [ExtendTtl(b"job", 9_000, 5)]
    assert (finish(steps, True), lock.token) == (True, 5)


def test_acquire_with_a_lost_reply_leaves_the_entry_of_another_client() -> None:
    lock = new_lock(Clock())
    steps = by_lists(lock.acquire(b"me", 0))
    next(steps), steps.send([lost_reply()]), steps.send([taken(5)])
    assert (finish(steps, VersionedValue(b"other", 5, ReplyInfo(1, "n1"))), lock.token) == (False, None)


def test_error_after_a_lost_reply_has_an_unknown_effect() -> None:
    steps = by_lists(new_lock(Clock()).acquire(b"me", None))
    next(steps), steps.send([True]), steps.send([lost_reply()])
    shared = Unavailable("no leader")
    with pytest.raises(Unavailable, match="expires after its TTL") as caught:
        steps.send([shared])
    assert caught.value.effect == "unknown"
    assert str(shared) == str(Unavailable("no leader")), "other calls can have the same error"


def test_late_reply_gives_no_lock_that_has_expired() -> None:
    clock = Clock()
    lock = new_lock(clock)
    steps = by_lists(lock.acquire(b"me", 60))
    next(steps), steps.send([True])
    clock.ms += 10_000
    assert operations(steps.send([5])) == [ExtendTtl(b"job", 9_000, 5)]
    assert operations(steps.send([taken(8)])) == [CheckVersion(b"job", ANY_VERSION)]
    assert lock.token is None


def test_time_of_a_lock_counts_from_the_request() -> None:
    clock = Clock()
    lock = held_lock(clock)
    clock.ms += 3_000
    steps = by_lists(lock.keep_alive())
    next(steps)
    clock.ms += 2_000
    finish(steps, True)
    assert (lock.left_ms, lock.pause_s) == (7_000, 1)


def test_failed_renewal_is_repeated_before_the_lock_expires() -> None:
    clock = Clock()
    lock = held_lock(clock)
    clock.ms += 3_000
    steps = by_lists(lock.keep_alive())
    next(steps)
    clock.ms += 3_000
    finish(steps, lost_reply())
    assert (lock.left_ms, lock.pause_s) == (3_000, 0.3)


def test_renewal_of_a_long_ttl_has_a_valid_timeout() -> None:
    assert held_lock(Clock(), ttl_s=3_600).renewal_timeout_s == 60


def test_lost_lock_has_no_time_left() -> None:
    lock = held_lock(Clock())
    steps = by_lists(lock.keep_alive())
    next(steps)
    finish(steps, GONE)
    assert lock.left_ms == 0
    with pytest.raises(ConditionFailed, match="was lost"):
        next(lock.renew())


def test_second_late_reply_gives_no_lock_that_has_expired() -> None:
    clock = Clock()
    lock = new_lock(clock)
    steps = by_lists(lock.acquire(b"me", 60))
    next(steps), steps.send([True])
    clock.ms += 5_000
    steps.send([5])
    clock.ms += 9_000
    assert operations(steps.send([True])) == [ExtendTtl(b"job", 9_000, 5)]
    steps.send([True])
    assert (finish(steps, None), lock.left_ms) == (True, 9_000)
