"""Queues of tasks as operators meet them: counts, the overview, and full tables and disks."""

import pytest

from tests.core.apps.tasks import tenant_site
from tests.core.apps.tasks.task_site import TaskSite
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.options import task_options
from zkv.core.apps.tasks.overview import read_overview
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.steps import result_of
from zkv.core.formats import apps
from zkv.core.protocol.quotas import WhenFull
from zkv.errors import OutOfDiskSpace, QuotaExceeded
from zkv.lab.sim.processes.node import SimNode
from zkv.monitoring.queues import find_queues, read_status


def test_counts_and_overview(site: TaskSite) -> None:
    paced, nightly = task_options("paced", rate="2/h"), task_options("nightly", cron="0 3 * * *")
    worker = site.work(site.dispatcher(paced, nightly, lease_s=1), run_ms=60_000)
    site.pass_ms(300)
    assert site.do(find_queues(apps.TABLE, None, site.name))[0] == ["tasks:default"]
    site.do(site.jobs(paced).cancel(site.enqueue(paced, 6)[-1]))
    site.enqueue(nightly, delay_s=60)
    for running in (2, 0):
        site.pass_ms(1_200)
        counts = site.do(read_status(apps.TABLE, "tasks:default", site.wall_ms(), site.name)).counts
        assert counts == site.do(site.as_queue().counts()) == (5 - running, 1, running, 0)
        overview = site.do(read_overview(TaskRows(site.name, "default"), 100))
        assert [overview.workers[record.worker].pid for record in overview.running] == [7] * running
        assert [(one.next_ms % 86_400_000, one.workers) for one in overview.schedules] == [(10_800_000, running // 2)]
        worker.kill()


def oldest_s(site: TaskSite) -> float | None:
    return site.do(read_status(apps.TABLE, "tasks:default", site.wall_ms(), site.name)).oldest_s


@pytest.mark.parametrize(("concurrency", "delay_s"), [(None, 0), (1, 0), (None, 0.1)])
def test_cancelled_job_is_not_the_oldest(site: TaskSite, concurrency: int | None, delay_s: float) -> None:
    mail, ids = task_options("mail", concurrency=concurrency), []
    for _ in range(2):
        ids += site.enqueue(mail, delay_s=delay_s)
        site.pass_ms(2_000)
    assert site.do(site.jobs(mail).cancel(ids[0]))
    assert oldest_s(site) == pytest.approx(2, abs=0.5)
    assert site.do(site.jobs(mail).cancel(ids[1]))
    assert oldest_s(site) == 0


def test_age_behind_many_cancelled_jobs_is_unknown(site: TaskSite, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.monitoring.queues._COUNTED_MAX", 2)
    mail = task_options("mail")
    for job_id in site.enqueue(mail, 6):
        assert site.do(site.jobs(mail).cancel(job_id))
    site.enqueue(mail)
    assert oldest_s(site) is None


@pytest.mark.slow
@pytest.mark.parametrize("full", ["table", "disk"])
def test_new_worker_drains_a_queue_that_is_full(full: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def end(job) -> Ending:
        result = bytes(900_000) if job.record.task == "large" else b"7"
        return Ending(Way.RETRY) if job.record.attempts == 1 else Ending(Way.DONE, result=result)

    site = TaskSite()
    site.name = "shop"
    limited, large = task_options("limited", concurrency=1, rate="3/s", backoff_s=0.1), task_options("large")
    *_, last, cancelled = site.enqueue(limited, 4)
    (large_id,) = site.enqueue(large)
    if full == "table":
        site.do(result_of(ops.put(b"filler/", bytes(100), table=apps.TABLE)))
        site.do(result_of(admin.set_quota([apps.TABLE], 1, WhenFull.REFUSE, "")))
    else:
        monkeypatch.setattr(SimNode, "disk_state", lambda node, now_ms: (True, False))
    site.pass_ms(5_000)
    with pytest.raises((QuotaExceeded, OutOfDiskSpace)):
        site.enqueue(limited)
    assert site.do(site.jobs(limited).cancel(cancelled))
    worker = site.work(site.dispatcher(limited, large), end=end)
    assert site.do(site.jobs(limited).wait(last, 20)).result == b"7"
    status = site.do(site.jobs(large).wait(large_id, 20))
    assert (status.state, status.result, "refused its result" in status.error) == ("done", None, True)
    site.pass_ms(1_500)
    assert (worker.errors, worker.lost, site.kinds()) == ([], [], {"value", "cancelled"})
    worker.kill()  # a count can see a job twice while a worker moves it
    burst = site.dispatcher(task_options("often", cron="* * * * * *"))
    for _ in range(2):
        site.pass_ms(1_000)
        site.do(burst.tick())
    assert site.do(site.as_queue().counts()) == (1, 0, 0, 0)  # the job of the schedule


def test_status_of_a_queue_includes_its_tenants(site: TaskSite, monkeypatch: pytest.MonkeyPatch) -> None:
    mail = task_options("mail", per_tenant=True)
    site.enqueue(task_options("shared"))
    for name, count in zip([*tenant_site.neighbours(site, 2), "other"], [600, 3, 2], strict=True):
        tenant_site.create(site, name)
        tenant_site.enqueue(site, name, mail, count)
    status = site.do(read_status(apps.TABLE, "tasks:default", site.wall_ms(), site.name))
    assert (status.length, status.is_estimated, status.counts.ready, status.oldest_s > 0) == (606, False, 606, True)
    monkeypatch.setattr("zkv.monitoring.queues._COUNTED_MAX", 100)
    status = site.do(read_status(apps.TABLE, "tasks:default", site.wall_ms(), site.name))
    assert (status.length, status.at_least) == (pytest.approx(606, rel=0.3), ["ready"])
