"""Slow clients of the metrics port are disconnected, and make no probe fail."""

import select
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from threading import Event, Semaphore

import pytest

from tests.server.http_get import get
from zkv.server import metrics_endpoint as endpoint
from zkv.server.probes import Probes
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.slow

WITHIN_S = 30.0
BEGUN = b"GET /metrics HTTP/1.1\r\nX-Slow: "
WHOLE = b"GET /metrics HTTP/1.1\r\n\r\n"


@pytest.fixture(autouse=True)
def _few_places(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(endpoint, "_CONNECTIONS_MAX", 4)
    monkeypatch.setattr(endpoint, "_SCRAPES_MAX", 2)
    monkeypatch.setattr(endpoint, "_TIMEOUT_S", WITHIN_S)


@contextmanager
def serving(metrics: endpoint.ReadMetrics = lambda timeout_s: b"") -> Iterator[int]:
    with ClaimedPorts(1) as claimed, endpoint.metrics_endpoint(f"127.0.0.1:{claimed.ports[0]}", metrics, Probes().ask):
        yield claimed.ports[0]


def sending(port: int, request: bytes) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port), WITHIN_S)
    connection.sendall(request)
    return connection


def test_request_that_trickles_in_has_a_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(endpoint, "_TIMEOUT_S", 0.2)
    with serving() as port, sending(port, BEGUN) as slow, suppress(ConnectionError):
        end_s = time.monotonic() + WITHIN_S
        while not select.select([slow], [], [], 0.01)[0]:
            assert time.monotonic() < end_s, "the connection stays open"
            slow.sendall(b"x")
        assert slow.recv(1) == b""


def test_unfinished_requests_give_way_to_a_probe() -> None:
    with serving() as port, ExitStack() as stack:
        for _ in range(10):
            stack.enter_context(sending(port, BEGUN))
        assert get(port, "/healthz") == (200, "ok")


def test_unread_responses_give_way_to_a_probe() -> None:
    body = bytes(32 << 20)
    with serving(lambda timeout_s: body) as port, ExitStack() as stack:
        for _ in range(5):
            assert stack.enter_context(sending(port, WHOLE)).recv(1) == b"H"
        assert get(port, "/healthz") == (200, "ok")


def test_slow_metrics_leave_places_for_probes() -> None:
    asked, answers = Semaphore(0), Event()

    def metrics(timeout_s: float) -> None:
        asked.release()
        answers.wait(timeout_s)

    with serving(metrics) as port, sending(port, WHOLE), sending(port, WHOLE):
        assert [asked.acquire(timeout=WITHIN_S) for _ in range(2)] == [True, True]
        assert get(port, "/metrics") == (503, "too many requests for the metrics at the same time")
        assert get(port, "/healthz") == (200, "ok")
        answers.set()


def test_host_with_the_most_connections_loses_its_oldest() -> None:
    places = endpoint._Places()
    with ExitStack() as stack:
        pairs = [[stack.enter_context(end) for end in socket.socketpair()] for _ in range(6)]
        for (accepted, _), host in zip(pairs, ["supervisor", *["other"] * 5], strict=True):
            assert places.admit(accepted, host)
        assert [places.begin_work(accepted) for accepted, _ in pairs] == [True, False, False, True, True, True]
