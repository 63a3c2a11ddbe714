"""A schedule of a `per_tenant` task has one job for each tenant and tick (rule 104)."""

from itertools import product

import pytest

from tests.core.apps.tasks.task_site import DONE, TaskSite
from tests.core.apps.tasks.tenant_site import create, neighbours, ran
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.inventory import stored_schedules
from zkv.core.apps.tasks.of_tenants.ticks import Tick
from zkv.core.apps.tasks.options import task_options
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import apps, tenants
from zkv.core.formats.tasks import tick_in
from zkv.core.protocol.quotas import WhenFull
from zkv.errors import Unavailable

EACH = task_options("bill", cron="* * * * * *", per_tenant=True)
RARE = task_options("bill", cron="*/4 * * * * *", per_tenant=True)


@pytest.fixture(autouse=True)
def _small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.core.apps.tasks.of_tenants.ticks._TENANTS_AT_A_TIME", 2)


def await_tick(site: TaskSite) -> None:
    site.pass_ms(4_100 - site.wall_ms() % 4_000)


@pytest.mark.rule(104)
def test_each_tenant_gets_one_job_although_workers_compete_and_are_killed(site: TaskSite) -> None:
    names = neighbours(site, 9)
    create(site, "copy", holds_jobs=True)
    site.do(site.dispatcher(RARE).tick())
    await_tick(site)
    for life_ms in range(4, 24, 2):
        ticks = [site.start(site.dispatcher(RARE).tick()) for _ in range(2)]
        site.pass_ms(life_ms)
        for tick in ticks:
            tick.kill()
    site.do(site.dispatcher(RARE).tick())
    jobs = site.claim(site.dispatcher(RARE))
    assert sorted(job.record.tenant for job in jobs) == sorted(names)
    assert {tick_in(job.record.nonce) for job in jobs} == {site.wall_ms() // 4_000 * 4_000}
    create(site, "later")
    site.do(site.dispatcher(RARE).tick())
    assert site.claim(site.dispatcher(RARE)) == []


@pytest.mark.rule(104)
def test_the_ticks_of_a_partitions_outage_get_one_job(site: TaskSite, monkeypatch: pytest.MonkeyPatch) -> None:
    late, others = neighbours(site, 3), neighbours(site, 1, of="other")
    partition, serve = tenants.partition_of(site.name, late[0]), Tick._serve
    assert partition != tenants.partition_of(site.name, others[0])

    def serve_others(tick: Tick, name: str) -> Steps[None]:
        if name == partition:
            raise Unavailable("the partition has no leader")
        yield from serve(tick, name)

    site.do(site.dispatcher(RARE).tick())
    ticks = []
    with monkeypatch.context() as outage:
        outage.setattr(Tick, "_serve", serve_others)
        for _ in range(2):
            await_tick(site)
            ticks.append(site.wall_ms() // 4_000 * 4_000)
            with pytest.raises(Unavailable):
                site.do(site.dispatcher(RARE).tick())
    site.do(site.dispatcher(RARE).tick())
    jobs = [(job.record.tenant, tick_in(job.record.nonce)) for job in site.claim(site.dispatcher(RARE))]
    assert sorted(jobs) == sorted([*product(others, ticks), *product(late, ticks[-1:])])


def test_a_tenant_with_an_unfinished_job_skips_ticks(site: TaskSite) -> None:
    slow, quick = neighbours(site, 2)
    task = EACH._replace(skip_if_unfinished=True)
    first = site.dispatcher(task)
    site.do(first.tick())
    site.pass_ms(1_000)
    site.do(first.tick())
    for job in site.claim(first):
        if job.record.tenant == quick:
            first.finish(job, DONE)
    site.claim(first, 0)
    site.work(site.dispatcher(task))
    site.await_runs(3)
    assert set(ran(site)) == {quick} != {slow}


def test_a_schedule_follows_the_mode_of_its_task(site: TaskSite) -> None:
    create(site, "acme")
    shared = task_options("bill", cron="* * * * * *")
    site.do(site.dispatcher(shared).tick())
    site.work(site.dispatcher(EACH))
    site.await_runs(1)
    assert [one.task for one in site.do(stored_schedules(TaskRows(site.name, "default")))] == ["bill (per tenant)"]
    assert ran(site) == ["acme"]


@pytest.mark.slow
def test_a_full_table_accepts_one_job_for_each_tenant() -> None:
    site = TaskSite()
    site.name = "shop"
    names = neighbours(site, 3)
    site.do(result_of(ops.put(b"filler/", bytes(100), table=apps.TABLE)))
    site.do(result_of(admin.set_quota([apps.TABLE], 1, WhenFull.REFUSE, "")))
    site.pass_ms(5_000)
    for _ in range(4):
        site.do(site.dispatcher(EACH).tick())
        site.pass_ms(1_000)
    worker = site.work(site.dispatcher(EACH._replace(schedule=None), lease_s=1))
    site.pass_ms(1_000)
    assert (sorted(ran(site)), worker.errors, worker.lost) == (sorted(names), [], [])
    worker = site.work(site.dispatcher(EACH))
    site.await_runs(9)
    assert (worker.errors, worker.lost) == ([], [])
