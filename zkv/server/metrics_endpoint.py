"""The port of `--metrics`: `/metrics` for Prometheus, and the probes `/healthz` and `/readyz` for a supervisor.

Threads answer, so the port also works while the event loop of the process does not.
"""

import socket
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from threading import BoundedSemaphore, Lock, Thread
from typing import Any, Final

import msgspec

from zkv.core import prometheus
from zkv.core.protocol.addresses import is_loopback, is_wildcard
from zkv.core.protocol.messages import StatsRequest, StatusAnswer
from zkv.net.direct_request import ask_directly
from zkv.net.listen_errors import listen_error
from zkv.server.exposure import host_fault
from zkv.server.probes import AskReadiness

_TIMEOUT_S: Final = 5.0
_PROBE_TIMEOUT_S: Final = 4.0
_CONNECTIONS_MAX: Final = 64  # each has a thread
_SCRAPES_MAX: Final = 32  # requests for the metrics that wait for the process; the other places remain for probes
_TEXT: Final = "text/plain; charset=utf-8"
_SILENT: Final = "the event loop does not answer"
_status = msgspec.msgpack.Decoder(dict[str, Any])

ReadMetrics = Callable[[float], bytes | None]  # gets a timeout. None: there are none now


def process_metrics(process: str, listen: str, timeout_s: float) -> bytes:
    """Ask the node or coordinator at `listen` for its statistics as a client would, and format them for Prometheus."""
    host, _, port = listen.rpartition(":")
    local = {"[::]": "[::1]"}.get(host, "127.0.0.1")
    answer = ask_directly(f"{local}:{port}" if is_wildcard(listen) else listen, StatsRequest(1), timeout_s)
    metrics = prometheus.Metrics()
    status = _status.decode(answer.metrics) if isinstance(answer, StatusAnswer) else None
    prometheus.add_statuses(metrics, {process: status})
    return metrics.text().encode()


@contextmanager
def metrics_endpoint(
    address: str, metrics: ReadMetrics, readiness: AskReadiness, allowed_hosts: Sequence[str] = ()
) -> Iterator[None]:
    """Serve `/metrics`, `/healthz` and `/readyz` at `address` in threads while the block runs.

    On loopback, a host name in a request must be local or in `allowed_hosts`. With an empty address, it serves nothing.
    Raises StartError if it cannot listen.
    """
    if not address:
        yield
        return
    try:
        server = _Server(address, metrics, readiness, allowed_hosts if is_loopback(address) else ("*",))
    except OSError as error:
        raise listen_error(f"{address} for metrics", error) from error
    Thread(target=server.serve_forever, name="metrics", daemon=True).start()
    try:
        yield
    finally:
        server.shutdown()
        server.server_close()


class _Places:
    """Limits the open connections. One that waits for its client has a deadline, and can be closed for a new one."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._hosts: dict[socket.socket, str] = {}
        self._deadlines_s: dict[socket.socket, float] = {}  # the connections that wait for their clients, oldest first

    def admit(self, connection: socket.socket, host: str) -> bool:
        """Give a new connection a place and a deadline. Return False if all places are taken and being served.

        At the limit, the host with the most connections loses its oldest waiting one.
        """
        with self._lock:
            if len(self._hosts) >= _CONNECTIONS_MAX:
                if not self._deadlines_s:
                    return False
                counts = Counter(self._hosts.values())
                self._disconnect(max(self._deadlines_s, key=lambda waiting: counts[self._hosts[waiting]]))
            self._hosts[connection] = host
            self._deadlines_s[connection] = time.monotonic() + _TIMEOUT_S
            return True

    def begin_work(self, connection: socket.socket) -> bool:
        """End the connection's deadline, because its request is complete. False: it was disconnected already."""
        with self._lock:
            return self._deadlines_s.pop(connection, None) is not None

    def end_work(self, connection: socket.socket) -> None:
        """Give the connection a new deadline, by which its client must have read the response."""
        with self._lock:
            self._deadlines_s[connection] = time.monotonic() + _TIMEOUT_S

    def disconnect_late(self) -> None:
        """End the connections whose deadlines have passed."""
        now_s = time.monotonic()
        with self._lock:
            for connection in [waiting for waiting, end_s in self._deadlines_s.items() if end_s <= now_s]:
                self._disconnect(connection)

    def release(self, connection: socket.socket) -> None:
        """Free the place of a connection, before it is closed."""
        with self._lock:
            self._hosts.pop(connection, None)
            self._deadlines_s.pop(connection, None)

    def _disconnect(self, connection: socket.socket) -> None:
        """Shut a connection down. Its thread then returns from its read or write, and ends."""
        del self._hosts[connection], self._deadlines_s[connection]
        with suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)


class _Server(ThreadingTCPServer):
    """A thread for each request, so that a slow client of the metrics delays no probe."""

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 4 * _CONNECTIONS_MAX

    def __init__(
        self, address: str, metrics: ReadMetrics, readiness: AskReadiness, allowed_hosts: Sequence[str]
    ) -> None:
        host, _, port = address.rpartition(":")
        self.address_family = socket.AF_INET6 if host.startswith("[") else socket.AF_INET
        self.metrics, self.readiness, self.allowed_hosts = metrics, readiness, allowed_hosts
        self.places = _Places()
        self.scrapes = BoundedSemaphore(_SCRAPES_MAX)
        super().__init__(("" if host == "*" else host.strip("[]"), int(port)), _Handler)

    def verify_request(self, request: Any, client_address: Any) -> bool:
        """Give a new connection a place, perhaps by closing a waiting one. Return False to refuse it."""
        return self.places.admit(request, client_address[0])

    def service_actions(self) -> None:
        """Disconnect clients past their deadline. The server calls it after each connection, and twice a second."""
        self.places.disconnect_late()

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Handle a connection, in its thread. Its client may leave at any time."""
        with suppress(ConnectionError):
            super().finish_request(request, client_address)

    def shutdown_request(self, request: Any) -> None:
        """Free the place of a connection, and close it."""
        self.places.release(request)
        super().shutdown_request(request)


class _Handler(BaseHTTPRequestHandler):
    """One request. Its client has the timeout to send all of it, and again to read the response."""

    server: _Server

    def do_GET(self) -> None:
        """Answer `/metrics`, `/healthz` or `/readyz`."""
        path = self.path.partition("?")[0]
        if fault := host_fault(self.headers.get("Host", "localhost"), self.server.allowed_hosts):
            self._reply(403, f"{fault}; use localhost or the IP address\n".encode(), _TEXT)
        elif path not in ("/metrics", "/healthz", "/readyz"):
            self.send_error(404, explain="The metrics are at /metrics, the probes at /healthz and /readyz")
        elif self.server.places.begin_work(self.connection):
            response = self._scrape() if path == "/metrics" else self._probe(path)
            self.server.places.end_work(self.connection)
            self._reply(*response)

    def _probe(self, path: str) -> tuple[int, bytes, str]:
        reason = self.server.readiness(_PROBE_TIMEOUT_S)
        problem = _SILENT if reason is None else reason if path == "/readyz" else ""
        return 503 if problem else 200, f"{problem or 'ok'}\n".encode(), _TEXT

    def _scrape(self) -> tuple[int, bytes, str]:
        if not self.server.scrapes.acquire(blocking=False):
            return 503, b"too many requests for the metrics at the same time\n", _TEXT
        try:
            body = self.server.metrics(_TIMEOUT_S)
        finally:
            self.server.scrapes.release()
        return (503, b"the cluster does not answer\n", _TEXT) if body is None else (200, body, prometheus.CONTENT_TYPE)

    def _reply(self, status: int, body: bytes, content_type: str) -> None:
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments: object) -> None:
        """Requests for metrics and probes are not logged."""
