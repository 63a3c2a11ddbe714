"""Pages of other sites in Chromium cannot use a gateway on a loopback address."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import redis

from tests.cluster.waits import wait_until
from tests.gateway.gateways import running_gateway
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.release]

FETCH = """
const [url, options, done] = arguments;
fetch(url, options).then(async (response) => done([response.status, await response.text()]), () => done([-1, ""]));
"""


class _Page(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b"<title>another site</title>")


@contextmanager
def site(port: int) -> Iterator[None]:
    """At the end, it also closes the connections that the browser has opened in advance."""
    accepted: list[socket.socket] = []

    class Server(ThreadingHTTPServer):
        def verify_request(self, request, client_address) -> bool:
            accepted.append(request)
            return True

    with Server(("127.0.0.1", port), _Page) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()
            for connection in accepted:
                with suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1) as running:
        yield running


def test_page_whose_name_is_rebound_to_the_gateway_is_refused(cluster: Cluster, browser) -> None:
    """The pages are loaded first. Then the gateway has their address, so that their requests have the same origin."""
    with ClaimedPorts(2) as claimed, cluster.client() as client:
        http, course = claimed.ports
        client.put("salary", "secret")
        tabs = {}
        with site(http), site(course):
            for name in ("other", "proxy"):
                for port in (http, course):
                    browser.switch_to.new_window("tab")
                    browser.get(f"http://{name}.example:{port}/")
                    tabs[name, port] = browser.current_window_handle

        def fetch(name: str, port: int, path: str, **options: str) -> list[object]:
            browser.switch_to.window(tabs[name, port])
            return browser.execute_async_script(FETCH, path, options)

        listeners = ("--http", f"127.0.0.1:{http}", "--course", f"127.0.0.1:{course}")
        with running_gateway(cluster, *listeners, "--allow-host", "proxy.example"):
            key = "/v1/tables/default/keys/salary"
            for status, text in (
                fetch("other", http, key),
                fetch("other", http, key, method="PUT", body="0"),
                fetch("other", course, "/get/salary"),
                fetch("other", course, "/put", method="POST", body='{"key": "salary", "value": 0}'),
            ):
                assert (status, "--allow-host" in str(text)) == (403, True)
            assert fetch("proxy", http, key) == [200, "secret"]
            assert fetch("proxy", course, "/get/salary")[0] == 200


def test_page_on_another_port_runs_no_command(cluster: Cluster, browser) -> None:
    """A POST with text needs no consent of the server."""
    with ClaimedPorts(3) as claimed, cluster.client() as client:
        page, http, port = claimed.ports
        listeners = ("--http", f"127.0.0.1:{http}", "--redis", f"127.0.0.1:{port}")
        with site(page), running_gateway(cluster, *listeners) as log, redis.Redis("127.0.0.1", port) as store:
            store.set("kept", "1")
            browser.get(f"http://127.0.0.1:{page}/")
            post = {"method": "POST", "mode": "no-cors"}
            browser.execute_async_script(FETCH, f"http://127.0.0.1:{port}/", post | {"body": "\r\nFLUSHALL\r\n"})
            wait_until(lambda: any("HTTP" in line for line in log), "the request has reached the Redis port")
            assert store.get("kept") == b"1"
            url = f"http://127.0.0.1:{http}/v1/tables/default/keys/visits/increment"
            assert browser.execute_async_script(FETCH, url, post) == [0, ""]  # a response that the page cannot read
            assert client.get("visits") is None
