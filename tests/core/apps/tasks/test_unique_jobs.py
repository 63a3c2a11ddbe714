"""The two meanings of a chosen id: it runs once, or at most one job with it waits (rule 83)."""

from typing import Any

import msgspec
import pytest

from tests.core.apps.tasks.task_site import DONE, TaskSite
from tests.core.apps.tasks.tenant_site import create, jobs_of, neighbours
from zkv.core.apps.queues.dispatcher import Dispatcher
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks import tenant_jobs
from zkv.core.apps.tasks.held import TaskJob
from zkv.core.apps.tasks.jobs import Enqueued
from zkv.core.apps.tasks.options import TaskOptions, task_options
from zkv.core.apps.tenants.tenant import KnownTenants, Tenant
from zkv.core.client.scan import Scan
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import apps, tenants
from zkv.core.formats.queues import QueueLayout
from zkv.errors import Conflict, LeaseLost

pytestmark = pytest.mark.rule(83)

CREDIT = task_options("credit", unique="once", result_ttl_s=1)
PUBLISH = task_options("publish", unique="waiting", max_attempts=2)
SERIAL = task_options("serial", unique="waiting", concurrency=1)


def is_new(site: TaskSite, task: TaskOptions, data: bytes = b"", **options: Any) -> bool:
    return site.do(site.jobs(task).enqueue(data, id="a", **options)).is_new


def state(site: TaskSite, task: TaskOptions) -> str:
    return site.do(site.jobs(task).status("a")).state


def running(site: TaskSite, task: TaskOptions, **options: Any) -> tuple[Dispatcher[Any], TaskJob]:
    dispatcher = site.dispatcher(task, **options)
    assert is_new(site, task, b"first")
    (job,) = site.claim(dispatcher)
    return dispatcher, job


def claimed_after(site: TaskSite, dispatcher: Dispatcher[Any], job: TaskJob, ending: Ending) -> list[TaskJob]:
    dispatcher.finish(job, ending)
    site.claim(dispatcher, 0)
    return site.claim(dispatcher)


def commit(site: TaskSite, task: TaskOptions, job: TaskJob, transaction: TransactionBuffer) -> Ending:
    site.jobs(task).acknowledge(job, None, transaction)
    site.do(transaction.run_commit())
    return Ending(Way.COMMITTED)


def with_follow_up_read(site: TaskSite, task: TaskOptions, job: TaskJob) -> TransactionBuffer:
    site.do(site.jobs(task).read_follow_up(job, transaction := TransactionBuffer()))
    return transaction


@pytest.mark.parametrize("has_transaction", [False, True])
def test_once_keeps_the_id_of_a_job_without_a_result(site: TaskSite, has_transaction: bool) -> None:
    dispatcher, job = running(site, CREDIT)
    assert not is_new(site, CREDIT)
    dispatcher.finish(job, commit(site, CREDIT, job, TransactionBuffer()) if has_transaction else DONE)
    assert site.claim(dispatcher) == []
    assert (state(site, CREDIT), is_new(site, CREDIT)) == ("done", False)
    site.pass_ms(1_100)
    assert is_new(site, CREDIT)


def test_once_keeps_the_id_of_a_dead_letter_and_frees_that_of_a_cancelled_job(site: TaskSite) -> None:
    assert is_new(site, CREDIT)
    assert site.do(site.jobs(CREDIT).cancel("a"))
    dispatcher, job = running(site, CREDIT)
    dispatcher.finish(job, Ending(Way.DEAD, "no"))
    site.claim(dispatcher)
    assert (state(site, CREDIT), is_new(site, CREDIT)) == ("dead", False)


def test_waiting_job_keeps_its_data_and_its_time(site: TaskSite) -> None:
    dispatcher = site.dispatcher(PUBLISH)
    assert [is_new(site, PUBLISH, b"first", delay_s=1), is_new(site, PUBLISH, b"second")] == [True, False]
    assert site.claim(dispatcher) == []
    site.pass_ms(1_100)
    assert [job.data for job in site.claim(dispatcher)] == [b"first"]


@pytest.mark.parametrize("task", [PUBLISH, SERIAL], ids=["plain", "limited"])
@pytest.mark.parametrize("way", Way)
def test_follow_up_runs_once_after_any_ending(site: TaskSite, task: TaskOptions, way: Way) -> None:
    dispatcher, job = running(site, task)
    assert [is_new(site, task, data, key="other") for data in (b"second", b"third")] == [True, False]
    assert site.claim(dispatcher) == site.claim(site.dispatcher(task)) == []
    assert (state(site, task), site.do(site.jobs(task).cancel("a"))) == ("running", False)
    if way is Way.COMMITTED:
        commit(site, task, job, with_follow_up_read(site, task, job))
    (second,) = claimed_after(site, dispatcher, job, Ending(way, delay_ms=60_000))
    assert (second.data, second.record.attempts) == (b"second", 1)
    assert (second.record.subqueue != job.record.subqueue) == task.has_limits
    assert claimed_after(site, dispatcher, second, DONE) == []
    assert site.kinds() == set()


@pytest.mark.parametrize("is_dated", [False, True])
@pytest.mark.parametrize("has_transaction", [False, True])
def test_follow_up_keeps_its_delay_or_date(site: TaskSite, is_dated: bool, has_transaction: bool) -> None:
    dispatcher, job = running(site, PUBLISH)
    assert is_new(site, PUBLISH, b"second", **({"at_ms": site.wall_ms() + 2_000} if is_dated else {"delay_s": 2}))
    ending = commit(site, PUBLISH, job, with_follow_up_read(site, PUBLISH, job)) if has_transaction else DONE
    assert (claimed_after(site, dispatcher, job, ending), state(site, PUBLISH)) == ([], "delayed")
    site.pass_ms(4_000)
    assert [one.data for one in site.claim(dispatcher)] == [b"second"]


def test_follow_up_outlasts_a_killed_worker(site: TaskSite) -> None:
    stalled, job = running(site, PUBLISH, lease_s=0.5)
    assert is_new(site, PUBLISH, b"second")
    site.pass_ms(700)
    assert [one.data for one in site.claim(site.dispatcher(PUBLISH))] == [b"second"]
    assert is_new(site, PUBLISH, b"third")
    with pytest.raises(LeaseLost):
        commit(site, PUBLISH, job, with_follow_up_read(site, PUBLISH, job))
    stalled.finish(job, DONE)
    assert [type(error) for _, error in site.do(stalled.exchange(0)).lost] == [LeaseLost]
    assert state(site, PUBLISH) == "running"


def test_job_whose_last_attempt_has_expired_is_not_the_waiting_one(site: TaskSite) -> None:
    task = task_options("publish", unique="waiting", max_attempts=1, rate="1/2s")
    running(site, task, lease_s=0.5)
    site.pass_ms(700)
    dispatcher = site.dispatcher(task)
    assert site.claim(dispatcher) == []
    assert is_new(site, task, b"second")
    site.pass_ms(2_500)
    assert [one.data for one in site.claim(dispatcher)] == [b"second"]


def test_worker_keeps_its_job_with_a_follow_up_over_a_gap_in_its_lease(site: TaskSite) -> None:
    dispatcher, _ = running(site, PUBLISH, lease_s=0.5)
    assert is_new(site, PUBLISH)
    site.pass_ms(700)
    dispatcher._sources[0].on_taken = lambda job: pytest.fail("the job counts as taken")
    renewals = site.start(dispatcher.upkeep(lambda _, error: pytest.fail(str(error)))[0])
    site.pass_ms(600)
    assert site.claim(dispatcher) == []
    renewals.kill()


@pytest.mark.parametrize("ending", [Ending(Way.DEAD, "no"), Ending(Way.DONE, result=b"1")], ids=["dead", "done"])
def test_waiting_replaces_a_job_that_has_ended(site: TaskSite, ending: Ending) -> None:
    dispatcher, job = running(site, PUBLISH)
    dispatcher.finish(job, ending)
    site.claim(dispatcher)
    assert is_new(site, PUBLISH)
    assert site.kinds() == {"body", "ready"} | ({"when"} if ending.error else set())


def test_retry_is_the_waiting_job(site: TaskSite) -> None:
    dispatcher, job = running(site, PUBLISH)
    dispatcher.finish(job, Ending(Way.RETRY, "no"))
    site.claim(dispatcher)
    assert (state(site, PUBLISH), is_new(site, PUBLISH)) == ("delayed", False)


def test_transaction_that_has_found_a_waiting_job_fails_if_that_starts_first(site: TaskSite) -> None:
    assert is_new(site, PUBLISH)
    transaction = TransactionBuffer()
    assert not is_new(site, PUBLISH, transaction=transaction)
    assert len(site.claim(site.dispatcher(PUBLISH))) == 1
    with pytest.raises(Conflict):
        site.do(transaction.run_commit())


def test_follow_up_between_the_read_and_the_commit_of_a_job_is_a_conflict(site: TaskSite) -> None:
    _, job = running(site, PUBLISH)
    transaction = with_follow_up_read(site, PUBLISH, job)
    assert is_new(site, PUBLISH)
    with pytest.raises(Conflict):
        commit(site, PUBLISH, job, transaction)


def test_worker_without_the_option_runs_the_follow_up(site: TaskSite) -> None:
    dispatcher, job = running(site, PUBLISH._replace(unique=None))
    assert is_new(site, PUBLISH, b"second")
    assert [one.data for one in claimed_after(site, dispatcher, job, DONE)] == [b"second"]


def test_record_with_a_follow_up_is_a_job_for_a_reader_without_that_field(site: TaskSite) -> None:
    running(site, PUBLISH)
    assert is_new(site, PUBLISH)
    rows = TaskRows(site.name, "default")
    ((key, _, value),) = site.do(rows.all_rows(rows.held))
    assert QueueLayout().is_record(key, value)
    assert rows.record((key, 0, msgspec.msgpack.encode(msgspec.msgpack.decode(value)[:14]))).attempts == 0


def test_each_tenant_has_its_follow_up_and_a_copy_keeps_it(site: TaskSite) -> None:
    task = task_options("publish", unique="waiting", per_tenant=True)
    dispatcher = site.dispatcher(task)
    for name in "acme", "copy":
        create(site, name)
    assert site.do(jobs_of(site, "acme", task).enqueue(b"first", id="a")).is_new
    (job,) = site.claim(dispatcher)
    assert site.do(jobs_of(site, "acme", task).enqueue(b"second", id="a")).is_new
    pages = site.do(Scan(apps.TABLE, prefix=apps.queues_prefix(tenants.partition_of(site.name, "acme"))).pages())
    saved = [(key, value, 0) for page in pages for key, _, value in page.rows if tenant_jobs.owner_of(key)]
    copy = site.do(Tenant(site.name, "copy").read(KnownTenants())).record.id
    site.do(tenant_jobs.write_copies(site.name, "copy", copy, saved, site.around()))
    dispatcher.finish(job, DONE)
    site.claim(dispatcher, 0)
    site.pass_ms(200)
    assert {(one.record.tenant, one.data) for one in site.claim(dispatcher)} == {
        ("acme", b"second"),
        ("copy", b"second"),
    }


@pytest.mark.parametrize("is_within", [False, True])
def test_id_stays_in_use_when_its_task_moves_to_another_queue(site: TaskSite, is_within: bool) -> None:
    before, after, later = (task_options("credit", unique="once", queue=queue) for queue in ("default", "b", "c"))

    def enqueue(task: TaskOptions, id: str) -> Enqueued:
        transaction = TransactionBuffer() if is_within else None
        job = site.do(site.jobs(task).enqueue(b"", id=id, transaction=transaction))
        if transaction is not None:
            site.do(transaction.run_commit())
        return job

    done = enqueue(before, "done")
    dispatcher = site.dispatcher(before)
    assert claimed_after(site, dispatcher, site.claim(dispatcher)[0], DONE) == []
    waiting = enqueue(before, "waiting")
    assert [enqueue(after, id) for id in ("done", "waiting")] == [(done.id, False), (waiting.id, False)]
    new = enqueue(after, "new")
    assert new.is_new
    assert enqueue(before, "new") == enqueue(later, "new") == (new.id, False), "each release sees the others' ids"
    newest = enqueue(later, "newest")
    assert (enqueue(before, "newest"), site.do(site.jobs(after).current_id("newest"))) == (
        (newest.id, False),
        newest.id,
    )
    assert site.do(site.jobs(before).cancel("waiting"))
    assert enqueue(after, "waiting").is_new


def test_id_of_a_tenant_stays_in_use_when_its_task_moves(site: TaskSite) -> None:
    first, second = neighbours(site, 2)
    before, after = (task_options("credit", unique="once", per_tenant=True, queue=queue) for queue in "ab")
    job = site.do(jobs_of(site, first, before).enqueue(b"", id="a"))
    assert site.do(jobs_of(site, first, after).enqueue(b"", id="a")) == (job.id, False)
    assert site.do(jobs_of(site, second, after).enqueue(b"", id="a")).is_new
