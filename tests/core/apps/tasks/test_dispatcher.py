"""How a worker claims and ends jobs in batches."""

import msgspec
import pytest

from tests.core.apps.tasks.task_site import DONE, TaskSite
from zkv.core.apps.queues.dispatcher import Dispatcher
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.tasks.options import task_options
from zkv.core.client.scan import Scan
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.errors import LeaseLost, Timeout

MAIL = task_options("mail", max_attempts=2)


@pytest.mark.slow
@pytest.mark.parametrize("is_plain", [False, True])
@pytest.mark.parametrize(("slots", "jobs", "round_trips"), [(1, 250, 1.1), (32, 640, 0.1)])
def test_lone_worker_drains_in_order(site: TaskSite, is_plain: bool, slots: int, jobs: int, round_trips: float) -> None:
    if is_plain:
        site.do((queue := site.queue()).counts())
        site.put(queue, range(jobs))
    else:
        site.enqueue(MAIL, jobs)
    site.work(Dispatcher([queue.source()]) if is_plain else site.dispatcher(MAIL), slots)
    site.await_runs(jobs)
    assert site.values() == [*range(jobs)]
    assert site.round_trips() <= round_trips * jobs
    site.pass_ms(200)
    assert not any(site.do((queue if is_plain else site.as_queue()).counts()))
    assert site.kinds() == set()


@pytest.mark.slow
def test_four_workers_avoid_each_other(site: TaskSite) -> None:
    site.enqueue(MAIL, 2_000)
    for _ in range(4):
        site.work(site.dispatcher(MAIL), 8)
    site.await_runs(2_000)
    assert sorted(site.values()) == [*range(2_000)]
    assert site.round_trips() < 2 * 2_000 / 8


def test_earlier_queue_gets_the_slots_first(site: TaskSite) -> None:
    urgent = task_options("urgent", queue="high")
    site.enqueue(MAIL, 8)
    site.enqueue(urgent, 2)
    site.work(site.dispatcher(urgent, MAIL), 3, run_ms=300)
    site.await_runs(3)
    site.enqueue(urgent, 4)
    site.await_runs(9)
    assert "".join(job.record.task[0] for _, job in site.runs) == "uumuuuumm"


def test_busy_worker_leaves_new_jobs_to_idle_ones(site: TaskSite) -> None:
    for _ in range(3):
        site.work(site.dispatcher(MAIL), 1, run_ms=60_000)
    for count in (1, 2, 3):
        site.pass_ms(200)
        site.enqueue(MAIL)
        site.await_runs(count, within_ms=300)


def test_unknown_task_waits_for_a_worker_that_knows_it(site: TaskSite) -> None:
    new, limited = task_options("new"), task_options("limited", concurrency=1)
    site.enqueue(new, 20)
    site.finish(*[site.start(site.jobs(limited).enqueue(b"0", key=str(key))) for key in range(70)])
    site.enqueue(MAIL)
    site.work(site.dispatcher(MAIL))
    site.pass_ms(1_000)
    before = site.round_trips()
    site.pass_ms(1_000)
    assert (len(site.runs), site.round_trips()) == (1, before)
    site.work(site.dispatcher(MAIL, new, limited), 50)
    site.await_runs(91)
    site.pass_ms(500)
    site.enqueue(new)
    site.await_runs(92, within_ms=500)
    assert {job.record.attempts for _, job in site.runs} == {1}


@pytest.mark.rule(80)
def test_only_the_last_claim_can_finish_a_job(site: TaskSite) -> None:
    site.enqueue(MAIL)
    stalled, other = site.dispatcher(MAIL, lease_s=0.5), site.dispatcher(MAIL)
    (old,) = site.claim(stalled)
    assert site.claim(other) == []
    site.pass_ms(700)
    (new,) = site.claim(other)
    site.jobs(MAIL).acknowledge(old, b"old", late := TransactionBuffer())
    with pytest.raises(LeaseLost):
        site.do(late.run_commit())
    stalled.finish(old, DONE)
    assert [job for job, _ in site.do(stalled.exchange(0)).lost] == [old]
    site.jobs(MAIL).acknowledge(new, b"new", transaction := TransactionBuffer())
    site.finish(commit := site.start(transaction.run_commit()))
    other.finish(new, Ending(Way.COMMITTED))
    site.finish(exchange := site.start(other.exchange(0)))
    assert (commit.requests, exchange.requests) == (1, 0)
    assert site.do(site.jobs(MAIL).status(new.record.id)) == ("done", b"new", "", "", 2)


@pytest.mark.parametrize("is_plain", [False, True])
def test_job_outlasts_its_lease_until_its_worker_is_killed(site: TaskSite, is_plain: bool) -> None:
    queue = site.queue(lease_ms=400, attempts=2)
    site.put(queue, range(1))
    site.enqueue(MAIL)
    for count in (1, 1, 1):
        site.work(Dispatcher([queue.source()]) if is_plain else site.dispatcher(MAIL, lease_s=0.4), 1, run_ms=60_000)
        site.pass_ms(500)
        assert len(site.runs) == count
    for worker in site.workers[:2]:
        worker.kill()
        site.pass_ms(1_000)
    (letter,) = site.do((queue if is_plain else site.as_queue()).dead_letters(9, None))
    assert (len(site.runs), letter.attempts, letter.error) == (2, 2, "the lease of the last attempt expired")


def test_claim_without_a_reply_costs_no_attempt(site: TaskSite) -> None:
    site.enqueue(MAIL)
    dispatcher = site.dispatcher(MAIL)

    def without_reply():
        exchange, answer = dispatcher.exchange(1), None
        while (yield from site.as_queue().counts()).ready:
            answer = yield exchange.send(answer)
        with pytest.raises(StopIteration):
            exchange.throw(Timeout("no reply").with_effect("unknown"))

    site.do(without_reply())
    assert [job.record.attempts for job in site.claim(dispatcher)] == [1]


def test_postponed_and_released_attempts_do_not_count(site: TaskSite) -> None:
    endings = [Ending(Way.POSTPONED, delay_ms=300), Ending(Way.RELEASED), Ending(Way.RETRY), DONE]
    site.enqueue(MAIL)
    site.work(site.dispatcher(MAIL), end=lambda _: endings.pop(0))
    site.await_runs(4)
    assert [job.record.attempts for _, job in site.runs] == [1, 1, 1, 2]
    assert site.runs[1][0] - site.runs[0][0] >= 300


def test_retries_are_spread_and_last_for_hours(site: TaskSite) -> None:
    site.enqueue(MAIL, 20)
    site.work(site.dispatcher(MAIL), 20, end=lambda _: Ending(Way.RETRY))
    site.await_runs(40)
    assert site.runs[20][0] - site.runs[0][0] >= 750
    assert site.runs[39][0] - site.runs[20][0] >= 200
    policy = task_options("any").policy
    assert sum(map(policy.retry_ms, range(1, policy.max_attempts))) // 3_600_000 == 8


def test_plain_job_keeps_its_four_fields_until_it_is_a_dead_letter(site: TaskSite) -> None:
    def record(section: str) -> list:
        (page,) = site.do(Scan("jobs", prefix=f"{site.name}/{section}/").pages())
        return msgspec.msgpack.decode(page.rows[0][2])

    queue = site.queue(attempts=1)
    job = site.held(queue)
    assert len(record("held")) == 4
    site.do(job.end(Ending(Way.POSTPONED)))
    assert len(record("ready")) == 4
    with pytest.raises(ValueError, match="invalid") as raised:
        int("x")
    site.do(site.do(queue.claim(0)).leave(raised.value))
    (letter,) = site.do(queue.dead_letters(1, None))
    assert record("dead")[:4] == [letter.id, 1, letter.error, 0]
    assert __file__ in letter.traceback
    assert letter.failed_at == pytest.approx(site.now_ms / 1_000, abs=1)
