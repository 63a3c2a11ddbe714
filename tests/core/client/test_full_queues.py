"""Workers empty a queue whose table is above its quota or whose disks are full, on a simulated cluster."""

from typing import Any

import pytest

from tests.core.apps.queue_site import Site
from zkv import limits
from zkv.core.apps.queues.queue import WorkQueue
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.protocol.quotas import WhenFull
from zkv.errors import LeaseLost, Overloaded, QuotaExceeded
from zkv.lab.sim.processes.node import SimNode


@pytest.fixture(scope="module")
def shared_site() -> Site:
    return Site()


@pytest.fixture
def site(shared_site: Site, request: pytest.FixtureRequest) -> Site:
    shared_site.name = request.node.name
    shared_site.pass_ms(2_000)  # the nodes notice that their disks have space again
    return shared_site


def fill_table(site: Site, table: str) -> None:
    site.do(result_of(ops.put(b"filler", bytes(100), table=table)))
    site.do(result_of(admin.set_quota([table], 1, WhenFull.REFUSE, "")))
    site.pass_ms(2_500)


@pytest.fixture(params=["quota", "disk"])
def fill(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch):
    def fill_disks(site: Site, table: str) -> None:
        monkeypatch.setattr(SimNode, "disk_state", lambda node, now_ms: (True, False))
        site.pass_ms(5_000)

    return fill_table if request.param == "quota" else fill_disks


@pytest.fixture
def table(site: Site) -> str:
    """Each test has a table of its own, whose name is not the default one."""
    return f"jobs-{site.rng.getrandbits(32)}"


def put_is_refused(queue: WorkQueue[Any]) -> Steps[bool]:
    try:
        yield from queue.put(0, 0, None)
    except QuotaExceeded, Overloaded:
        return True
    return False


def fail_once(queue: WorkQueue[Any], done: list[Any]) -> Steps[None]:
    while (job := (yield from queue.claim(1))) is not None:
        yield from job.renew()
        yield from job.leave(ValueError("busy") if job.record.attempts == 1 else None)
        assert job.failure is None
        done += [queue.value_of(job)] * (job.record.attempts - 1)


@pytest.mark.slow
def test_workers_retry_renew_and_wait_in_line(site: Site, table: str, fill) -> None:
    queue, done = site.queue(table=table), list[int]()
    site.put(queue, range(6))
    fill(site, table)
    assert site.do(put_is_refused(queue))

    workers = [site.start(fail_once(site.queue(backoff_ms=300, table=table), done)) for _ in range(3)]
    site.finish(*workers)
    assert ([worker.result for worker in workers], sorted(done)) == ([None] * 3, [*range(6)])


def test_long_dead_letters_do_not_prevent_further_claims(site: Site, table: str, fill) -> None:
    queue = site.queue(table=table)
    site.put(queue, range(25))
    fill(site, table)
    for _ in range(24):
        job = site.do(queue.claim(0))
        assert site.do(job.fail("\N{COLLISION SYMBOL}" * limits.QUEUE_ERROR_CHARACTERS_MAX)) is None
    assert [site.do(queue.requeue(job.record.id)) for _ in range(2)] == [True, False]
    assert site.do(queue.discard(site.do(queue.dead_letters(1, None))[0].id)) is True
    assert site.do(site.do(queue.claim(0)).release()) is None
    assert site.do(queue.counts()) == (2, 0, 0, 22)


def test_a_job_whose_lease_has_expired_is_claimed_again(site: Site, table: str, fill) -> None:
    queue = site.queue(lease_ms=200, attempts=2, table=table)
    site.put(queue, range(1))
    fill(site, table)
    first, second = site.do(queue.claim(2)), site.do(queue.claim(2))
    assert (first.record.attempts, second.record.attempts) == (1, 2)
    assert (site.do(queue.claim(2)), site.do(queue.counts())) == (None, (0, 0, 0, 1))
    site.do(first.leave(ValueError("late")))
    assert type(first.failure) is LeaseLost


def test_a_job_can_be_replaced_by_one_in_another_queue(site: Site, table: str) -> None:
    first, transaction = site.queue(table=table), TransactionBuffer()
    site.put(first, range(1))
    fill_table(site, table)
    site.name += "-next"
    second = site.queue(table=table)
    site.do(site.do(first.claim(0)).ack(transaction))
    site.do(second.put(1, 0, transaction))
    site.do(result_of(transaction.commit()))
    assert (site.do(first.counts()), site.do(second.counts())) == ((0, 0, 0, 0), (1, 0, 0, 0))


def test_workers_go_on_without_room_for_a_clock(site: Site, table: str, monkeypatch) -> None:
    queue = site.queue(lease_ms=300, backoff_ms=100, table=table)
    site.put(queue, range(1))
    job = site.do(queue.claim(0))
    with monkeypatch.context() as patch:
        patch.setattr(limits, "BOOKKEEPING_BYTES", 0)
        fill_table(site, table)
        assert (site.do(job.leave(ValueError("busy"))), type(job.failure)) == (None, QuotaExceeded)
        site.name += "-idle"
        idle = site.queue(table=table)
        assert site.do(idle.claim(0.5)) is None
    assert site.do(queue.claim(1)).record.attempts == 2
