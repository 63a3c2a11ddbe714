"""The option `unique` of a task, as its callers and its function see it."""

import pytest

import zkv
from zkv.testing import run_jobs

pytestmark = pytest.mark.cluster


@pytest.fixture
def app(zkv_client: zkv.Client) -> zkv.App:
    return zkv_client.app("site")


def test_task_without_a_result_must_say_what_an_id_means(app: zkv.App) -> None:
    @app.task
    def mail() -> None: ...

    with pytest.raises(zkv.InvalidRequest, match=r'unique="once".*unique="waiting"'):
        mail.using(id="a").enqueue()
    with pytest.raises(zkv.InvalidRequest, match='"once" or "waiting"'):
        app.task(unique=True, name="other")(print)
    assert run_jobs(app) == 0


def test_repeated_webhook_credits_once(app: zkv.App) -> None:
    @app.task(unique="once")
    def credit(txn: zkv.Transaction) -> None:
        txn.increment("cents", 500)

    @app.task
    def look_up() -> int | None:
        return None

    for is_first in True, False:
        jobs = [task.using(id="payment-7").enqueue() for task in (credit, look_up)]
        assert run_jobs(app) == 2 * is_first
        assert [(job.is_new, job.status().state, job.result()) for job in jobs] == [(is_first, "done", None)] * 2
    assert (credit.job("payment-7").result(), app.client.get("cents")) == (None, b"500")


def test_handle_finds_the_job_that_has_its_id_in_a_former_queue(zkv_client: zkv.Client) -> None:
    def credit(cents: int) -> int:
        return cents

    old, new = zkv_client.app("site"), zkv_client.app("site")
    assert old.task(credit).using(id="payment-7").enqueue(500).is_new
    assert run_jobs(old) == 1
    moved = new.task(credit, queue="money")
    repeated = moved.using(id="payment-7").enqueue(600)
    assert (repeated.is_new, run_jobs(new), repeated.result(), moved.job("payment-7").result()) == (False, 0, 500, 500)


def test_edit_during_the_job_is_published(app: zkv.App) -> None:
    @app.task(unique="waiting")
    def publish(edit: int) -> int:
        if edit == 1:
            assert [publish.using(id="page").enqueue(one).is_new for one in (2, 3)] == [True, False]
        return edit

    job = publish.using(id="page").enqueue(1)
    assert (run_jobs(app), job.result()) == (2, 2)
    assert publish.using(id="page").enqueue(4).is_new


@pytest.mark.parametrize("is_within", [False, True])
@pytest.mark.parametrize("is_async", [False, True])
def test_job_with_a_transaction_commits_before_its_follow_up(app: zkv.App, is_async: bool, is_within: bool) -> None:
    def blocking(txn: zkv.Transaction, edit: int) -> None:
        txn.increment("sum", edit)
        if edit == 1:
            with zkv.outside_transaction():
                (again.within(txn) if is_within else again).enqueue(10)

    async def awaited(txn: zkv.AsyncTransaction, edit: int) -> None:
        txn.increment("sum", edit)
        if edit == 1:
            with zkv.outside_transaction():
                await (again.within(txn) if is_within else again.aio).enqueue(10)

    again = app.task(awaited if is_async else blocking, unique="waiting").using(id="page")
    again.enqueue(1)
    assert (run_jobs(app), app.client.get("sum")) == (2, b"11")
