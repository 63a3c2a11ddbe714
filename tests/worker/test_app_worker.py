"""`zkv worker MODULE` with real processes."""

import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

import zkv
from tests.worker import billing, shop
from tests.worker.processes import WITHIN_S, Worker, ended, logged, start_worker
from zkv.worker.app_program import AppProgram
from zkv.worker.settings import Settings

pytestmark = pytest.mark.cluster
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="it needs Linux")
Start = Callable[[str], Worker]


@pytest.fixture
def start(zkv_client: zkv.Client) -> Iterator[Start]:
    with ExitStack() as stack:
        yield lambda options: start_worker(stack, "shop", *options.split())


def error_of(job: zkv.JobHandle[object]) -> str:
    with pytest.raises(zkv.JobFailed) as failure:
        job.result(timeout_s=WITHIN_S)
    return failure.value.error


@on_linux
def test_coroutines_share_a_process_and_functions_get_them_as_needed(start: Start) -> None:
    worker = start("--concurrency 32")
    children = Path(f"/proc/{worker.pid}/task/{worker.pid}/children")
    (runner,) = {job.result(timeout_s=WITHIN_S) for job in [kind.enqueue() for kind in shop.kinds]}
    assert children.read_text().split() == [str(runner)]
    assert len({job.result(timeout_s=WITHIN_S) for job in [shop.meet.enqueue(3) for _ in range(3)]}) == 3
    assert len(shop.echo.enqueue("x" * 900_000).result(timeout_s=WITHIN_S)) == 900_000
    assert len(children.read_text().split()) == 4
    worker.terminate()
    assert "WARNING" not in ended(worker)


def test_named_queues_are_served_in_their_order(start: Start) -> None:
    other, *jobs = shop.echo.enqueue(""), *[task.enqueue() for task in (shop.bulk, shop.urgent) * 2]
    ended(start("--burst --concurrency 1 --queue urgent --queue bulk"))
    assert ([job.result(timeout_s=0) for job in jobs], other.status().state) == ([3, 1, 4, 2], "queued")


def test_job_of_an_unknown_task_waits(start: Start) -> None:
    newer = zkv.App("shop").task(name="newer")(lambda: None)
    unknown, known = newer.enqueue(), shop.kinds[0].enqueue()
    ended(start("--burst"))
    assert (unknown.status().has_ended, unknown.status().attempts, known.status().state) == (False, 0, "done")


def test_no_job_ends_or_silences_the_worker(start: Start) -> None:
    failing = [shop.act.enqueue("detach"), shop.act.enqueue("log"), shop.act_async.enqueue("exit in a task")]
    jobs = [
        task.enqueue(action) for task in (shop.act, shop.act_async) for action in ("fork", "fork and exit", "close")
    ]
    jobs.append(shop.act_async.enqueue("stop the loop"))
    log = ended(start("--burst --concurrency 1"))
    os.kill(int(shop.app.client.get("child")), signal.SIGKILL)
    assert [error_of(job).partition(":")[0] for job in failing] == ["ChildProcessError", "ValueError", "SystemExit"]
    assert [job.result(timeout_s=0) for job in jobs] == [0, 5, 0, 0, 5, 0, 0]
    assert "\x1b" not in log
    assert r"ValueError: title \x1b" in log


@pytest.mark.rule(52, cases=["ChildProcessError"])
@pytest.mark.parametrize("error", ["ChildProcessError", pytest.param("TimeoutError", marks=pytest.mark.release)])
def test_end_of_a_process_is_charged_only_to_its_cause(start: Start, error: str) -> None:
    healthy = [shop.act_async.enqueue("wait") for _ in range(2)]
    guilty = shop.block.enqueue() if error == "TimeoutError" else shop.act_async.enqueue("crash")
    start("")
    assert error_of(guilty).startswith(error)
    shop.app.client.put("go", "")
    assert [job.result(timeout_s=WITHIN_S) for job in healthy] == [0, 0]


@on_linux
def test_job_with_the_interpreter_lock_ends_with_its_killed_worker(start: Start) -> None:
    shop.act.enqueue("spin")
    worker = start("")
    logged(worker, "spins")
    worker.kill()
    ended(worker, -9)


def test_option_without_effect_is_refused(start: Start) -> None:
    assert "--max-attempts does not apply" in ended(start("--max-attempts 5"), 2)
    settings = Settings(target="shop", given=("address",))
    assert AppProgram(shop.app._tasks, settings).queues == ["default", "bulk", "urgent"]
    with pytest.raises(zkv.InvalidRequest, match="--address does not apply"):
        AppProgram(zkv.App("shop", "127.0.0.1:1")._tasks, settings)  # it does not connect


def test_burst_serves_an_earlier_queue_that_was_empty(start: Start) -> None:
    shop.until_urgent.enqueue()
    ended(start("--burst --concurrency 1 --queue urgent --queue bulk"))


def test_jobs_that_wait_for_a_process_do_not_start_together(zkv_client: zkv.Client) -> None:
    paced = zkv.App("slow").task(name="paced")(lambda: 0.0)
    jobs = [paced.enqueue() for _ in range(2)]
    with ExitStack() as stack:
        ended(start_worker(stack, "slow_import", "--burst"))
        assert "done" in [job.status().state for job in jobs]
        start_worker(stack, "slow_import")
        first, second = (job.result(timeout_s=WITHIN_S) for job in jobs)
    assert abs(second - first) > 0.5


def test_warning_about_an_unused_queue_names_the_used_ones(caplog: pytest.LogCaptureFixture) -> None:
    app = zkv.App("lab", "127.0.0.1:1")  # it does not connect

    @app.task(queue="devices")
    def calibrate() -> None: ...

    AppProgram(app._tasks, Settings(target="lab", queues=("tasks:devices",))).sources()
    assert "the tasks need --queue devices" in caplog.text


def test_jobs_run_in_their_tenants(zkv_client: zkv.Client) -> None:
    def enqueue(name: str) -> list[zkv.JobHandle[Any]]:
        billing.app.tenants.create(name)
        with billing.app.tenant(name):
            return [billing.note.enqueue(name), billing.whose.enqueue()]

    with ExitStack() as stack:
        early = enqueue("a") + enqueue("b")
        ended(start_worker(stack, "billing", "--burst"))
        assert [job.result(timeout_s=0) for job in early] == [1, "a", 1, "b"]
        worker = start_worker(stack, "billing")
        for name, count in ("a", 2), ("c", 1):
            assert [job.result(timeout_s=WITHIN_S) for job in enqueue(name)] == [count, name]
        worker.terminate()
        assert "WARNING" not in ended(worker)
