"""Jobs of a transaction need no request before its commit, and keep their order, on a simulated cluster."""

from collections.abc import Iterable
from typing import Any

import pytest

from tests.core.apps.queue_site import Site
from tests.core.node.requests import ME, results
from tests.core.node.three_nodes import SHARD, Trio
from tests.core.shard.atomic_groups import atomic_group
from zkv import limits
from zkv.core.apps.queues.queue import WorkQueue
from zkv.core.client import operations as ops
from zkv.core.client.steps import result_of
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.shard.atomic_batch import AppendUnique, AtomicGroup
from zkv.core.shard.commands import MAJORITY, Failed, Increment, PutIf
from zkv.core.shard.unique_appends import declined
from zkv.core.shardmap.messages import Partitioner
from zkv.errors import ConditionFailed, Timeout


@pytest.fixture(scope="module")
def shared_site() -> Site:
    return Site()


@pytest.fixture
def site(shared_site: Site, request: pytest.FixtureRequest) -> Site:
    shared_site.name = request.node.name
    return shared_site


@pytest.fixture
def queue(site: Site) -> WorkQueue[Any]:
    queue = site.queue()
    site.do(queue.counts())
    return queue


def buffered(queue: WorkQueue[Any], values: Iterable[Any], ids: list[str], delay_s: float = 0) -> TransactionBuffer:
    transaction = TransactionBuffer()
    for value in values:
        with pytest.raises(StopIteration) as end:  # it sends no request
            next(queue.put(value, delay_s, transaction))
        ids.append(end.value.value)
    return transaction


def ready_ids(site: Site, queue: WorkQueue[Any]) -> list[str]:
    rows = site.do(TransactionBuffer().scan("jobs", *queue._rows.ready))
    return [queue._rows.record((key, 0, value)).id for key, value in rows]


def decline_appends(patch: pytest.MonkeyPatch) -> None:
    """Let each leader act like a new one."""
    patch.setattr("zkv.core.node.request_service.with_keys", lambda group, *_: declined(group))


@pytest.mark.rule(52)
@pytest.mark.parametrize("declines", [False, pytest.param(True, marks=pytest.mark.interpreted)])
@pytest.mark.parametrize("table", ["jobs", "scattered"])
def test_jobs_keep_their_order(
    site: Site, queue: WorkQueue[Any], table: str, declines: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    ids: list[str] = []
    for number in range(6):
        transaction = buffered(queue, range(3), ids)
        transaction.write(table, Increment(site.name.encode(), 1))
        request = transaction.commit()
        with monkeypatch.context() as patch:
            if declines and number % 2:
                decline_appends(patch)
            site.do(result_of(request))
        has_probed = any(type(one) is PutIf for _, one in request.items)
        assert has_probed == bool(declines and number % 2)
        if number % 3 == 2:
            ids.append(site.do(queue.put(0, 0, None)))
    assert ready_ids(site, queue) == ids
    assert site.do(result_of(ops.get(site.name, table=table))) == b"6"


@pytest.mark.slow
@pytest.mark.parametrize("values", [range(1_000), [1, "x" * (limits.VALUE_BYTES_MAX + 1), 2]], ids=["many", "large"])
def test_large_transaction_keeps_the_order(site: Site, queue: WorkQueue[Any], values: Iterable[Any]) -> None:
    ids = [site.do(queue.put(0, 0, None))]
    site.do(buffered(queue, values, ids).run_commit())
    site.do(buffered(queue, [0], ids).run_commit())
    assert ready_ids(site, queue) == ids


@pytest.mark.rule(52)
def test_transaction_in_parts_commits_at_a_leader_that_declines(
    site: Site, queue: WorkQueue[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    decline_appends(monkeypatch)
    ids: list[str] = []
    site.do(buffered(queue, range(limits.PART_OPERATIONS_MAX // 2 + 1), ids).run_commit())
    assert ready_ids(site, queue) == ids


def test_failed_commit_leaves_no_prepared_job(site: Site, queue: WorkQueue[Any]) -> None:
    transaction = buffered(queue, range(2), [])
    transaction.check("scattered", b"absent", None)
    with pytest.raises(ConditionFailed):
        site.do(transaction.run_commit())
    assert ready_ids(site, queue) == []


def test_delayed_jobs_share_one_reading_of_the_clock_and_are_not_early(site: Site, queue: WorkQueue[Any]) -> None:
    ids: list[str] = []
    transaction = buffered(queue, range(20), ids, delay_s=1)
    site.pass_ms(1_500)
    ids.append(site.do(queue.put(0, 1, transaction)))
    put_ms, steps = site.now_ms, transaction.run_commit()
    commit = steps.send(site.do(result_of(steps.send(site.do(result_of(next(steps)))))))
    site.do(result_of(commit))
    first = site.do(queue.claim(5))
    assert site.now_ms >= put_ms + 1_000
    assert [first.record.id, *ready_ids(site, queue)] == ids


def test_failed_reading_of_the_clock_ends_the_transaction_without_effect(queue: WorkQueue[Any]) -> None:
    transaction = buffered(queue, [1], [], delay_s=1)
    steps = transaction.run_commit()
    next(steps)
    with pytest.raises(Timeout) as raised:
        steps.throw(Timeout("no reply", effect="unknown"))
    assert (raised.value.effect, transaction.is_finished, transaction.may_have_effect) == ("none", True, False)


def append(first: int, suffix: bytes = b"id") -> AtomicGroup:
    return atomic_group(first, SHARD, 1, 5_000, ME, first, 1, MAJORITY, False, (AppendUnique(b"q/", b"", suffix),))


@pytest.mark.parametrize("declines", [(False, True), (True, False)])
def test_first_outcome_holds_if_the_retry_is_decided_differently(declines: tuple[bool, bool]) -> None:
    trio = Trio()
    first, retry = [
        results(trio.answer(trio.leader(), declined(append(1)) if one else append(1))[0]) for one in declines
    ]
    assert first == retry
    assert isinstance(first[0], Failed) == declines[0]


@pytest.mark.parametrize(("partitioner", "length"), [(Partitioner.HASH, 1), (Partitioner.RANGE, limits.KEY_BYTES_MAX)])
def test_leader_declines_a_key_that_it_cannot_store(partitioner: Partitioner, length: int) -> None:
    trio = Trio(partitioner)
    assert isinstance(results(trio.answer(trio.leader(), append(1, bytes(length)))[0])[0], Failed)


@pytest.mark.rule(52)
def test_leader_declines_until_it_has_applied_the_earlier_entries() -> None:
    trio = Trio()
    trio.crash(trio.leader())

    def elected() -> list[str]:
        return [name for name, one in trio.machines.items() if one.node.host.hosted[SHARD].replica.leader_state]

    trio.run(lambda: bool(elected()))
    assert isinstance(results(trio.answer(elected()[0], append(1))[0])[0], Failed)
    assert isinstance(results(trio.answer(trio.leader(), append(2))[0])[0], int)
