"""The probes of a gateway, from before its cluster answers until it has drained."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection

import pytest

from tests.cluster.waits import wait_until
from tests.server.http_get import get
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.release]


@contextmanager
def gateway(cluster: Cluster) -> Iterator[tuple[subprocess.Popen[bytes], int, int]]:
    """The process, its HTTP port and its port of the probes."""
    with ClaimedPorts(2) as claimed:
        http, probes = claimed.ports
        options = ["--http", f"127.0.0.1:{http}", "--metrics", f"127.0.0.1:{probes}", "--drain", "600"]
        command = [sys.executable, "-m", "zkv", "gateway", "--address", cluster.address, *options]
        with subprocess.Popen(command) as process:
            try:
                yield process, http, probes
            finally:
                process.kill()


def test_gateway_is_ready_only_while_it_can_serve_and_drains_after_sigterm() -> None:
    with Cluster(nodes=1) as cluster:
        cluster.kill("coordinator")
        with gateway(cluster) as (process, http, probes):
            wait_until(lambda: get(probes, "/healthz") == (200, "ok"), "the gateway is alive")
            assert get(probes, "/readyz") == (503, "the process is starting: it waits for the coordinators")
            cluster.start("coordinator")
            wait_until(lambda: get(probes, "/readyz") == (200, "ok"), "the gateway is ready")
            assert "zkv_up" in get(probes, "/metrics")[1]

            cluster.kill("coordinator")
            cluster.kill("node1")
            wait_until(lambda: get(probes, "/readyz")[0] == 503, "the gateway is cut off")
            assert get(probes, "/healthz") == (200, "ok")
            cluster.start("node1")
            wait_until(lambda: get(http, "/readyz") == (200, "ok"), "the nodes suffice")

            process.send_signal(signal.SIGTERM)
            wait_until(lambda: get(probes, "/readyz") == (503, "the process is stopping"), "the gateway drains")
            assert get(http, "/readyz")[0] == 503
            with closing(HTTPConnection("127.0.0.1", http, timeout=10)) as connection:
                connection.request("PUT", "/v1/tables/default/keys/late", b"served")
                response = connection.getresponse()
                assert (response.status // 100, response.getheader("Connection")) == (2, "close")
            process.send_signal(signal.SIGTERM)
            assert process.wait(30) == 0
