"""The jobs of `per_tenant` tasks: each belongs to one ID of one tenant (rule 103), and the tenants take turns."""

from collections import Counter
from itertools import chain, groupby
from typing import Any

import pytest

from tests.core.apps.tasks.task_site import DONE, TaskSite
from tests.core.apps.tasks.tenant_site import create, drop, enqueue, jobs_of, neighbours, queue_rows, ran
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks import pauses, tenant_jobs
from zkv.core.apps.tasks.listing import JobFilter, list_jobs
from zkv.core.apps.tasks.options import TaskOptions, task_options
from zkv.core.apps.tenants.tenant import KnownTenants, Tenant
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.request import AtomicRequest
from zkv.core.client.steps import result_of
from zkv.core.formats import apps, tasks, tenants
from zkv.core.formats.queues import RECORD_BYTES
from zkv.errors import LeaseLost, NoSuchTenant

MAIL = task_options("mail", per_tenant=True)
SERIAL = task_options("serial", per_tenant=True, concurrency=1)
SHARED = task_options("shared")


def listed(site: TaskSite, name: str, tenant_id: str = "") -> list[tuple[str | None, str, str]]:
    rows = TaskRows(site.name, "default", tenants.partition_of(site.name, name))
    page = site.do(list_jobs(rows, JobFilter(tenant_id=tenant_id)))
    assert page.cursor is None
    return sorted((job.tenant, job.state, job.id) for job in page.jobs)


def test_ids_results_and_cancellations_hold_within_a_tenant(site: TaskSite) -> None:
    one, other = neighbours(site, 2)
    first = [site.do(jobs_of(site, name, MAIL).enqueue(b"1", id="x")) for name in (one, other, one)]
    assert [job.is_new for job in first] == [True, True, False]
    (own,) = enqueue(site, one, MAIL)
    assert site.do(jobs_of(site, other, MAIL).status(own)).state == "absent"
    assert not site.do(jobs_of(site, other, MAIL).cancel(own))
    assert site.do(jobs_of(site, one, MAIL).cancel(own))
    assert site.do(jobs_of(site, other, MAIL).cancel("x"))
    site.work(site.dispatcher(MAIL), end=lambda _: Ending(Way.DONE, result=b"done"))
    site.pass_ms(1_000)
    assert ran(site) == [one]
    assert site.do(jobs_of(site, one, MAIL).status("x")).result == b"done"
    assert site.do(jobs_of(site, other, MAIL).status("x")).state == "cancelled"


def test_a_cached_tenant_row_queues_no_job_for_a_dropped_id(site: TaskSite) -> None:
    create(site, "acme")
    known, jobs = KnownTenants(), jobs_of(site, "acme", MAIL)
    jobs._known = known
    site.do(jobs.enqueue(b"0"))
    warm = site.start(jobs.enqueue(b"1"))
    site.finish(warm)
    assert warm.round_trips == 1
    new_id, later = create(site, "acme"), jobs_of(site, "acme", MAIL)
    later._known = known
    site.do(later.enqueue(b"2"))
    with pytest.raises(NoSuchTenant):
        site.do(jobs.enqueue(b"3"))
    claimed = site.claim(site.dispatcher(MAIL))
    assert [(tasks.tenant_in(job.record.id), job.data) for job in claimed] == [(new_id, b"2")]


@pytest.mark.rule(103)
@pytest.mark.parametrize("task", [MAIL, SERIAL], ids=["ready", "subqueue"])
def test_no_job_of_a_dropped_tenant_starts_or_is_listed(site: TaskSite, task: TaskOptions) -> None:
    gone, stays = neighbours(site, 2)
    enqueue(site, gone, task, 5, keys=True)
    dispatcher = site.dispatcher(task)
    assert len(site.claim(dispatcher, 1)) == 1  # the worker has read the others ahead, and knows the tenant
    drop(site, gone)
    (kept,) = enqueue(site, stays, task)
    assert listed(site, stays) == [(stays, "queued", kept)]
    assert [job.record.tenant for job in site.claim(dispatcher)] == [stays]


def test_a_late_deletion_spares_the_jobs_that_a_restore_has_written_again(site: TaskSite) -> None:
    gone_id = create(site, "gone")
    enqueue(site, "gone", MAIL)
    saved = queue_rows(site, "gone")
    deletion = tenant_jobs.delete_jobs(tenants.partition_of(site.name, "gone"), gone_id)
    request = next(deletion)
    while not isinstance(request, AtomicRequest):
        request = deletion.send(site.do(result_of(request)))
    site.do(result_of(ops.mput(dict(saved), table=apps.TABLE)))
    site.do(result_of(request))
    assert queue_rows(site, "gone") == saved


def test_all_rows_of_a_dropped_tenant_are_deleted(site: TaskSite) -> None:
    gone, stays = neighbours(site, 2)
    gone_id, rated = create(site, gone), task_options("rated", per_tenant=True, rate="1/h")
    dispatcher = site.dispatcher(MAIL, SERIAL, rated)
    for name in gone, stays:
        enqueue(site, name, MAIL, 4)
        enqueue(site, name, SERIAL, 2)
        enqueue(site, name, rated, 2)
    jobs = [job for job in site.claim(dispatcher) if job.record.tenant == gone and job.record.task == "mail"]
    for job, ending in zip(jobs, [Ending(Way.DONE, result=b"1"), Ending(Way.DEAD), Ending(Way.RETRY)], strict=False):
        dispatcher.finish(job, ending)
    site.claim(dispatcher, 0)
    enqueue(site, gone, MAIL, at_ms=site.wall_ms() + 60_000)
    site.do(jobs_of(site, gone, MAIL).cancel(enqueue(site, gone, MAIL)[0]))
    others = [row for row in queue_rows(site, stays) if tenant_jobs.owner_of(row[0]) != gone_id]
    partition = tenants.partition_of(site.name, gone)
    assert site.do(tenant_jobs.waiting_jobs(partition))[gone_id] == 8
    assert sorted(site.do(tenant_jobs.waiting_jobs(partition, 3)).values()) == [3, 3]
    drop(site, gone)
    assert site.do(tenant_jobs.delete_jobs(partition, gone_id)) > 0
    dispatcher.finish(jobs[3], Ending(Way.DONE, result=b"late"))
    assert [type(error) for _, error in site.do(dispatcher.exchange(0)).lost] == [LeaseLost]
    assert queue_rows(site, stays) == others
    assert [key for key, _ in others if gone_id.encode() in key] == []


@pytest.mark.slow
@pytest.mark.rule(103)
def test_a_copy_keeps_its_jobs_and_runs_them_after_its_release(site: TaskSite) -> None:
    old_id, dispatcher = create(site, "acme"), site.dispatcher(MAIL, SERIAL)
    (dead,) = enqueue(site, "acme", MAIL)
    dispatcher.finish(site.claim(dispatcher)[0], Ending(Way.DEAD))
    serial = enqueue(site, "acme", SERIAL, 3)
    site.claim(dispatcher)
    (delayed,), (cancelled, *ready) = enqueue(site, "acme", MAIL, delay_s=20), enqueue(site, "acme", MAIL, 3)
    site.do(jobs_of(site, "acme", MAIL).cancel(cancelled))
    saved = [(key, value, 0) for key, value in queue_rows(site, "acme") if tenant_jobs.owner_of(key) == old_id]
    drop(site, "acme")
    site.work(site.dispatcher(MAIL, SERIAL), slots=1)
    site.do(tenant_jobs.write_copies(site.name, "copy", "c" * 16, saved[::-1], site.around()))
    site.pass_ms(2_000)
    create(site, "copy", tenant_id="c" * 16, holds_jobs=True)
    ready += enqueue(site, "copy", MAIL)
    site.pass_ms(2_000)
    waits = site.round_trips()
    site.pass_ms(5_000)
    assert (site.runs, site.round_trips() - waits < 5) == ([], True)
    waiting = [("copy", "held", one) for one in serial + ready]
    assert listed(site, "copy", "c" * 16) == sorted([("copy", "dead", dead), ("copy", "delayed", delayed), *waiting])
    assert site.do(tenant_jobs.release_jobs(Tenant(site.name, "copy"), KnownTenants()))
    site.await_runs(6, within_ms=2_000)
    site.await_runs(7)
    ids = [tasks.without_tenant(job.record.id) for _, job in site.runs]
    assert [one for one in ids if one in serial] == serial
    assert [one for one in ids if one not in serial] == [*ready, delayed]


def test_a_dead_letter_of_full_size_outlasts_copies_under_longer_names(site: TaskSite) -> None:
    name, tenant_id, dispatcher = "a", create(site, "a"), site.dispatcher(MAIL)
    (dead,) = enqueue(site, name, MAIL)
    dispatcher.finish(site.claim(dispatcher)[0], Ending(Way.DEAD, "the error", "a line\n" * 2_000))
    site.do(dispatcher.exchange(0))
    for new_name in ("b" * 100, "c" * 200):
        saved = [(key, value, 0) for key, value in queue_rows(site, name) if tenant_jobs.owner_of(key) == tenant_id]
        name, tenant_id = new_name, create(site, new_name)
        site.do(tenant_jobs.write_copies(site.name, name, tenant_id, saved, site.around()))
        assert listed(site, name, tenant_id) == [(name, "dead", dead)]
    assert max(len(key + value) for key, value in queue_rows(site, name)) <= RECORD_BYTES


@pytest.mark.parametrize("backlog", [250, pytest.param(5_000, marks=pytest.mark.slow)])
@pytest.mark.parametrize("task", [MAIL, SERIAL], ids=["ready", "keys"])
def test_a_job_passes_the_backlog_of_another_tenant(site: TaskSite, task: TaskOptions, backlog: int) -> None:
    busy, *quiet = neighbours(site, 3)
    create(site, "elsewhere")
    enqueue(site, busy, task, backlog, keys=True)
    site.work(site.dispatcher(task, SHARED), slots=10, run_ms=5)
    site.await_runs(20)
    for name in *quiet, "elsewhere":
        enqueue(site, name, task)
    site.enqueue(SHARED)
    before = len(site.runs)
    site.await_runs(before + 200)
    assert set(ran(site)[: before + 200]) == {busy, *quiet, "elsewhere", ""}


@pytest.mark.slow
def test_no_tenant_loses_its_turn_while_jobs_are_slow(site: TaskSite) -> None:
    """The worker reads several partitions ahead, and some of these blocks are stale before a slot is idle."""
    one_of_each = {tenants.partition_of(site.name, str(number)): str(number) for number in range(20)}
    partitions = [neighbours(site, 3, of=name) for name in [*one_of_each.values()][:3]]
    for name in chain(*partitions):
        enqueue(site, name, MAIL, 30)
    dispatcher, served = site.dispatcher(MAIL), list[str]()
    for _ in range(30):
        for job in site.claim(dispatcher, 3):
            served.append(job.record.tenant)
            dispatcher.finish(job, DONE)
        site.pass_ms(site.around().survey_ms)
    for names in partitions:
        turns = [name for name, _ in groupby(filter(names.__contains__, served))]
        assert set(turns[:3]) == set(names)
        assert turns[3:] == turns[:-3]


def test_the_keys_of_a_tenant_take_turns(site: TaskSite) -> None:
    create(site, "acme")
    for _ in range(3):
        enqueue(site, "acme", SERIAL, 100, keys=True)
    site.work(site.dispatcher(SERIAL), slots=32)
    site.await_runs(170)
    assert len(set(site.values()[:170])) == 100


def test_limits_hold_within_each_tenant(site: TaskSite) -> None:
    names, rated = neighbours(site, 2), task_options("rated", per_tenant=True, rate="2/s")
    for name in names:
        enqueue(site, name, SERIAL, 3)
        enqueue(site, name, rated, 3)
    claimed = Counter((job.record.tenant, job.record.task) for job in site.claim(site.dispatcher(SERIAL, rated)))
    assert claimed == {(name, task): most for name in names for task, most in [("serial", 1), ("rated", 2)]}
    site.work(site.dispatcher(rated))
    site.await_runs(2, within_ms=2_000)
    assert sorted(ran(site)) == sorted(names)


@pytest.mark.slow
def test_jobs_keep_their_order_when_a_task_gains_or_loses_its_limits(site: TaskSite) -> None:
    create(site, "acme")
    unlimited = SERIAL._replace(concurrency=None)
    ids = [*enqueue(site, "acme", unlimited, 70), *enqueue(site, "acme", SERIAL, 2)]
    worker = site.work(site.dispatcher(SERIAL, lease_s=1))
    site.await_runs(72)
    assert [tasks.without_tenant(job.record.id) for _, job in site.runs] == ids
    worker.kill()
    rated = unlimited._replace(rate=task_options("x", rate="1/d").rate)
    enqueue(site, "acme", rated, 3)
    assert len(site.claim(site.dispatcher(rated, lease_s=1))) == 1
    site.work(site.dispatcher(unlimited))
    site.await_runs(75)


def test_retries_delays_and_dates_wake_an_idle_worker(site: TaskSite) -> None:
    create(site, "acme")
    site.work(site.dispatcher(MAIL), end=lambda job: DONE if job.record.attempts > 1 else Ending(Way.RETRY))
    site.pass_ms(500)
    began_ms = site.now_ms
    enqueue(site, "acme", MAIL, delay_s=2)
    site.do(jobs_of(site, "acme", MAIL).enqueue(b"1", at_ms=site.wall_ms() + 4_000))
    site.await_runs(4, within_ms=6_000)
    assert site.values() == [0, 0, 1, 1]
    assert (site.runs[0][0] >= began_ms + 2_000, site.runs[2][0] >= began_ms + 4_000) == (True, True)


def test_another_worker_takes_the_jobs_of_a_killed_one(site: TaskSite) -> None:
    create(site, "acme")
    killed = site.work(site.dispatcher(MAIL, lease_s=1), run_ms=60_000)
    site.pass_ms(500)
    site.work(site.dispatcher(MAIL, lease_s=1))
    site.pass_ms(500)
    enqueue(site, "acme", MAIL)
    site.pass_ms(3_000)
    assert len(site.runs) == 1
    killed.kill()
    site.await_runs(2)


def test_the_priority_of_queues_holds(site: TaskSite) -> None:
    urgent = task_options("urgent", queue="urgent", per_tenant=True)
    site.enqueue(SHARED, 3)
    for name in "abcd":
        create(site, name)
        enqueue(site, name, MAIL)
        enqueue(site, name, urgent, 2)
    site.work(site.dispatcher(urgent, MAIL, SHARED), slots=2, run_ms=50)
    site.await_runs(15)
    assert [job.queue for _, job in site.runs] == 8 * ["urgent"] + 7 * ["default"]


@pytest.mark.rule(93)
@pytest.mark.parametrize("is_early", [True, False], ids=["before the first tenant", "later"])
def test_a_pause_covers_the_tenants(site: TaskSite, is_early: bool) -> None:
    rows = TaskRows(site.name, "default")
    if is_early:
        site.do(pauses.pause(rows))
    create(site, "acme")
    enqueue(site, "acme", MAIL, 3)
    dispatcher = site.dispatcher(MAIL)
    if not is_early:
        site.claim(dispatcher, 1)
        site.do(pauses.pause(rows))
    site.work(dispatcher)
    site.pass_ms(1_000)
    assert site.runs == []
    site.do(pauses.resume(rows))
    site.await_runs(2, within_ms=1_000)


def test_a_task_that_changes_its_mode_leaves_its_earlier_jobs_waiting(site: TaskSite) -> None:
    create(site, "acme")
    shared = task_options("mail")
    site.enqueue(shared)
    enqueue(site, "acme", MAIL)
    other: Any = task_options("other", per_tenant=True)
    assert site.claim(site.dispatcher(other)) == []
    assert [job.record.tenant for job in site.claim(site.dispatcher(MAIL))] == ["acme"]
    enqueue(site, "acme", MAIL)
    assert [job.record.tenant for job in site.claim(site.dispatcher(shared, other))] == [""]
    assert [job.record.tenant for job in site.claim(site.dispatcher(MAIL))] == ["acme"]


@pytest.mark.slow
def test_claims_share_batches_across_tenants_and_rest_costs_only_waits(site: TaskSite) -> None:
    for name in neighbours(site, 50):
        enqueue(site, name, MAIL, 4)
    site.work(site.dispatcher(MAIL), slots=20)
    site.await_runs(200)
    site.pass_ms(1_000)
    exchanges = [one for one in site.workers[0].operations if not one.is_running]
    assert sum(one.round_trips for one in exchanges) < 50
    site.pass_ms(35_000)  # the lease in the partition expires
    ended = sum(not one.is_running for one in site.workers[0].operations)
    site.pass_ms(65_000)
    assert sum(not one.is_running for one in site.workers[0].operations) - ended <= 4  # those of the shared queue


def test_a_split_can_separate_the_queue_from_the_tenant_rows(site: TaskSite) -> None:
    gone, stays = neighbours(site, 2)
    border = apps.queues_prefix(tenants.partition_of(site.name, gone)) + b"a/"
    site.do(result_of(admin.split_table(apps.TABLE, border)))
    site.pass_ms(2_000)
    assert border in [shard.start for shard in site.do(result_of(admin.shard_map())).shards]
    ids, dispatcher = enqueue(site, stays, MAIL, 2) + enqueue(site, stays, SERIAL, 2), site.dispatcher(MAIL, SERIAL)
    enqueue(site, gone, MAIL, 3)
    site.claim(dispatcher, 1)
    drop(site, gone)
    worker = site.work(site.dispatcher(MAIL, SERIAL), end=lambda _: Ending(Way.DONE, result=b"1"))
    site.pass_ms(1_000)
    assert (set(ran(site)), worker.errors, worker.lost) == ({stays}, [], [])
    assert site.do(jobs_of(site, stays, MAIL).status(ids[1])).state == "done"
