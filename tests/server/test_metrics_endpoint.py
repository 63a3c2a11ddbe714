"""The address of a process for Prometheus and for probes."""

import socket
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection

import pytest

from tests.server.http_get import get
from zkv.errors import StartError
from zkv.server.metrics_endpoint import metrics_endpoint
from zkv.server.probes import Probes
from zkv.testing.ports import ClaimedPorts


def no_metrics(timeout_s: float) -> None:
    return None


@pytest.fixture(scope="module")
def named_port() -> Iterator[int]:
    """A port on loopback that also answers to proxy.example."""
    with ClaimedPorts(1) as claimed:
        (port,) = claimed.ports
        with metrics_endpoint(f"127.0.0.1:{port}", lambda timeout_s: b"", Probes().ask, ["proxy.example"]):
            yield port


def test_address_in_use_ends_the_start() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as other,
        pytest.raises(StartError, match="for metrics"),
        metrics_endpoint(f"127.0.0.1:{other.getsockname()[1]}", no_metrics, Probes().ask),
    ):
        pass


def test_other_paths_name_the_right_one() -> None:
    with ClaimedPorts(1) as claimed, metrics_endpoint(f"*:{claimed.ports[0]}", no_metrics, Probes().ask):
        connection = HTTPConnection("127.0.0.1", claimed.ports[0], timeout=10)
        connection.request("GET", "/")
        response = connection.getresponse()
        assert (response.status, b"at /metrics" in response.read()) == (404, True)
        connection.close()


@pytest.mark.parametrize(
    ("host", "status"),
    [("localhost:1", 200), ("127.0.0.1", 200), ("[::1]:1", 200), ("proxy.example", 200), ("other.example:1", 403)],
)
def test_port_on_loopback_checks_the_host(host: str, status: int, named_port: int) -> None:
    with closing(HTTPConnection("127.0.0.1", named_port, timeout=10)) as connection:
        for path in ("/metrics", "/healthz"):
            connection.request("GET", path, headers={"Host": host})
            response = connection.getresponse()
            assert (response.status, b"other.example" in response.read()) == (status, status == 403)


@pytest.mark.slow
def test_port_beyond_loopback_answers_to_any_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.server.metrics_endpoint.is_loopback", lambda address: False)
    with (
        ClaimedPorts(1) as claimed,
        metrics_endpoint(f"127.0.0.1:{claimed.ports[0]}", no_metrics, Probes().ask),
        closing(HTTPConnection("127.0.0.1", claimed.ports[0], timeout=10)) as connection,
    ):
        connection.request("GET", "/healthz", headers={"Host": "zkv1:7492"})
        assert connection.getresponse().status == 200


def test_process_that_starts_is_alive_but_not_ready() -> None:
    with ClaimedPorts(1) as claimed, metrics_endpoint(f"127.0.0.1:{claimed.ports[0]}", no_metrics, Probes().ask):
        port = claimed.ports[0]
        with socket.create_connection(("127.0.0.1", port)):  # a silent client delays no probe
            assert get(port, "/healthz") == (200, "ok")
            assert get(port, "/readyz") == (503, "the process is starting")


def test_process_with_a_stuck_event_loop_fails_both_probes() -> None:
    probes = Probes()
    probes.begin()
    with (
        ClaimedPorts(1) as claimed,
        metrics_endpoint(f"127.0.0.1:{claimed.ports[0]}", no_metrics, lambda timeout_s: probes.ask(0.01)),
    ):
        for path in ("/healthz", "/readyz"):
            assert get(claimed.ports[0], path) == (503, "the event loop does not answer")
