"""Status, results, ids and cancellation of the jobs of tasks."""

import pytest

from tests.core.apps.tasks.task_site import DONE, TaskSite
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.tasks.options import task_options
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.errors import Conflict, InvalidRequest

MAIL = task_options("mail", result_ttl_s=1)
SERIAL = task_options("serial", concurrency=1)


@pytest.mark.rule(83)
def test_id_is_taken_until_the_result_expires(site: TaskSite) -> None:
    jobs, dispatcher = site.jobs(MAIL), site.dispatcher(MAIL)

    def state_and_is_new() -> tuple[str, bool]:
        return site.do(jobs.status("a")).state, site.do(jobs.enqueue(b"", id="a")).is_new

    (job_id,) = site.enqueue(MAIL, id="a", at_ms=site.wall_ms() + 500)
    assert state_and_is_new() == ("delayed", False)
    assert site.do(site.jobs(SERIAL).enqueue(b"", id="a")).is_new
    site.pass_ms(600)
    assert state_and_is_new() == ("queued", False)
    (job,) = site.claim(dispatcher)
    assert state_and_is_new() == ("running", False)
    assert not site.do(jobs.cancel(job_id))
    dispatcher.finish(job, Ending(Way.DONE, result=b""))
    site.claim(dispatcher)
    assert state_and_is_new() == ("done", False)
    site.pass_ms(1_100)
    assert state_and_is_new() == ("absent", True)


@pytest.mark.parametrize("concurrency", [None, 1])
def test_job_has_its_error_while_it_waits_for_a_retry(site: TaskSite, concurrency: int | None) -> None:
    task = task_options("flaky", concurrency=concurrency)
    jobs, dispatcher = site.jobs(task), site.dispatcher(task)
    (job_id,) = site.enqueue(task)
    for ending, error in (Ending(Way.RETRY, "é" * 1_000), "é" * 200), (Ending(Way.POSTPONED, delay_ms=1_000), ""):
        (job,) = site.claim(dispatcher)
        dispatcher.finish(job, ending)
        site.claim(dispatcher)
        assert site.do(jobs.status(job_id)) == ("delayed", None, error, "", 1)
        site.pass_ms(1_500)


def test_duplicate_in_a_transaction_leaves_its_other_writes(site: TaskSite) -> None:
    jobs, first, second = site.jobs(SERIAL), TransactionBuffer(), TransactionBuffer()
    site.enqueue(SERIAL, id="a")
    assert [site.do(jobs.enqueue(b"1", id=one, transaction=first)).is_new for one in "abb"] == [False, True, False]
    site.do(jobs.enqueue(b"2", id="b", transaction=second))
    site.do(first.run_commit())
    with pytest.raises(Conflict):
        site.do(second.run_commit())
    site.work(site.dispatcher(SERIAL))
    site.pass_ms(700)
    assert site.values() == [0, 1]


@pytest.mark.rule(83)
@pytest.mark.parametrize(
    ("ending", "status"),
    [
        (Ending(Way.DONE, result=b"7"), ("done", b"7", "", "", 1)),
        (DONE, ("absent", None, "", "", 0)),
        (Ending(Way.DEAD, "error", "trace"), ("dead", None, "error", "trace", 1)),
        (None, ("cancelled", None, "", "", 0)),
    ],
)
def test_waiter_learns_of_each_end_without_polling(site: TaskSite, ending: Ending | None, status: tuple) -> None:
    (job_id,) = site.enqueue(MAIL, at_ms=0)
    waiter = site.start(site.jobs(MAIL).wait(job_id, None))
    assert site.do(site.jobs(MAIL).wait(job_id, 2)).state == "queued"
    assert waiter.round_trips == 4
    if ending is None:
        site.do(site.jobs(MAIL).cancel(job_id))
    else:
        site.work(site.dispatcher(MAIL), end=lambda _: ending)
    site.pass_ms(400)
    assert waiter.result == status


@pytest.mark.slow
def test_data_and_result_can_be_large_values(site: TaskSite) -> None:
    task, data = task_options("echo"), site.rng.randbytes(1_200_000)
    job_id = site.do(site.jobs(task).enqueue(data)).id
    site.work(site.dispatcher(task), end=lambda job: Ending(Way.DONE, result=job.data))
    assert site.do(site.jobs(task).wait(job_id, 20)).result == data


@pytest.mark.rule(83)
@pytest.mark.parametrize("task", [MAIL, SERIAL], ids=["ready", "in a subqueue"])
@pytest.mark.parametrize("delay_s", [0, 3_600])
def test_cancelled_job_never_runs_and_frees_its_id(site: TaskSite, task, delay_s: int) -> None:
    jobs, transaction = site.jobs(task), TransactionBuffer()
    site.do(jobs.enqueue(b"1", id="a", delay_s=delay_s, transaction=transaction))
    site.do(transaction.run_commit())
    assert [site.do(jobs.cancel("a")) for _ in range(2)] == [True, False]
    site.do(jobs.enqueue(b"2", id="a"))
    site.work(site.dispatcher(task))
    site.pass_ms(700)
    assert (site.values(), site.kinds()) == ([2], set())


def test_dead_letter_is_requeued_into_its_subqueue_or_discarded(site: TaskSite) -> None:
    (job_id,) = site.enqueue(SERIAL, key="k")
    site.work(site.dispatcher(SERIAL), end=lambda _: Ending(Way.DEAD, "error", "é" * 9_000 + "end"))
    queue = site.as_queue()
    for end in (queue.requeue, queue.discard):
        site.do(site.jobs(SERIAL).wait(job_id, 5))
        (letter,) = site.do(queue.dead_letters(9, None))
        assert (letter.task, letter.value, letter.attempts, letter.traceback[-4:]) == ("serial", b"0", 1, "éend")
        assert letter.failed_at == pytest.approx(site.wall_ms() / 1_000, abs=1)
        assert site.do(end(job_id))
    assert site.runs[0][1].record.subqueue == site.runs[1][1].record.subqueue
    assert site.do(site.jobs(SERIAL).status(job_id)).state == "cancelled"
    with pytest.raises(InvalidRequest, match="reserved for tasks"):
        site.do(queue.claim(0))


@pytest.mark.parametrize(
    "options",
    [
        *[{"rate": rate} for rate in ("0/s", "10", "1/week", 5)],
        *[{"cron": cron} for cron in ("", "61 * * * *", "0 0 30 2 *")],
        *[{"cron": "* * * * *", "timezone": zone} for zone in ("Mars/Base", "Europe")],
        *({"timezone": "Europe/Madrid"}, {"has_key": True}, {"concurrency": 0}, {"queue": "a/b"}, {"result_ttl_s": 0}),
    ],
    ids=str,
)
def test_wrong_option_is_refused(options: dict) -> None:
    with pytest.raises(InvalidRequest):
        task_options("task", **options)
