"""Leases: which rows are renewed and deleted, and when a lease counts as ended. The replies are made by the tests."""

import pytest

from tests.core.client.lease_steps import GONE, Clock, by_lists, finish, operations
from zkv.core.client.operations import VersionedValue
from zkv.core.client.request import ReplyInfo
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.leases import KEYS_MAX, LeaseKeys
from zkv.core.shard.atomic_batch import ExtendTtl, PutWithTtl
from zkv.core.shard.commands import Delete
from zkv.errors import ConditionFailed, Timeout, TooLarge, ZkvError


def put(keys: LeaseKeys, name: str) -> Steps[object]:
    return by_lists(keys.put(name, "v", "default", None, if_absent=False))


def lease_with(clock: Clock, *names: str, ttl_s: float = 10) -> LeaseKeys:
    """A lease with one row for each name; their versions are 1, 2 and so on."""
    keys = LeaseKeys(ttl_s, clock)
    for version, name in enumerate(names, 1):
        steps = put(keys, name)
        next(steps)
        finish(steps, version)
    return keys


def entry(version: int) -> VersionedValue:
    return VersionedValue(b"v", version, ReplyInfo(1, "n1"))


def test_put_expires_with_the_lease_and_renewal_extends_all_rows() -> None:
    clock = Clock()
    keys = lease_with(clock, "a")
    clock.ms += 4_000
    writing = put(keys, "b")
    assert operations(next(writing)) == [PutWithTtl(b"b", b"v", 6_000), ExtendTtl(b"b", 6_000)]
    assert finish(writing, 2) == 2
    steps = keys.renew()
    assert operations(next(steps)) == [ExtendTtl(b"a", 10_000, 1), ExtendTtl(b"b", 10_000, 2)]
    with pytest.raises(StopIteration):
        steps.send([True, True])
    assert keys.left_ms == 10_000


def test_key_that_another_client_wrote_leaves_the_lease() -> None:
    keys = lease_with(Clock(), "a", "b")
    steps = keys.renew()
    next(steps)
    with pytest.raises(StopIteration):
        steps.send([GONE, True])
    assert [key for _, key in keys.rows] == [b"b"]


def test_lease_with_an_ended_row_has_ended() -> None:
    clock = Clock()
    keys = lease_with(clock, "a", "b")
    steps = keys.renew()
    next(steps)
    clock.ms += 10_000
    with pytest.raises(ConditionFailed, match="lease has ended"):
        steps.send([GONE, True])
    with pytest.raises(ConditionFailed, match="lease has ended"):
        next(put(keys, "c"))


def test_failed_renewal_leaves_the_ttl_of_its_row() -> None:
    clock = Clock()
    keys = lease_with(clock, "a", "b")
    clock.ms += 3_000
    steps = keys.renew()
    next(steps)
    with pytest.raises(Timeout):
        steps.send([True, Timeout("no reply")])
    assert keys.left_ms == 7_000


def test_revocation_deletes_only_rows_of_the_lease() -> None:
    keys = lease_with(Clock(), "a", "b", "c")
    steps = keys.release()
    assert operations(next(steps)) == [Delete(b"a", 1), Delete(b"b", 2), Delete(b"c", 3)]
    assert len(steps.send([GONE]).requests) == 3
    commit = steps.send([entry(1), None, entry(9)])  # b was deleted, c was written again
    assert operations(commit) == [Delete(b"a", 1)]
    assert steps.send([None]).requests == []
    with pytest.raises(StopIteration):
        steps.send([])
    assert keys.left_ms == 0


@pytest.mark.parametrize("error", [Timeout("no reply", effect="unknown"), ZkvError("too many shards")])
def test_revocation_without_a_transaction_deletes_each_row(error: ZkvError) -> None:
    steps = lease_with(Clock(), "a", "b").release()
    next(steps)
    assert operations(steps.send([error])) == [Delete(b"a", 1), Delete(b"b", 2)]
    with pytest.raises(StopIteration):
        steps.send([True, GONE])


def test_number_of_keys_is_limited() -> None:
    keys = lease_with(Clock(), *map(str, range(KEYS_MAX)))
    next(put(keys, "0"))
    with pytest.raises(TooLarge):
        next(put(keys, "one more"))


def test_puts_in_progress_count_for_the_limit() -> None:
    keys = lease_with(Clock(), *map(str, range(KEYS_MAX - 1)))
    last = put(keys, "last")
    next(last)
    with pytest.raises(TooLarge):
        next(put(keys, "one more"))


@pytest.mark.rule(34)
def test_puts_around_each_renewal_do_not_shorten_the_lease() -> None:
    clock = Clock()
    keys = lease_with(clock, "a", ttl_s=6)
    for number in range(10):
        clock.ms += 2_000
        before, renewal, during = put(keys, "before"), keys.renew(), put(keys, "during")
        assert operations(next(before)) == [PutWithTtl(b"before", b"v", 4_000), ExtendTtl(b"before", 4_000)]
        renewed = next(renewal).requests
        assert operations(next(during)) == [PutWithTtl(b"during", b"v", 6_000), ExtendTtl(b"during", 6_000)]
        assert operations(before.send([2 * number + 2])) == [ExtendTtl(b"before", 6_000, 2 * number + 2)]
        finish(before, True)
        finish(during, 2 * number + 3)
        finish(renewal, True, *[GONE] * (len(renewed) - 1))
        assert [row.expires_ms for row in keys.rows.values()] == [clock.ms + 6_000] * 3


def test_later_version_of_a_key_stays_if_replies_are_swapped() -> None:
    keys = lease_with(Clock())
    first, second = put(keys, "a"), put(keys, "a")
    next(first), next(second)
    finish(second, 2), finish(first, 1)
    assert operations(next(keys.renew())) == [ExtendTtl(b"a", 10_000, 2)]


def test_put_that_ends_after_the_revocation_deletes_its_row() -> None:
    keys = lease_with(Clock())
    writing, revocation = put(keys, "a"), keys.release()
    next(writing), next(revocation)
    assert operations(writing.send([1])) == [Delete(b"a", 1)]
