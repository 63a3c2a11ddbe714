"""Work queues on a simulated cluster without faults. The simulator's load `queue` adds the faults."""

from typing import Any

import pytest

from tests.core.apps.queue_site import Site
from zkv import limits
from zkv.core.apps.queues.held_job import HeldJob
from zkv.core.apps.queues.queue import QueueCounts, WorkQueue
from zkv.core.client import operations as ops
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.shard.commands import Increment, PutIf
from zkv.errors import ConditionFailed, InvalidRequest, LeaseLost, Timeout, ZkvError


@pytest.fixture(scope="module")
def shared_site() -> Site:
    return Site()


@pytest.fixture
def site(shared_site: Site, request: pytest.FixtureRequest) -> Site:
    shared_site.name = request.node.name
    return shared_site


def work(queue: WorkQueue[Any], done: list[Any], timeout_s: float = 0, work_s: float = 0) -> Steps[None]:
    while (job := (yield from queue.claim(timeout_s))) is not None:
        done.append(queue.value_of(job))
        yield Pause(work_s)
        yield from job.ack()


def without_reply(site: Site, steps: Steps[Any]) -> None:
    """The first request takes effect, but ends with a timeout."""
    site.do(result_of(next(steps)))
    with pytest.raises(Timeout):
        steps.throw(Timeout("no reply", effect="unknown"))


def test_one_worker_gets_jobs_in_the_order_of_their_puts(site: Site) -> None:
    queue, done = site.queue(), list[int]()
    for number in range(12):
        transaction = TransactionBuffer() if number % 3 else None
        site.do(queue.put(number, 0, transaction))
        if transaction is not None:
            site.do(result_of(transaction.commit()))
    site.do(work(queue, done))
    assert done == list(range(12))
    assert site.do(queue.counts()) == (0, 0, 0, 0)


def test_failed_transaction_puts_no_job(site: Site) -> None:
    queue, transaction = site.queue(), TransactionBuffer()
    site.do(queue.put(1, 0, transaction))
    transaction.write("scattered", PutIf(b"missing", b"", 7))
    with pytest.raises(ConditionFailed) as caught:
        site.do(result_of(transaction.commit()))
    assert type(caught.value) is ConditionFailed
    assert site.do(queue.claim(0)) is None


def requests_of_backlog(site: Site, jobs: int, workers: int) -> float:
    done: list[int] = []
    site.put(site.queue(), range(jobs))
    running = [site.start(work(site.queue(), done)) for _ in range(workers)]
    site.finish(*running)
    assert sorted(done) == list(range(jobs))
    return sum(worker.requests for worker in running) / jobs


@pytest.mark.slow
def test_many_workers_do_not_fight_for_the_first_job(site: Site) -> None:
    alone = requests_of_backlog(site, 30, 1)
    assert alone < 4.5
    assert requests_of_backlog(site, 600, 16) < 1.4 * alone


def requests_of_single_jobs(site: Site, workers: int) -> float:
    done, producer = list[int](), site.queue()
    running = [site.start(work(site.queue(), done, timeout_s=4)) for _ in range(workers)]
    before = 0
    for number in range(25):
        if number == 5:
            before = sum(worker.requests for worker in running)
        site.put(producer, range(number, number + 1))
        site.pass_ms(100)
        assert done == list(range(number + 1)), "each job is claimed at once"
    requests = sum(worker.requests for worker in running) - before
    site.finish(*running)
    return requests / 20


@pytest.mark.slow
def test_job_does_not_wake_all_idle_workers(site: Site) -> None:
    alone = requests_of_single_jobs(site, 1)
    assert alone <= 7
    assert requests_of_single_jobs(site, 16) <= 1.7 * alone


def test_worker_waits_for_a_delayed_job_and_an_expired_lease_without_polling(site: Site) -> None:
    queue = site.queue(lease_ms=3_000)
    began_ms = site.now_ms
    site.put(queue, range(1), delay_s=3)
    for attempt in (1, 2):
        claim = site.start(queue.claim(None))
        site.finish(claim)
        assert isinstance(claim.result, HeldJob)
        assert claim.result.record.attempts == attempt
        assert 3_000 * attempt <= site.now_ms - began_ms < 3_000 * attempt + 700
        assert claim.requests <= 14


@pytest.mark.slow
def test_fast_clock_of_a_worker_ends_no_delay_or_lease(site: Site) -> None:
    queue, hasty = site.queue(), site.queue(clock_rate=1_000)
    site.held(queue)
    site.put(hasty, range(1), delay_s=20)
    assert site.do(hasty.claim(100)) is None
    assert site.do(hasty.counts()) == QueueCounts(ready=0, delayed=1, claimed=1, dead=0)


@pytest.mark.rule(52)
def test_stale_holder_can_do_nothing(site: Site) -> None:
    stale = site.held(site.queue(lease_ms=100))
    holder = site.do(site.queue().claim(5))
    transaction = TransactionBuffer()
    transaction.write("scattered", Increment(b"stale", 1))
    site.do(stale.ack(transaction))
    calls = [stale.ack(), stale.renew(), stale.retry(0, ""), stale.fail(""), stale.release()]
    for call in [result_of(transaction.commit()), *calls]:
        with pytest.raises(LeaseLost, match=stale.record.id):
            site.do(call)
    assert site.do(result_of(ops.get(b"stale", table="scattered"))) is None
    site.do(holder.ack())


def test_extended_lease_lasts_longer(site: Site) -> None:
    queue = site.queue(lease_ms=200)
    job = site.held(queue)
    site.do(job.extend(5))
    assert site.do(queue.claim(1)) is None
    assert 3_000 < job.left_ms < 4_100
    site.do(job.ack())


def test_repeated_ack_names_the_call_without_a_reply(site: Site) -> None:
    queue = site.queue()
    job = site.held(queue)
    without_reply(site, job.ack())
    with pytest.raises(LeaseLost, match="an earlier call without a reply"):
        site.do(job.ack())
    assert site.do(queue.counts()) == (0, 0, 0, 0)


def test_backoff_doubles_until_the_job_is_a_dead_letter(site: Site) -> None:
    queue = site.queue(backoff_ms=300)
    job = site.held(queue)
    for backoff_ms in (300, 600):
        began_ms = site.now_ms
        site.do(job.leave(ValueError("first")))
        job = site.do(queue.claim(5))
        assert backoff_ms <= site.now_ms - began_ms < backoff_ms + 300
    site.do(job.leave(ValueError("x\ud800" * limits.QUEUE_ERROR_CHARACTERS_MAX)))
    (letter,) = site.do(queue.dead_letters(10, None))
    assert (letter.id, letter.value, letter.attempts) == (job.record.id, 0, 3)
    assert letter.error.startswith("ValueError: x")
    assert [site.do(queue.requeue(letter.id)) for _ in range(2)] == [True, False]
    assert site.do(queue.discard(letter.id)) is False
    assert site.do(queue.claim(0)).record.attempts == 1


def test_jobs_whose_workers_die_become_dead_letters(site: Site) -> None:
    queue = site.queue(lease_ms=100, attempts=1)
    ids = sorted(site.held(queue).record.id for _ in range(3))
    assert site.do(queue.claim(1)) is None
    assert [letter.id for letter in site.do(queue.dead_letters(2, None))] == ids[:2]
    assert [letter.id for letter in site.do(queue.dead_letters(2, ids[1]))] == ids[2:]
    assert site.do(queue.discard(ids[0])) is True
    assert site.do(queue.counts()).dead == 2


@pytest.mark.parametrize("change", ["requeue", "discard"])
def test_a_dead_letter_with_another_version_stays(site: Site, change: str) -> None:
    queue = site.queue()
    job = site.held(queue)
    site.do(job.fail("no route"))
    assert site.do(getattr(queue, change)(job.record.id, 1)) is False
    assert site.do(queue.counts()).dead == 1


def test_interrupted_block_does_not_count_as_an_attempt(site: Site) -> None:
    queue = site.queue(attempts=1)
    site.do(site.held(queue).leave(KeyboardInterrupt()))
    assert site.do(queue.claim(0)).record.attempts == 1


def test_job_that_always_interrupts_its_worker_does_not_block_the_queue(site: Site) -> None:
    queue, attempts = site.queue(attempts=2), list[int]()
    site.put(queue, range(1))
    while len(attempts) < 20 and (job := site.do(queue.claim(0))) is not None:
        attempts.append(job.record.attempts)
        site.do(job.leave(SystemExit(2)))
    assert [letter.error for letter in site.do(queue.dead_letters(1, None))] == ["SystemExit: 2"]
    assert attempts == [1] * limits.QUEUE_FREE_INTERRUPTS_MAX + [1, 2]


def test_renewal_ends_when_the_client_is_closed(site: Site) -> None:
    steps = site.held(site.queue()).keep_alive()
    next(steps)
    with pytest.raises(InvalidRequest):
        steps.throw(InvalidRequest("the client is closed"))


def test_failed_extension_does_not_delay_the_renewal(site: Site) -> None:
    job = site.held(site.queue())
    steps = job.extend(600)
    next(steps)
    with pytest.raises(Timeout):
        steps.throw(Timeout("no reply", effect="unknown"))
    assert job.pause_s * 1_000 < job.left_ms


def test_block_does_not_acknowledge_a_job_whose_transaction_was_cancelled(site: Site) -> None:
    queue, transaction = site.queue(), TransactionBuffer()
    job = site.held(queue)
    site.do(job.ack(transaction))
    transaction.is_finished = True
    site.do(job.leave(None))
    assert site.do(queue.claim(0)).record.attempts == 2


def test_put_that_fails_before_the_job_is_sent_has_no_effect(site: Site) -> None:
    queue = site.queue()
    site.do(queue.counts())
    steps = queue.put(1, 5, None)
    next(steps)
    with pytest.raises(ZkvError) as caught:
        steps.throw(Timeout("no reply", effect="unknown"))
    assert caught.value.effect == "none"


@pytest.mark.parametrize("table", ["scattered", "ordered"])
def test_table_without_the_delimiter_is_refused(site: Site, table: str) -> None:
    with pytest.raises(InvalidRequest, match="range table with the delimiter"):
        site.do(site.queue(table=table).claim(0))


def test_failed_put_does_not_change_an_error_that_other_calls_have_too(site: Site) -> None:
    shared = Timeout("no reply", effect="unknown", advice="wait")
    put = site.queue().put(1, 5, None)
    next(put)
    with pytest.raises(Timeout, match="no reply; nothing was written; wait"):
        put.throw(shared)
    assert shared.effect == "unknown"
