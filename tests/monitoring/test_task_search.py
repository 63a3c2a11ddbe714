"""Which tasks `zkv health` names, in a simulated cluster."""

import pytest

from tests.core.apps.tasks import tenant_site
from tests.core.apps.tasks.conftest import shared_site, site
from tests.core.apps.tasks.task_site import TaskSite
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.of_tenants.whole_queue import parts_of
from zkv.core.apps.tasks.options import TaskOptions, task_options
from zkv.core.apps.tasks.pauses import pause, resume
from zkv.core.client.steps import result_of
from zkv.core.formats import tasks
from zkv.core.shard.commands import Delete, Put
from zkv.monitoring import task_search

__all__ = ["shared_site", "site"]
MAIL, EXPORT = task_options("mail"), task_options("export", concurrency=1)
DAY_MS = 86_400_000


def rows_of(site: TaskSite) -> TaskRows:
    return TaskRows(site.name, "default")


def named(site: TaskSite, later_ms: int = 0) -> list[str]:
    found, error = site.do(task_search.problems_of_apps([site.name], site.wall_ms() + later_ms))
    return [f"{one.kind.label} {one.task}" for one in found] + ["incomplete"] * bool(error)


def fail(site: TaskSite, task: TaskOptions, count: int) -> list[str]:
    ids, worker = site.enqueue(task, count), site.dispatcher(task)
    for job in site.claim(worker):
        worker.finish(job, Ending(Way.DEAD, "no route"))
    site.claim(worker)
    return ids


def test_jobs_are_unserved_until_a_worker_has_their_task(site: TaskSite) -> None:
    site.enqueue(MAIL, 3)
    site.enqueue(EXPORT, 3)
    assert named(site) == ["jobs_unserved export", "jobs_unserved mail"]
    assert len(site.claim(site.dispatcher(EXPORT))) == 1
    assert named(site) == ["jobs_unserved mail"], "the exports wait only for their limit"
    site.claim(site.dispatcher(MAIL), 1)
    assert named(site) == [], "the mails wait only for a slot"


def test_job_of_a_dead_worker_is_unserved(site: TaskSite) -> None:
    site.enqueue(MAIL)
    site.claim(site.dispatcher(MAIL, lease_s=0.5))
    site.pass_ms(700)
    assert named(site) == ["jobs_unserved mail"]


def test_only_due_jobs_count(site: TaskSite) -> None:
    assert site.do(site.jobs(MAIL).cancel(*site.enqueue(MAIL)))
    site.enqueue(MAIL, delay_s=0.8)
    site.enqueue(EXPORT, at_ms=site.wall_ms() + DAY_MS)
    assert named(site) == []
    site.pass_ms(1_000)
    assert named(site) == ["jobs_unserved mail"]
    assert named(site, DAY_MS) == ["jobs_unserved export", "jobs_unserved mail"], "as after a stop of the cluster"


def test_tick_without_any_worker_is_unserved(site: TaskSite) -> None:
    site.do(site.dispatcher(task_options("purge", cron="0 3 * * *")).tick())
    assert (named(site), named(site, DAY_MS)) == ([], ["jobs_unserved purge"])


def test_paused_queue_needs_no_worker(site: TaskSite) -> None:
    site.enqueue(MAIL)
    site.do(pause(rows_of(site)))
    assert named(site) == []
    site.do(resume(rows_of(site)))
    assert named(site) == ["jobs_unserved mail"]


def test_worker_that_lists_no_tasks_may_have_all(site: TaskSite) -> None:
    rows, of_release_060 = rows_of(site), b"\x95\xa1h\x07\x03\x00\x90"
    site.enqueue(MAIL)
    site.do(result_of(rows.batch(Put(rows.key(tasks.WORKER, "0" * 16), of_release_060))))
    assert named(site) == []


def test_new_dead_letter_is_found_among_old_ones(site: TaskSite, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task_search, "_PAGE_ROWS", 2)
    rows = rows_of(site)
    fail(site, MAIL, 20)
    site.do(result_of(rows.batch(Delete(rows.key(tasks.LAST_DEAD, MAIL.tag)))))
    assert (named(site), named(site, DAY_MS)) == (["dead_letters mail"], [])
    (new,) = fail(site, EXPORT, 1)
    assert named(site, DAY_MS) == ["dead_letters export"]
    site.do(result_of(rows.batch(Delete(rows.dead_key(new)))))
    assert named(site, DAY_MS) == ["incomplete"], "an earlier letter of that task can be among the unread ones"


def test_search_that_can_lack_a_problem_says_so(site: TaskSite, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task_search, "_PAGE_ROWS", 2)
    site.enqueue(MAIL, 4)
    site.enqueue(task_options("behind"))
    assert named(site) == ["jobs_unserved mail", "incomplete"]
    site.claim(site.dispatcher(MAIL), 1)
    assert "incomplete" not in named(site), "the jobs wait for a busy worker"
    site.do(result_of(rows_of(site).batch(Put(rows_of(site).dead_key("0" * 32), b"foreign"))))
    assert named(site) == ["incomplete"]


@pytest.mark.parametrize("delay_s", [0, 0.1])
def test_held_tenants_hide_no_jobs_of_others(site: TaskSite, monkeypatch: pytest.MonkeyPatch, delay_s: float) -> None:
    monkeypatch.setattr(task_search, "_SHARE_ROWS_MIN", 2)
    monkeypatch.setattr(task_search, "_PAGE_ROWS", 2)
    mail, (*held, active) = task_options("mail", per_tenant=True), tenant_site.neighbours(site, 3)
    for name in held:  # their IDs sort first
        tenant_site.create(site, name, tenant_id=name.zfill(16), holds_jobs=True)
        tenant_site.enqueue(site, name, mail, 3, delay_s=delay_s)
    site.pass_ms(200)
    assert named(site) == []
    tenant_site.enqueue(site, active, mail, delay_s=delay_s)
    site.pass_ms(200)
    assert named(site) == ["jobs_unserved mail (per tenant)"]


def test_requests_do_not_follow_the_jobs(site: TaskSite, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task_search, "_PAGE_ROWS", 2)
    monkeypatch.setattr(task_search, "_SUBQUEUE_ROWS", 2)
    requests = set()
    for count in (3, 30):
        site.enqueue(MAIL, count)
        site.finish(*[site.start(site.jobs(EXPORT).enqueue(b"", key=str(key))) for key in range(count)])
        site.finish(search := site.start(task_search.problems_of_queue(rows_of(site), site.wall_ms())))
        assert {one.task for one in search.result} == {"mail", "export", task_search.UNREAD}
        requests.add(search.requests)
    assert len(requests) == 1


@pytest.mark.parametrize("task", [MAIL, EXPORT], ids=["ready", "in a subqueue"])
def test_cancelled_jobs_hide_no_others(site: TaskSite, monkeypatch: pytest.MonkeyPatch, task: TaskOptions) -> None:
    monkeypatch.setattr(task_search, "_PAGE_ROWS", 2)
    monkeypatch.setattr(task_search, "_SUBQUEUE_ROWS", 2)
    for job_id in site.enqueue(task, 3):
        assert site.do(site.jobs(task).cancel(job_id))
    assert named(site) == []
    site.enqueue(task)
    assert named(site) == [f"jobs_unserved {task.name}"]


def test_jobs_of_tenants_count_unless_they_are_held_or_dropped(site: TaskSite) -> None:
    mail, export = task_options("mail", per_tenant=True), task_options("export", per_tenant=True, concurrency=1)
    for name, task in ("held", task_options("other", per_tenant=True)), ("a", mail), ("b", export):
        tenant_site.create(site, name, holds_jobs=name == "held")
        tenant_site.enqueue(site, name, task, 2)
    site.enqueue(EXPORT)
    site.work(site.dispatcher(MAIL))  # a task of the same name in the other mode
    site.pass_ms(100)
    assert named(site) == ["jobs_unserved export", *[f"jobs_unserved {one} (per tenant)" for one in ("export", "mail")]]
    site.work(site.dispatcher(mail, export), end=lambda job: Ending(Way.DEAD if job.record.tenant == "a" else Way.DONE))
    site.pass_ms(500)
    assert named(site) == ["jobs_unserved export", "dead_letters mail (per tenant)"]
    tenant_site.drop(site, "a")
    assert named(site) == ["jobs_unserved export"]


def test_tenants_with_limited_jobs_share_pages(site: TaskSite, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task_search, "_SUBQUEUE_ROWS", 4)
    mail, export = (task_options(name, per_tenant=True, concurrency=1) for name in ("mail", "export"))
    names, requests = tenant_site.neighbours(site, 13), []
    for some in names[:5], names[5:]:
        for name in some:
            tenant_site.enqueue(site, name, export)
        site.finish(search := site.start(task_search.problems_of_queue(rows_of(site), site.wall_ms())))
        requests.append(search.requests)
    assert requests[1] - requests[0] == 2
    tenant_site.enqueue(site, names[0], mail)
    assert named(site) == [f"jobs_unserved {one} (per tenant)" for one in ("export", "mail")]


def test_partition_without_jobs_is_not_searched(site: TaskSite) -> None:
    mail = task_options("mail", per_tenant=True)
    tenant_site.create(site, "a")
    (job_id,) = tenant_site.enqueue(site, "a", mail, delay_s=60)
    assert len(site.do(parts_of(rows_of(site)))) == 2
    assert site.do(tenant_site.jobs_of(site, "a", mail).cancel(job_id))
    assert tenant_site.queue_rows(site, "a"), "the clock stays"
    assert len(site.do(parts_of(rows_of(site)))) == 1
