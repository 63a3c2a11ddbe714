"""Lists of jobs, changes of many jobs, and pauses."""

import pytest

from tests.core.apps.tasks.task_site import DONE, TaskSite
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks import bulk
from zkv.core.apps.tasks.listing import STATES, JobFilter, ListedJob, list_jobs
from zkv.core.apps.tasks.options import task_options
from zkv.core.apps.tasks.pauses import pause, resume
from zkv.core.client.request import AtomicRequest
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.errors import Conflict
from zkv.monitoring.queues import read_status

MAIL = task_options("mail", backoff_s=1_000)
SERIAL = task_options("serial", concurrency=1, backoff_s=1_000)
both_tasks = pytest.mark.parametrize("task", [MAIL, SERIAL], ids=["ready", "in a subqueue"])


def rows_of(site: TaskSite) -> TaskRows:
    return TaskRows(site.name, "default")


def listed(site: TaskSite, limit: int = 100, **chosen: str) -> list[ListedJob]:
    jobs, cursor = site.do(list_jobs(rows_of(site), JobFilter(**chosen), None, limit))
    while cursor is not None:
        more, cursor = site.do(list_jobs(rows_of(site), JobFilter(**chosen), cursor, limit))
        jobs += more
    return jobs


def change(site: TaskSite, action: bulk.Action, between=lambda: None, **chosen: str) -> list[str]:
    ids, cursor = [], None
    while True:
        more, cursor = site.do(bulk.change_jobs(rows_of(site), action, JobFilter(**chosen), cursor, site.wall_ms()))
        ids += more
        if cursor is None:
            return ids
        between()


@both_tasks
def test_each_state_is_listed_and_changed(site: TaskSite, task) -> None:
    dispatcher, ids = site.dispatcher(task), {}
    for state, ending in ("running", None), ("retrying", Ending(Way.RETRY, "busy")), ("dead", Ending(Way.DEAD, "bad")):
        ids[state] = site.enqueue(task, key=state)
        (job,) = site.claim(dispatcher)
        if ending is not None:
            dispatcher.finish(job, ending)
            site.claim(dispatcher)
    ids["delayed"] = site.enqueue(task, delay_s=5_000) + site.enqueue(task, at_ms=site.wall_ms() + 9_000_000)
    other = site.enqueue(task_options("other"))
    cancelled, *ids["queued"] = site.enqueue(task, 3)
    site.do(site.jobs(task).cancel(cancelled))

    assert {state: [job.id for job in listed(site, task=task.name, state=state)] for state in STATES} == ids | {
        "held": []
    }
    assert listed(site, 1, task=task.name) == [job for job in listed(site, 2) if job.id not in other]
    assert [(job.attempts, job.error) for job in listed(site) if job.error] == [(1, "busy"), (1, "bad")]
    assert change(site, "run_now", state="delayed") == ids["delayed"]
    assert change(site, "requeue") == ids["dead"]
    assert len(change(site, "cancel", task=task.name)) == 6
    assert [job.id for job in listed(site)] == ids["running"] + other
    site.enqueue(task, key="retrying")
    assert len(site.claim(dispatcher)) == 1


def test_bulk_cancel_spares_jobs_that_change_before_its_commit(site: TaskSite) -> None:
    ids = [site.enqueue(MAIL, id=name)[0] for name in "abc"]
    steps = bulk.change_jobs(rows_of(site), "cancel", JobFilter(), None, 0)

    def until_commit():
        step = next(steps)
        while not isinstance(step, AtomicRequest):
            step = steps.send((yield step))
        return step

    def rest(step):
        try:
            while True:
                step = steps.send((yield step))
        except StopIteration as end:
            return end.value

    commit = site.do(until_commit())
    site.claim(site.dispatcher(MAIL), 1)
    site.do(site.jobs(MAIL).cancel("b"))
    site.enqueue(MAIL, id="b")
    assert site.do(rest(commit)).ids == ids[2:]
    assert [site.do(site.jobs(MAIL).status(one)).state for one in ids] == ["running", "queued", "cancelled"]


def test_run_now_starts_a_failing_job_only_once(site: TaskSite, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bulk, "_BATCH_JOBS", 2)
    ids = site.enqueue(MAIL, 5, delay_s=100)
    site.work(site.dispatcher(MAIL), end=lambda _: Ending(Way.RETRY, "busy"))
    assert sorted(change(site, "run_now", lambda: site.pass_ms(300))) == sorted(ids)


@both_tasks
@pytest.mark.parametrize("delay_s", [0, 3_600])
def test_transaction_replaces_a_job_unless_it_has_started(site: TaskSite, task, delay_s: int) -> None:
    jobs, dispatcher = site.jobs(task), site.dispatcher(task)

    def replacement(data: bytes) -> TransactionBuffer:
        transaction = TransactionBuffer()
        assert [site.do(jobs.cancel("a", transaction)) for _ in range(2)] == [True, False]
        assert site.do(jobs.enqueue(data, id="a", delay_s=delay_s, transaction=transaction)).is_new
        return transaction

    site.enqueue(task, id="a", delay_s=delay_s)
    site.do(replacement(b"1").run_commit())
    late = replacement(b"2")
    assert site.do(jobs.job("a").run_now(site.wall_ms())) == bool(delay_s)
    assert [job.data for job in site.claim(dispatcher)] == [b"1"]
    with pytest.raises(Conflict):
        site.do(late.run_commit())


@pytest.mark.rule(93)
def test_pause_stops_the_claim_of_a_job_that_was_read_ahead(site: TaskSite) -> None:
    site.enqueue(MAIL, 4)
    dispatcher = site.dispatcher(MAIL)
    (first,) = site.claim(dispatcher, 1)
    (second,) = site.claim(dispatcher, 1)
    site.do(pause(rows_of(site)))
    for job in first, second:
        dispatcher.finish(job, DONE)
    assert site.claim(dispatcher, 1) == []
    status = site.do(read_status("documents", "tasks:default", site.wall_ms(), site.name))
    assert status.is_paused
    assert status.counts == site.do(site.as_queue().counts()) == (2, 0, 0, 0)


def test_workers_rest_until_the_pause_ends(site: TaskSite) -> None:
    site.work(site.dispatcher(MAIL, SERIAL))
    site.do(pause(rows_of(site)))
    ids = site.enqueue(MAIL) + site.enqueue(SERIAL) + site.enqueue(MAIL, delay_s=0.1)
    site.pass_ms(500)
    round_trips = site.round_trips()
    site.pass_ms(1_000)
    assert site.round_trips() <= round_trips + 1
    assert {job.id for job in listed(site, state="queued")} == set(ids)
    site.do(resume(rows_of(site)))
    site.await_runs(3, within_ms=900)


def test_concurrent_calls_in_a_transaction_start_a_job_once(site: TaskSite) -> None:
    site.enqueue(MAIL, id="a", delay_s=100)
    transaction = TransactionBuffer()
    calls = [site.start(site.jobs(MAIL).job("a", transaction).run_now(0)) for _ in range(2)]
    site.finish(*calls)
    site.do(transaction.run_commit())
    assert (sorted(call.result for call in calls), len(listed(site))) == ([False, True], 1)


def test_cancel_follows_jobs_that_lose_their_limit(site: TaskSite, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bulk, "_BATCH_JOBS", 2)
    site.enqueue(MAIL, 10)
    ids, deployed = site.enqueue(SERIAL, 5), site.dispatcher(MAIL, task_options("serial"))
    assert sorted(change(site, "cancel", lambda: site.claim(deployed, 1), task="serial")) == sorted(ids)
