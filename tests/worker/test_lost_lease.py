"""The main process of a real worker stands still for longer than its lease, while its jobs run on."""

import os
import signal
from contextlib import ExitStack, suppress

import pytest

import zkv
from tests.cluster.waits import wait_until
from tests.worker import endless
from tests.worker.processes import WITHIN_S, ended, logged, start_worker

pytestmark = [pytest.mark.cluster, pytest.mark.release]


@pytest.mark.parametrize("is_stubborn", [False, True])
def test_worker_ends_only_the_jobs_that_another_has_taken(zkv_client: zkv.Client, is_stubborn: bool) -> None:
    endless.committed.enqueue()
    taken = [endless.function.enqueue(), endless.transactional.enqueue(), endless.coroutine.enqueue(is_stubborn)]
    bystander = endless.bystander.enqueue()
    with ExitStack() as stack:
        worker = start_worker(stack, "endless", "--lease=2", "--grace=100")
        wait_until(lambda: zkv_client.get("begun") == b"5", "all jobs run", within_s=WITHIN_S)
        worker.send_signal(signal.SIGSTOP)
        start_worker(stack, "endless", "--queue=default")
        assert [job.result(timeout_s=WITHIN_S) for job in taken] == [1, 1, 1]
        wait_until(lambda: bystander.status().state == "queued", "its lease has expired too")
        worker.send_signal(signal.SIGCONT)
        for _ in taken:
            logged(worker, "another one has taken the job")
        zkv_client.put("go", "")
        assert bystander.result(timeout_s=WITHIN_S) == 1
        assert (zkv_client.get("cancelled"), zkv_client.get("begun")) == (b"1", b"9" if is_stubborn else b"8")
        wait_until(lambda: zkv_client.get("ended") is not None, "the hook after a commit has ended")
        worker.terminate()
        ended(worker)


def test_function_with_a_job_is_ended_unless_it_has_finished_that(zkv_client: zkv.Client) -> None:
    queue = zkv_client.queue("plain")
    queue.put("ack")
    queue.put("endless")
    with ExitStack() as stack:
        worker = start_worker(stack, "endless:with_job", "--queue=plain", "--lease=2", "--concurrency=2")
        wait_until(lambda: all(zkv_client.mget(["begun", "runner"]).values()), "both jobs run", within_s=WITHIN_S)
        runner = int(zkv_client.get("runner"))
        os.kill(runner, signal.SIGSTOP)
        queue.claim(timeout_s=WITHIN_S).ack()
        with suppress(ProcessLookupError):
            os.kill(runner, signal.SIGCONT)
        logged(worker, "another one has taken the job")
        zkv_client.put("go", "")
        wait_until(lambda: zkv_client.get("ended") is not None, "the code after `ack` has ended")
