"""A Django site and a Celery worker, while a gateway, a node and the coordinator are killed."""

import importlib
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.gateway.gateways import running_gateway
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.release, pytest.mark.filterwarnings("default")]

SHOP = "tests.gateway.redis.queues.django_shop"
CUSTOMERS = 5
ORDERS = 20  # of each customer
REDELIVERY = ("--redeliver", "celery*")  # otherwise a job is lost if its gateway is killed during the pop
WITHIN_S = 120.0  # a gateway returns such a job after up to 50 s


@contextmanager
def running(log: Path, port: int, *words: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a Python module for the Redis clients at a port, and kill it at the end."""
    environment = os.environ | {"REDIS_PORT": str(port)}
    command = [sys.executable, "-m", *words]
    with log.open("wb") as output, subprocess.Popen(command, stdout=output, stderr=output, env=environment) as process:
        try:
            yield process
        finally:
            process.kill()


def test_no_session_and_no_job_is_lost(zkv_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The site and one worker use the same gateway. The gateway of the other worker is killed."""
    pytest.importorskip("django")
    pytest.importorskip("celery")
    pytest.importorskip("redis", minversion="6.1")  # for kombu; arq installs an older one
    with ClaimedPorts(2) as claimed:
        port, other_port = claimed.ports
        monkeypatch.setitem(os.environ, "REDIS_PORT", str(port))
        gateway = [
            "zkv",
            "gateway",
            "--address",
            ",".join(zkv_cluster.addresses()),
            "--redis",
            f"127.0.0.1:{other_port}",
            *REDELIVERY,
        ]
        worker = ["celery", "-A", SHOP, "worker", "-c", "2"]
        with (
            running_gateway(zkv_cluster, "--redis", f"127.0.0.1:{port}", *REDELIVERY),
            running(tmp_path / "gateway.log", other_port, *gateway) as other_gateway,
            running(tmp_path / "worker.log", port, *worker, "-n", "one"),
            running(tmp_path / "other_worker.log", other_port, *worker, "-n", "other"),
        ):
            shop = importlib.import_module(SHOP)
            while len(shop.celery.control.ping(limit=2)) < 2:
                pass  # both workers are starting
            kill = {
                ORDERS // 4: other_gateway.kill,
                ORDERS // 2: lambda: zkv_cluster.kill("node1"),
                3 * ORDERS // 4: lambda: zkv_cluster.kill("coordinator"),
            }
            jobs = send_orders(kill)
            results = [shop.celery.AsyncResult(job).get(timeout=WITHIN_S) for job in jobs]
            assert results == [number for number in range(ORDERS) for _ in range(CUSTOMERS)]


def send_orders(events: Mapping[int, Callable[[], None]]) -> list[str]:
    """Order as several customers at the same time. `events`: what happens before an order, by its number.

    Returns the jobs.
    """
    from django.core.cache import cache
    from django.test import Client

    cache.set("visits", 0, timeout=None)
    customers, jobs = [Client() for _ in range(CUSTOMERS)], []
    for number in range(ORDERS):
        events.get(number, lambda: None)()
        for customer in customers:
            reply = customer.get(f"/order/{number}").json()
            jobs.append(reply["job"])
            assert reply["orders"] == [*range(number + 1)]
            assert reply["visits"] == len(jobs)
    return jobs
