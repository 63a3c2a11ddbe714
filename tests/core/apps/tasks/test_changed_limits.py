"""Waiting jobs keep their order when their task gains or loses its limits."""

import pytest

from tests.core.apps.tasks.task_site import DONE, TaskSite
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.options import task_options

pytestmark = pytest.mark.rule(91)

FREE = task_options("apply")
SERIAL = task_options("apply", concurrency=1)
DAILY = task_options("apply", rate="1/d")
OTHER = task_options("other")


@pytest.mark.parametrize("key", ["", "a"])
def test_new_limit_lets_no_job_overtake_those_behind_a_backlog(site: TaskSite, key: str) -> None:
    site.enqueue(OTHER, 20)
    for number, task in enumerate([FREE, FREE, SERIAL, FREE, SERIAL]):
        site.do(site.jobs(task).enqueue(key.encode().ljust(100 * number + 1) + b"%d" % number, key=key))
    site.work(site.dispatcher(SERIAL._replace(key_in=lambda data: data[:1].decode().strip()), OTHER), slots=2)
    site.await_runs(25)
    assert [int(job.data[1:]) for _, job in site.runs if job.record.task == "apply"] == [*range(5)]


def test_removed_limit_frees_the_jobs_of_all_keys_in_their_order(site: TaskSite) -> None:
    for number in range(9):
        site.do(site.jobs(DAILY if number < 6 else FREE).enqueue(b"%d" % number, key="ab"[number % 2]))
        if number == 5:
            old = site.dispatcher(DAILY)
            for job in site.claim(old):
                old.finish(job, DONE)
            site.claim(old)
            site.do(old.close())
    site.work(site.dispatcher(FREE), slots=1)
    site.await_runs(7, within_ms=2_000)
    assert site.values() == [*range(2, 9)]


def test_jobs_stay_in_their_subqueue_while_a_worker_has_the_limit(site: TaskSite) -> None:
    site.enqueue(DAILY, 5)
    assert len(site.claim(site.dispatcher(DAILY), 1)) == len(site.claim(site.dispatcher(FREE), 1)) == 1
    rows = TaskRows(site.name, "default")
    assert len(site.do(rows.all_rows(rows.subqueues))) == 3
