"""A freed slot goes to the waiting tenant that holds the fewest, and no backlog hides a tenant."""

from collections import Counter
from typing import Any

import pytest

from tests.core.apps.tasks.task_site import DONE, TaskSite
from tests.core.apps.tasks.tenant_site import create, enqueue, neighbours, ran
from zkv.core.apps.queues.endings import Ending
from zkv.core.apps.tasks.held import TaskJob
from zkv.core.apps.tasks.options import TaskOptions, task_options
from zkv.core.client.steps import Pause, Steps
from zkv.lab.sim.worker import SimWorker

PLAIN = task_options("plain", per_tenant=True)
SERIAL = task_options("serial", per_tenant=True, concurrency=1)
RATED = task_options("rated", per_tenant=True, rate="10000/s")
SHARED = task_options("shared")
SLOTS, SLOW_MS = 10, 3_000
slow = pytest.mark.slow


def work(site: TaskSite, *busy: str, slots: int = SLOTS) -> None:
    """Start a worker in which the jobs of the `busy` tenants are slow, and all others take no time."""

    def run(job: TaskJob) -> Steps[Ending]:
        site.runs.append((site.now_ms, job))
        if job.record.tenant in busy:
            yield Pause(SLOW_MS / 1_000)
        return DONE

    site.workers.append(SimWorker(site.dispatcher(PLAIN, SERIAL, RATED, SHARED), slots, run, site.start))


def rounds_until(site: TaskSite, name: str, count: int) -> int:
    """The number of the round of slow jobs in which the last of a tenant's jobs starts. The present round is 1."""
    while ran(site).count(name) < count:
        assert site.now_ms < site.runs[0][0] + 6 * SLOW_MS, Counter(ran(site))
        site.pass_ms(100)
    assert [worker.errors for worker in site.workers] == [[]] * len(site.workers)
    last_ms = max(at_ms for at_ms, job in site.runs if job.record.tenant == name)
    return (last_ms - site.runs[0][0]) // SLOW_MS + 1


@slow
@pytest.mark.parametrize("is_neighbour", [False, True], ids=["elsewhere", "same partition"])
def test_500_instant_jobs_end_within_two_rounds_of_1000_slow_ones(site: TaskSite, is_neighbour: bool) -> None:
    busy, neighbour = neighbours(site, 2)
    create(site, "elsewhere")
    enqueue(site, busy, PLAIN, 1_000)
    work(site, busy)
    site.await_runs(SLOTS)
    quiet = neighbour if is_neighbour else "elsewhere"
    enqueue(site, quiet, PLAIN, 500)
    assert rounds_until(site, quiet, 500) == 2
    assert ran(site).count(busy) <= 2 * SLOTS
    site.pass_ms(2 * SLOW_MS)
    assert sum(at_ms > site.now_ms - SLOW_MS for at_ms, _ in site.runs) == SLOTS  # alone, it has all slots again


@slow
@pytest.mark.parametrize(
    ("backlog", "options", "task", "keys"),
    [
        (SERIAL, {"keys": True}, SERIAL, True),
        (SERIAL, {"keys": True}, PLAIN, False),
        (RATED, {}, RATED, True),
        (PLAIN, {}, SERIAL, False),
        (PLAIN, {}, RATED, False),
    ],
    ids=["keys beside keys", "ready beside keys", "keys beside a rate", "serial beside ready", "a rate beside ready"],
)
def test_limits_hide_no_neighbour(
    site: TaskSite, backlog: TaskOptions, options: dict[str, Any], task: TaskOptions, keys: bool
) -> None:
    busy, quiet = neighbours(site, 2)
    enqueue(site, busy, backlog, 150, **options)
    work(site, busy)
    site.await_runs(SLOTS)
    enqueue(site, quiet, task, 80, keys=keys)
    assert rounds_until(site, quiet, 80) == 2


@slow
@pytest.mark.parametrize("is_dated", [False, True], ids=["delays", "dates"])
def test_due_jobs_hide_no_later_job_of_a_neighbour(site: TaskSite, is_dated: bool) -> None:
    busy, quiet = neighbours(site, 2)
    for name, number, delay_s in (busy, 1_200, 1), (quiet, 5, 2):
        when = {"at_ms": site.wall_ms() + 1_000 * delay_s} if is_dated else {"delay_s": delay_s}
        enqueue(site, name, PLAIN, number, **when)
    site.pass_ms(2_500)
    work(site, busy)
    site.await_runs(SLOTS)
    assert rounds_until(site, quiet, 5) == 2


def test_slow_tenants_and_shared_jobs_get_even_shares(site: TaskSite) -> None:
    names = [*neighbours(site, 2), "elsewhere"]
    create(site, "elsewhere")
    for name in names:
        enqueue(site, name, PLAIN, 20)
    site.enqueue(SHARED, 20)
    dispatcher = site.dispatcher(PLAIN, SHARED)
    jobs = site.claim(dispatcher, 12)
    assert Counter(job.record.tenant for job in jobs) == dict.fromkeys([*names, ""], 3)
    site.pass_ms(300)
    for name in *names, "":
        for job in [job for job in jobs if job.record.tenant == name][:2]:
            dispatcher.finish(job, DONE)
        assert [job.record.tenant for job in site.claim(dispatcher, 2)] == [name, name]


@slow
def test_with_more_tenants_than_slots_each_gets_its_time(site: TaskSite) -> None:
    *busy, quiet = neighbours(site, 5)
    for name in busy:
        enqueue(site, name, PLAIN, 10)
    enqueue(site, quiet, PLAIN, 200)
    work(site, *busy, slots=2)
    site.await_runs(2)
    assert rounds_until(site, quiet, 200) <= 3
    assert set(ran(site)) == {*busy, quiet}


@slow
def test_each_of_several_workers_shares_its_slots(site: TaskSite) -> None:
    busy, quiet = neighbours(site, 2)
    enqueue(site, busy, PLAIN, 200)
    for _ in range(3):
        work(site, busy, slots=4)
    site.await_runs(12)
    enqueue(site, quiet, PLAIN, 300)
    assert rounds_until(site, quiet, 300) == 2
    assert len({job.record.id for _, job in site.runs}) == len(site.runs)
