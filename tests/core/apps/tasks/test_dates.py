"""Jobs with `at`, beside wrong clocks and a queue whose clock has stood still."""

import pytest

from tests.core.apps.tasks.task_site import TaskSite
from zkv import limits
from zkv.core.apps.queues.due_jobs import DueJobs
from zkv.core.apps.queues.rows import shifted_row
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.jobs import TaskJobs
from zkv.core.apps.tasks.options import task_options
from zkv.core.client import operations as ops
from zkv.core.client.steps import result_of
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.cluster_clock import ClusterClock
from zkv.core.formats import apps
from zkv.core.formats.tasks import WHEN
from zkv.core.shard.commands import Delete, Put

pytestmark = pytest.mark.rule(90)

MAIL = task_options("mail")
SERIAL = task_options("serial", concurrency=1)
DAY_MS = 86_400_000


def set_queue_clock(site: TaskSite, time_ms: int) -> None:
    key = TaskRows(site.name, "default").key(b"clock", "")
    site.do(result_of(ops.put(key, b"", table=apps.TABLE, ttl_s=(limits.TTL_MS_MAX - time_ms) / 1_000)))


@pytest.mark.parametrize("queue_ms", [0, 2 * DAY_MS])
@pytest.mark.parametrize("ahead_ms", [DAY_MS, -DAY_MS])
def test_job_runs_on_its_date_whatever_the_other_clocks(site: TaskSite, queue_ms: int, ahead_ms: int) -> None:
    set_queue_clock(site, DAY_MS)
    due_ms = site.now_ms + 500
    site.do(TaskJobs(site.name, MAIL, site.around(ahead_ms)).enqueue(b"0", at_ms=site.wall_ms() + 500))
    set_queue_clock(site, queue_ms)
    site.work(site.dispatcher(MAIL, ahead_ms=ahead_ms))
    site.await_runs(1, within_ms=900)
    assert site.runs[0][0] >= due_ms - 5  # the clocks are rounded


def test_equal_dates_keep_their_order_also_after_the_date(site: TaskSite) -> None:
    jobs, at_ms = site.jobs(SERIAL), site.wall_ms() + 600
    for first in (0, 8):
        transaction = TransactionBuffer()
        for number in range(8):
            joined = transaction if number >= 4 else None
            site.do(jobs.enqueue(b"%d" % (first + number), at_ms=at_ms, transaction=joined))
        site.do(transaction.run_commit())
        site.pass_ms(600)
    site.work(site.dispatcher(SERIAL))
    site.await_runs(16)
    assert site.values() == [*range(16)]


def test_transaction_that_outlasts_the_date_keeps_the_order(site: TaskSite) -> None:
    jobs, at_ms, transaction = site.jobs(MAIL), site.wall_ms() + 100, TransactionBuffer()
    for data in (b"0", b"1"):
        site.do(jobs.enqueue(data, at_ms=at_ms, transaction=transaction))
        site.pass_ms(100)
    site.do(transaction.run_commit())
    assert [job.data for job in site.claim(site.dispatcher(MAIL))] == [b"0", b"1"]


def test_worker_that_knows_only_delays_runs_the_job_once_and_not_early(site: TaskSite) -> None:
    rows = TaskRows(site.name, "default")
    site.do(TaskJobs(site.name, MAIL, site.around(DAY_MS)).enqueue(b"0", at_ms=site.wall_ms() + 500))
    for ready in (0, 1):
        site.pass_ms(300)
        site.do(DueJobs(rows, site.around()).move(site.do(rows.all_rows(rows.timed))))
        assert len(site.do(rows.all_rows(rows.ready))) == ready
    site.enqueue(MAIL, delay_s=60)
    assert len(site.claim(site.dispatcher(MAIL))) == 1
    assert not site.do(rows.all_rows(rows.dates))


def test_only_dated_jobs_wait_while_the_clusters_time_is_unknown(
    site: TaskSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ClusterClock, "compare", lambda *_: None)
    site.do(TaskJobs(site.name, MAIL, site.around(DAY_MS)).enqueue(b"dated", at_ms=site.wall_ms() + 60_000))
    site.enqueue(MAIL, delay_s=0.01)
    site.pass_ms(50)
    assert [job.data for job in site.claim(site.dispatcher(MAIL, ahead_ms=DAY_MS))] == [b"0"]


def test_index_follows_a_record_that_a_restore_shifts(site: TaskSite) -> None:
    rows = TaskRows(site.name, "default")
    site.enqueue(MAIL, at_ms=site.wall_ms() + 200)
    for key, _, value in [*site.do(rows.all_rows(rows.timed)), *site.do(rows.all_rows(rows.dates))]:
        site.do(result_of(rows.batch(Delete(key), Put(*shifted_row(key, value, DAY_MS)))))
    site.pass_ms(200)
    assert len(site.claim(site.dispatcher(MAIL))) == 1


def test_cancelled_job_leaves_no_index_row(site: TaskSite) -> None:
    (job_id,) = site.enqueue(MAIL, at_ms=site.wall_ms() + DAY_MS)
    assert site.do(site.jobs(MAIL).cancel(job_id))
    rows = TaskRows(site.name, "default")
    assert not site.do(rows.all_rows(rows.dates))


@pytest.mark.parametrize("joins", [False, True])
def test_past_date_does_not_overtake_a_job_that_was_committed_late(site: TaskSite, joins: bool) -> None:
    jobs, at_ms, slow, last = site.jobs(MAIL), site.wall_ms() + 100, TransactionBuffer(), TransactionBuffer()
    site.do(jobs.enqueue(b"1", at_ms=at_ms, transaction=slow))
    site.pass_ms(200)
    site.do(jobs.enqueue(b"0", at_ms=at_ms))
    site.do(slow.run_commit())
    site.do(jobs.enqueue(b"2", at_ms=at_ms, transaction=last if joins else None))
    site.do(last.run_commit())
    assert [job.data for job in site.claim(site.dispatcher(MAIL))] == [b"0", b"1", b"2"]


def test_date_needs_no_more_round_trips_than_a_delay(site: TaskSite) -> None:
    jobs = site.jobs(MAIL)

    def round_trips(delay_s: int = 0, at_ms: int | None = None) -> int:
        site.finish(put := site.start(jobs.enqueue(b"0", delay_s=delay_s, at_ms=at_ms)))
        return put.round_trips

    assert round_trips(delay_s=60) == round_trips(at_ms=site.wall_ms() + DAY_MS)
    round_trips(at_ms=0)  # it compares the clocks
    site.pass_ms(100)
    assert round_trips(at_ms=site.wall_ms() - 10) == round_trips()


def test_past_date_keeps_an_id_in_use(site: TaskSite) -> None:
    assert [site.do(site.jobs(MAIL).enqueue(b"0", id="a", at_ms=0)).is_new for _ in range(2)] == [True, False]


def test_new_estimate_of_a_cancelled_job_does_not_hide_its_replacement(site: TaskSite) -> None:
    jobs, rows, at_ms = site.jobs(MAIL), TaskRows(site.name, "default"), site.wall_ms() + DAY_MS
    job_id = site.do(jobs.enqueue(b"old", id="a", at_ms=at_ms)).id
    set_queue_clock(site, 2 * DAY_MS)
    site.do(result_of(rows.batch(Delete(rows.key(WHEN, job_id)))))  # it expires with the estimate
    assert site.do(jobs.cancel("a"))
    site.do(jobs.enqueue(b"new", id="a", at_ms=at_ms))
    dispatcher = site.dispatcher(MAIL)
    assert not site.claim(dispatcher)
    assert site.do(jobs.job("a").run_now(site.wall_ms()))
    assert [job.data for job in site.claim(dispatcher)] == [b"new"]
    assert not site.do(rows.all_rows(rows.dates))
