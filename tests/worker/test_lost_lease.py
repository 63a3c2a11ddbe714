"""The main process of a real worker stands still for longer than its lease, while its jobs run on."""

import signal
from contextlib import ExitStack

import pytest

import zkv
from tests.cluster.waits import wait_until
from tests.worker import endless
from tests.worker.processes import WITHIN_S, ended, logged, start_worker

pytestmark = [pytest.mark.cluster, pytest.mark.release]


@pytest.mark.parametrize("is_stubborn", [False, True])
def test_worker_ends_only_the_jobs_that_another_has_taken(zkv_client: zkv.Client, is_stubborn: bool) -> None:
    taken = [endless.function.enqueue(), endless.transactional.enqueue(), endless.coroutine.enqueue(is_stubborn)]
    bystander = endless.bystander.enqueue()
    with ExitStack() as stack:
        worker = start_worker(stack, "endless", "--lease=2", "--grace=100")
        wait_until(lambda: zkv_client.get("begun") == b"4", "all jobs run", within_s=WITHIN_S)
        worker.send_signal(signal.SIGSTOP)
        start_worker(stack, "endless", "--queue=default")
        assert [job.result(timeout_s=WITHIN_S) for job in taken] == [1, 1, 1]
        wait_until(lambda: bystander.status().state == "queued", "its lease has expired too")
        worker.send_signal(signal.SIGCONT)
        for _ in taken:
            logged(worker, "another one has taken the job")
        zkv_client.put("go", "")
        assert bystander.result(timeout_s=WITHIN_S) == 1
        assert (zkv_client.get("cancelled"), zkv_client.get("begun")) == (b"1", b"8" if is_stubborn else b"7")
        worker.terminate()
        ended(worker)
