"""Limits by key."""

from collections.abc import Callable
from itertools import count
from typing import Any

import pytest

from tests.core.apps.tasks.task_site import DONE, TaskSite
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.tasks.options import task_options
from zkv.core.client.steps import Steps

pytestmark = pytest.mark.rule(81)

SERIAL = task_options("serial", concurrency=1, backoff_s=0.1)
PAIRS = task_options("pairs", concurrency=2)


def test_concurrency_holds_for_each_key_across_workers(site: TaskSite) -> None:
    site.enqueue(PAIRS, 5, key="a")
    site.enqueue(PAIRS, 1, key="b")
    first, second = site.dispatcher(PAIRS, lease_s=1), site.dispatcher(PAIRS)
    assert sorted(job.data for job in site.claim(first)) == [b"0", b"0", b"1"]
    site.enqueue(PAIRS, 1, key="a")
    assert site.claim(second) == []
    site.pass_ms(1_100)
    jobs = site.claim(second)
    assert sorted(job.data for job in jobs) == [b"0", b"0", b"1"]
    for expected in (2, 2, 0):
        for job in jobs:
            second.finish(job, DONE)
        jobs = site.claim(second)
        assert len(jobs) == expected
    assert site.kinds() == set()


def test_serial_jobs_keep_their_order_across_retries(site: TaskSite) -> None:
    ways = [Way.RETRY, Way.RELEASED, Way.DONE, Way.POSTPONED, Way.DEAD, Way.DONE]
    site.enqueue(SERIAL, 3)
    for _ in range(3):
        site.work(site.dispatcher(SERIAL), end=lambda _: Ending(ways.pop(0)))
    site.await_runs(6, within_ms=3_000)
    assert site.values() == [0, 0, 0, 1, 1, 2]


def test_cancelling_a_delayed_serial_job_frees_its_key(site: TaskSite) -> None:
    first, _ = site.enqueue(SERIAL, 2)
    site.work(site.dispatcher(SERIAL), end=lambda _: Ending(Way.POSTPONED, delay_ms=3_600_000))
    site.pass_ms(500)
    assert site.values() == [0]
    assert site.do(site.jobs(SERIAL).cancel(first))
    site.await_runs(2, within_ms=500)


def test_rate_holds_in_each_period_and_counts_retries(site: TaskSite) -> None:
    task = task_options("paced", rate="5/s", backoff_s=0)
    for _ in range(2):
        site.work(site.dispatcher(task), 2, end=lambda job: Ending(Way.RETRY) if job.record.attempts == 1 else DONE)
    site.enqueue(task)
    site.pass_ms(700)
    site.enqueue(task, 9)
    site.await_runs(20, within_ms=4_000)
    times_ms = [time_ms for time_ms, _ in site.runs]
    assert min(late - early for early, late in zip(times_ms, times_ms[5:], strict=False)) >= 980
    site.pass_ms(1_300)
    assert site.kinds() == set()


def test_late_start_counts_against_the_rate_at_its_own_time(site: TaskSite) -> None:
    task = task_options("paced", rate="2/s")
    site.enqueue(task, 4)
    dispatcher = site.dispatcher(task)
    late, later = site.claim(dispatcher)
    site.pass_ms(700)
    assert site.do(site.jobs(task).confirm_start(late))
    site.pass_ms(400)
    (prompt,) = site.claim(dispatcher)
    assert [site.do(site.jobs(task).confirm_start(job)) for job in (prompt, later)] == [True, False]
    site.pass_ms(700)
    assert site.do(site.jobs(task).confirm_start(later))


def test_new_limit_applies_to_the_jobs_of_older_producers(site: TaskSite) -> None:
    site.enqueue(task_options("pairs"), 5)
    assert len(site.claim(site.dispatcher(PAIRS))) == 2


def test_backlog_of_ready_jobs_and_subqueues_share_the_slots(site: TaskSite) -> None:
    free = task_options("free")
    site.enqueue(free, 40)
    site.enqueue(SERIAL, 40)
    site.work(site.dispatcher(free, SERIAL), 2)
    site.await_runs(30)
    assert 10 <= sum(job.record.task == "free" for _, job in site.runs) <= 20


def interrupted(site: TaskSite, steps: Steps[Any], place: int, other: Callable[[], object]) -> Any:
    """Run `other` before the step with this number. Return the result, or None if there are fewer steps."""

    def send(step):
        return (yield step)

    answer = None
    for number in count():
        try:
            step = steps.send(answer)
        except StopIteration as end:
            return end.value if number > place else None
        if number == place:
            other()
        answer = site.do(send(step))
    raise AssertionError


def at_each_place(site: TaskSite, check: Callable[[int], bool]) -> None:
    """Call `check` with a new queue for each step of an exchange. It returns False after the last step."""
    for place in count():
        site.name = site.rng.randbytes(4).hex()
        if not check(place):
            break
    assert place > 1


@pytest.mark.parametrize("limit", [{"concurrency": 1}, {"rate": "1/h"}], ids=str)
def test_claim_between_the_steps_of_another_keeps_the_limit(site: TaskSite, limit: dict) -> None:
    def check(place: int) -> bool:
        task, jobs = task_options("task", **limit), []
        site.enqueue(task, 4)
        exchange = site.dispatcher(task).exchange(9)
        late = interrupted(site, exchange, place, lambda: jobs.extend(site.claim(site.dispatcher(task), 1)))
        assert late is None or len(jobs + late.jobs) == 1
        return late is not None

    at_each_place(site, check)


def test_job_that_arrives_during_a_visit_keeps_the_wakeup(site: TaskSite) -> None:
    def check(place: int) -> bool:
        site.enqueue(PAIRS)
        dispatcher = site.dispatcher(PAIRS)
        first = interrupted(site, dispatcher.exchange(9), place, lambda: site.enqueue(PAIRS))
        assert first is None or len(first.jobs + site.claim(dispatcher)) == 2
        return first is not None

    at_each_place(site, check)


@pytest.mark.parametrize("place", range(3))
def test_job_is_either_claimed_or_cancelled(site: TaskSite, place: int) -> None:
    (job_id,), jobs = site.enqueue(PAIRS), []
    cancel = site.jobs(PAIRS).cancel(job_id)
    assert interrupted(site, cancel, place, lambda: jobs.extend(site.claim(site.dispatcher(PAIRS)))) is False
    assert len(jobs) == 1


@pytest.mark.parametrize("place", range(2))
def test_job_that_ends_during_a_read_is_not_shown_as_queued(site: TaskSite, place: int) -> None:
    (job_id,), dispatcher = site.enqueue(PAIRS), site.dispatcher(PAIRS)
    dispatcher.finish(site.claim(dispatcher)[0], Ending(Way.DONE, result=b"7"))
    assert interrupted(site, site.jobs(PAIRS).status(job_id), place, lambda: site.claim(dispatcher)).state == "done"
