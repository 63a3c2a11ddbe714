"""How the jobs of tasks end. `run_jobs` makes the same attempts as a worker, in this process."""

import asyncio
import decimal
import sys
from contextlib import suppress
from contextvars import ContextVar, copy_context
from datetime import UTC, date, datetime
from functools import wraps

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv.testing import run_jobs, run_jobs_async

pytestmark = [pytest.mark.cluster, pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")]


@pytest.fixture
def app(zkv_client: zkv.Client) -> zkv.App:
    return zkv.App("shop")


def plain(function):
    return wraps(function)(lambda *args: function(*args))


def returning(function):
    @wraps(function)
    async def wrapper():
        return function()

    return wrapper


def dropping(function):
    @wraps(function)
    async def wrapper():
        function()

    return wrapper


def generator():
    yield


async def coroutine(): ...


class Unprintable(Exception):
    def __str__(self):
        return self.missing


def raising(error):
    def fail():
        raise error

    return fail


@pytest.mark.rule(52)
def test_job_that_has_not_run_to_its_end_is_not_acknowledged(app: zkv.App) -> None:
    other = app.task(coroutine)

    def forgets_await():
        other.aio.enqueue()

    @app.around_job
    def swallow(job):
        with suppress(BaseException):
            yield

    functions = {
        "returned a generator": plain(generator),
        "returned an awaitable": returning(coroutine),
        "`coroutine` was not awaited": dropping(coroutine),
        "`AsyncTask.enqueue` was not awaited": forgets_await,
        "SystemExit: 0": lambda: sys.exit(0),
        "StopIteration": lambda: next(iter(())),
        "Unprintable": raising(Unprintable()),
        "KeyError: 7": raising(ExceptionGroup("group", [KeyError(7)])),
        r"ValueError: \udc80": raising(ValueError("\udc80")),
        "the result of task": lambda: {1, 2},
    }
    jobs = [app.task(name=f"t{n}", max_attempts=1)(one).enqueue() for n, one in enumerate(functions.values())]
    assert run_jobs(app, raises=False) == len(jobs)
    for text, job in zip(functions, jobs, strict=True):
        assert job.status().state == "dead"
        assert text in job.status().error


def test_retry_postponement_and_final_error(app: zkv.App) -> None:
    errors, attempts = [zkv.Postpone(-1), OSError(), KeyError("gone")], []

    @app.task(backoff_s=0, final=LookupError)
    def deliver() -> None:
        attempts.append(zkv.current_job().attempt)
        raise errors.pop(0)

    job = deliver.enqueue()
    with pytest.raises(OSError, match=r"^$"):
        run_jobs(app)
    assert (run_jobs(app, raises=False), attempts) == (1, [1, 1, 2])
    with pytest.raises(zkv.JobFailed, match="gone") as failure:
        job.result()
    assert "raise errors.pop(0)" in failure.value.traceback


def test_handle_gives_the_result_and_cancels(app: zkv.App) -> None:
    @app.task
    @plain
    async def new_year(year: int) -> date:
        return date(year, 1, 1)

    first = new_year.using(id="a", at=datetime(2000, 1, 1, tzinfo=UTC)).enqueue(2030)
    second, later = new_year.using(id="a").enqueue(2040), new_year.using(delay_s=600).enqueue(2050)
    assert (first.is_new, second.is_new, second.id, run_jobs(app)) == (True, False, first.id, 1)
    assert app.job(first.id).result() == new_year.job("a").result() == date(2030, 1, 1)
    with pytest.raises(zkv.Timeout, match="delayed"):
        later.result(timeout_s=0)
    assert (first.cancel(), later.cancel()) == (False, True)
    with pytest.raises(zkv.JobFailed, match="cancelled"):
        later.result()
    with pytest.raises(zkv.ResultGone):
        new_year.job("b").result()
    with pytest.raises(zkv.InvalidRequest, match="not the id"):
        app.job("a")


@pytest.mark.parametrize("is_lazy", [True, False])
def test_functions_and_coroutines_commit_in_both_kinds_of_app(zkv_client: zkv.Client, *, is_lazy: bool) -> None:
    app = zkv.AsyncApp("shop") if is_lazy else zkv_client.app("shop").aio
    steps = app.collection("steps")

    @app.memoize(ttl_s=600, name="page")
    async def page() -> int:
        return await steps.count_documents({})

    @app.task
    def first(txn: zkv.Transaction, name: str) -> str:
        app.blocking.collection("steps").within(txn).insert_one({"_id": name})
        page.within(txn).invalidate()
        return second.within(txn).enqueue(name * 2).id

    @app.blocking.task
    async def second(txn: zkv.AsyncTransaction, name: str) -> str:
        await steps.within(txn).insert_one({"_id": name})
        return name

    async def main() -> None:
        job = await first.enqueue("a")
        assert (await page(), await run_jobs_async(app), await page()) == (0, 2, 2)
        assert await app.job(await job.result()).result() == "aa"

    asyncio.run(main())


@pytest.mark.rule(52)
def test_writes_of_a_task_commit_only_with_its_acknowledgement(app: zkv.App) -> None:
    @app.task(max_attempts=1)
    async def book(txn: zkv.AsyncTransaction, action: str) -> int:
        txn.increment("booked")
        if action == "commit":
            await txn.commit()
        if action == "forget":
            book.within(txn).enqueue("")
        if action == "cancel":
            txn.cancel()
        return 1

    jobs = [book.enqueue(action) for action in ("commit", "forget", "cancel", "")]
    run_jobs(app, raises=False)
    assert [job.status().state for job in jobs] == ["dead", "dead", "done", "done"]
    assert app.client.get("booked") == b"1"


def test_conflict_repeats_the_function_with_its_first_arguments(app: zkv.App) -> None:
    @app.task
    def book(txn: zkv.Transaction, items: list[int]) -> int:
        if txn.get("stock") is None:
            with zkv.outside_transaction():
                app.client.put("stock", "1")
        return items.pop()

    job = book.enqueue([1, 2])
    assert (run_jobs(app), job.result()) == (1, 2)


def test_hook_wraps_each_job_in_its_own_context(app: zkv.App) -> None:
    tenant, seen = ContextVar("tenant", default="-"), []

    @app.around_job
    def set_tenant(job):
        seen.append(tenant.get())
        tenant.set(job.args[0])
        yield
        seen.append(job.task)

    @app.task
    def f(name: str) -> None:
        seen.append(tenant.get())

    @app.task
    async def g(name: str) -> None:
        f(name)

    for task, name in zip((f, g, g), "123", strict=True):
        task.enqueue(name)
    run_jobs(app)
    assert "".join(seen) == "-1f-2g-3g"


@pytest.mark.parametrize("run", [run_jobs, lambda app: asyncio.run(run_jobs_async(app))])
def test_job_sees_the_variables_of_its_module_but_not_of_a_test_or_another_job(app: zkv.App, run) -> None:
    tenant, seen = ContextVar("tenant"), []

    def set_variables(name: str, digits: int) -> None:
        tenant.set(name)
        decimal.getcontext().prec = digits

    def program() -> None:
        decimal.setcontext(decimal.Context())
        set_variables("module", 10)

        @app.task
        def f() -> None:
            seen.append((tenant.get(), decimal.getcontext().prec))
            set_variables("job", 4)

        @app.task
        async def g() -> None:
            f()

        set_variables("test", 20)
        for task in (f, g, g, f):
            task.enqueue()
        run(app)
        assert (tenant.get(), decimal.getcontext().prec) == ("test", 20)

    copy_context().run(program)
    assert seen == [("module", 10)] * 4


def test_trace_continues_from_enqueue(app: zkv.App, monkeypatch: pytest.MonkeyPatch) -> None:
    from opentelemetry import trace
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor
    from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    fail = app.task(max_attempts=1)(raising(KeyError(7)))

    @app.task
    async def book() -> None:
        await fail.aio.enqueue()

    with provider.get_tracer("web").start_as_current_span("request"):
        book.enqueue()
    run_jobs(app, raises=False)
    request, booking, failing = spans = exporter.get_finished_spans()
    assert (booking.parent.span_id, failing.parent.span_id) == (request.context.span_id, booking.context.span_id)
    assert len({span.context.trace_id for span in spans}) == 1
    assert (booking.name, booking.status.is_ok, failing.status.description) == ("process book", True, "KeyError: 7")


@pytest.mark.parametrize("call", ["retry", "fail", "release"])
def test_block_keeps_a_job_whose_call_was_not_awaited(app: zkv.App, call: str) -> None:
    async def main() -> None:
        queue = app.aio.queue("hooks", max_attempts=1)
        await queue.put(1)
        async with await queue.claim() as job:
            getattr(job, call)()
        (letter,) = await queue.dead_letters()
        assert f"`job.{call}` was not awaited" in letter.error

    asyncio.run(main())


def test_error_in_a_block_does_not_silently_discard_the_writes_of_a_task(app: zkv.App) -> None:
    @app.task(max_attempts=1)
    def book(txn: zkv.Transaction) -> None:
        txn.increment("booked")
        with suppress(KeyError), txn:
            raise KeyError

    @app.task(max_attempts=1)
    async def book_async(txn: zkv.AsyncTransaction) -> None:
        txn.increment("booked")
        with suppress(KeyError):
            async with txn:
                raise KeyError

    jobs = book.enqueue(), book_async.enqueue()
    run_jobs(app, raises=False)
    assert all("cannot commit its transaction" in job.status().error for job in jobs)


def test_job_that_was_never_queued_has_not_returned_none(app: zkv.App) -> None:
    task = app.task(coroutine, unique="waiting")
    with app.client.transaction() as txn:
        discarded = task.within(txn).enqueue()
        txn.cancel()
    job = app.transact(lambda txn: task.within(txn).enqueue())
    assert (run_jobs(app), job.result(), app.job(job.id).result()) == (1, None, None)
    for absent in (discarded, task.job("chosen")):
        with pytest.raises(zkv.ResultGone, match="never queued"):
            absent.result()
    task.using(id="chosen").enqueue()
    found = task.job("chosen")
    with pytest.raises(zkv.Timeout):
        found.result(timeout_s=0)
    assert (run_jobs(app), found.result()) == (1, None)


def test_job_of_a_tick_has_the_key_of_the_default_arguments(app: zkv.App) -> None:
    @app.task(cron="* * * * * *", key=lambda tenant: tenant, rate="1/h")
    def report(tenant: str = "main") -> None: ...

    wait_until(lambda: run_jobs(app), "a tick")
    report.enqueue()
    assert run_jobs(app) == 0


def test_handle_finds_a_job_in_the_former_queue_of_its_task(app: zkv.App) -> None:
    before, deployed = app.task(queue="slow", unique="waiting")(coroutine), zkv.App(app.name)
    deployed.task(queue="fast")(coroutine).enqueue()
    waiting, cancelled = deployed.job(before.enqueue().id), deployed.job(before.using(id="chosen").enqueue().id)
    with pytest.raises(zkv.Timeout, match="still queued"):
        waiting.result(timeout_s=0)
    assert (cancelled.cancel(), cancelled.status().state) == (True, "cancelled")
    assert (run_jobs(app), waiting.result()) == (1, None)


def test_job_of_a_commit_without_a_reply_has_not_returned_none(app: zkv.App) -> None:
    txn = app.client.transaction()
    job = app.task(coroutine).within(txn).enqueue()
    commit = txn._buffer.run_commit()
    next(commit)
    with pytest.raises(zkv.Timeout):
        commit.throw(zkv.Timeout("the request was lost", effect="unknown"))
    with pytest.raises(zkv.ResultGone):
        job.result()
