"""Workers empty a queue whose table is above its quota, on real processes."""

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


def test_the_loop_of_a_worker_goes_on_after_a_job_has_failed_in_a_full_table() -> None:
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=20) as client:
        mail, values, done = client.queue("mail", backoff_s=0.05, lease_s=60), list[int](), list[int]()
        mail.put(0)
        client.put("filler", bytes(2_000), table="queues")
        client.set_quota("queues", 1_000, when_full="refuse")

        def is_full() -> bool:
            try:
                mail.put(len(values) + 1)
            except zkv.QuotaExceeded:
                return True
            values.append(len(values) + 1)
            return False

        wait_until(is_full, "a job is refused")
        for job in mail.jobs(timeout_s=20):
            with job:
                if job.value == 0 and job.attempt == 1:
                    raise ValueError("the mail server is busy")
                done.append(job.value)
            if len(done) > len(values):
                break
        assert sorted(done) == [0, *values]
        assert mail.counts() == (0, 0, 0, 0)
