"""The requests of a memoized call that has found no result. The replies are made by the tests."""

import pytest

from tests.core.client.lease_steps import GONE, Clock, by_lists, finish, operations
from zkv.core.apps.memoize.entry import Hit, MemoEntry, MemoPolicy
from zkv.core.client.operations import VersionedValue
from zkv.core.client.request import ReplyInfo
from zkv.core.client.tables import TableCodec
from zkv.core.shard.atomic_batch import CheckVersion, ExtendTtl, PutWithTtl
from zkv.errors import QuotaExceeded

pytestmark = pytest.mark.promise("cached-results")

LABEL = b"~" + b"0" * 24


def new_entry() -> MemoEntry[object]:
    return MemoEntry(TableCodec("t", "json"), b"k", LABEL, MemoPolicy(60, 3, 60), Clock())


def row(value: bytes, version: int) -> VersionedValue:
    return VersionedValue(value, version, ReplyInfo(1, "n1"))


def test_result_replaces_only_the_own_claim() -> None:
    entry = new_entry()
    next(steps := by_lists(entry.find(b"me")))
    assert operations(steps.send([None])) == [PutWithTtl(b"k", b"?me" + LABEL, 3_000, 0), ExtendTtl(b"k", 3_000)]
    assert finish(steps, 5) is None
    assert operations(next(steps := by_lists(entry.store(7)))) == [PutWithTtl(b"k", LABEL + b"=7", 60_000, 5)]
    assert (finish(steps, GONE), entry.refusal, list(entry.leave(None))) == (7, None, [])


def test_claim_replaces_a_result_without_a_label() -> None:
    entry = new_entry()
    next(steps := by_lists(entry.find(b"me")))
    assert operations(steps.send([row(b"=7", 4)]))[0] == PutWithTtl(b"k", b"?me" + LABEL, 3_000, 4)
    assert (finish(steps, 5), entry.is_held) == (None, True)


def test_waiter_sends_one_wait_and_one_more_read() -> None:
    next(steps := by_lists(new_entry().find(b"me")))
    assert operations(steps.send([row(b"?other", 5)])) == [CheckVersion(b"k", 5)]
    assert operations(steps.send([True])) == [b"k"]
    assert finish(steps, row(LABEL + b"=null", 6)) == Hit(None)


def test_waiter_computes_without_storing_after_three_claims_without_a_result() -> None:
    entry = new_entry()
    next(steps := by_lists(entry.find(b"me")))
    for version in (1, 1, 1, 2, 3):
        steps.send([row(b"?other", version)]), steps.send([True])
    assert (finish(steps, row(b"?other", 4)), list(entry.store(7))) == (None, [])


def test_caller_computes_without_storing_if_there_is_no_room_for_a_claim() -> None:
    entry, full = new_entry(), QuotaExceeded("full")
    next(steps := by_lists(entry.find(b"me"))), steps.send([None])
    assert (finish(steps, full), list(entry.store(7)), entry.refusal) == (None, [], full)
