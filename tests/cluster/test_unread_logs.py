"""Real processes serve and stop while nothing reads their output."""

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.request import urlopen

import pytest
import redis

import zkv
from tests.cluster.waits import wait_until
from tests.server.stalled_output import full_pipe
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.cluster

WITHIN_S = 60.0


@contextmanager
def unread(command: list[str]) -> Iterator[None]:
    """Run a process whose output is a full pipe. It must end cleanly after SIGTERM."""
    with full_pipe() as (_, writer), subprocess.Popen(command, stdout=writer, stderr=writer) as process:
        try:
            yield
            process.terminate()
            assert process.wait(WITHIN_S) == 0
        finally:
            process.kill()


def is_ready(url: str) -> bool:
    try:
        urlopen(f"{url}/readyz", timeout=WITHIN_S).close()
    except OSError:
        return False
    return True


@pytest.mark.parametrize("duration_s", [1.0, pytest.param(60.0, marks=pytest.mark.release)])
def test_no_request_fails_while_stderr_is_unread(duration_s: float) -> None:
    with Cluster(nodes=1, gateways=1) as cluster, ExitStack() as stack:
        for name in ("gateway1", "node1", "coordinator"):
            cluster.terminate(name)
        for name in ("coordinator", "node1", "gateway1"):
            stack.enter_context(unread([*cluster.command(name), "--log-level", "debug"]))
        wait_until(lambda: is_ready(cluster.http_url), "the gateway serves")
        client = stack.enter_context(cluster.client(timeout_s=WITHIN_S))
        client.create_table("news", replicas=1)  # the coordinator and the node log it
        end_s, count = time.monotonic() + duration_s, 0
        while not count or time.monotonic() < end_s:
            with redis.from_url(cluster.redis_url, socket_timeout=WITHIN_S) as cache:  # the gateway logs it
                count += 1
                assert cache.incr("count") == count
            client.put("count", str(count), table="news")
        assert client.get("count", table="news") == str(count).encode()
        with urlopen(f"{cluster.http_url}/metrics", timeout=WITHIN_S) as response:
            metrics = response.read().decode()
        assert metrics.count("zkv_dropped_log_lines_total{") == 3


def test_up_serves_and_stops_while_its_output_is_unread(tmp_path: Path) -> None:
    def has_greeting() -> bool:
        with zkv.connect(f"127.0.0.1:{claimed.ports[0]}") as client:
            return client.get("greeting") is not None

    with ClaimedPorts(1, beside=(1, 10, 20, 30)) as claimed:
        options = ["--no-gateway", "--data", str(tmp_path), "--port", str(claimed.ports[0])]
        with unread([sys.executable, "-m", "zkv", "up", *options]):
            wait_until(has_greeting, "`zkv up` prints its summary")
