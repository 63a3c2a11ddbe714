"""A Celery worker drains a queue of many pages, which a producer fills through another gateway."""

import os
import subprocess
import sys
import time
import zlib
from pathlib import Path

import pytest
import redis

from tests.gateway.redis.celery_workers import STALL_S, stop
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release, pytest.mark.filterwarnings("default")]

APPLICATION = "tests.gateway.redis.queues.celery_counts"
JOBS = 5_000
BACKLOG = 4_800  # jobs that are queued before the worker starts


def payload(number: int) -> str:
    return f"{number:08}" * 128


@pytest.mark.timeout(900)
def test_each_job_is_done_once(tmp_path: Path) -> None:
    celery = pytest.importorskip("celery")
    pytest.importorskip("redis", minversion="6.1")  # for kombu; arq installs an older one
    done, log = tmp_path / "done", tmp_path / "worker.log"
    done.touch()
    with Cluster(nodes=1, gateways=2) as cluster, log.open("wb") as output:
        of_producer, of_worker = (gateway.redis_url for gateway in cluster.gateways)
        environment = os.environ | {"REDIS_URL": of_worker, "DONE_FILE": str(done)}
        command = [sys.executable, "-m", "celery", "-A", APPLICATION, "worker", "-c", "2"]
        with celery.Celery(broker=of_producer, set_as_current=False) as producer, redis.from_url(of_producer) as store:

            def send(numbers: range) -> None:
                for number in numbers:
                    producer.send_task("record", (number, payload(number)), ignore_result=True, retry=False)

            send(range(BACKLOG))
            with subprocess.Popen(command, stdout=output, stderr=output, env=environment) as worker:
                try:
                    wait_for_jobs(done, 1, log)
                    send(range(BACKLOG, JOBS))
                    wait_for_jobs(done, JOBS, log)
                finally:
                    stop(worker)
            assert (store.llen("celery"), store.hlen("unacked")) == (0, 0)
    expected = [f"{number} {zlib.crc32(payload(number).encode())}" for number in range(JOBS)]
    assert sorted(done.read_text().splitlines()) == sorted(expected)


def wait_for_jobs(done: Path, count: int, log: Path) -> None:
    seen, progress_s = 0, time.monotonic()
    while (finished := done.read_bytes().count(b"\n")) < count:
        if finished > seen:
            seen, progress_s = finished, time.monotonic()
        assert time.monotonic() - progress_s < STALL_S, f"stalled after {seen} jobs:\n{log.read_text()[-3_000:]}"
        time.sleep(0.05)
