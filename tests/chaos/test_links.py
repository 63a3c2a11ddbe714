"""Tests that namespaces and proxies cut exactly the given links, in one or both directions."""

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.chaos.datagrams import CUT, LINKS, NAMES
from zkv.testing.links.network import CLIENTS
from zkv.testing.links.proxy import SOCKETS
from zkv.testing.links.proxy_network import Proxies
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.timing


@pytest.mark.release
def test_namespaces_drop_datagrams_only_on_cut_links() -> None:
    command = [sys.executable, "-m", "tests.chaos.datagrams"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=250)
    assert ended.returncode == 0, ended.stderr
    if ended.stdout.startswith("not permitted"):
        pytest.skip(ended.stdout)
    assert set(ended.stdout.splitlines()) == {
        f"{target} received {source} {when}"
        for when in ("before", "cut", "after")
        for source, target in LINKS
        if when != "cut" or (source, target) not in CUT
    }


ECHO = """if True:
    import socketserver, sys
    class Echo(socketserver.BaseRequestHandler):
        def handle(self):
            while data := self.request.recv(100):
                self.request.sendall(data)
    socketserver.TCPServer.allow_reuse_address = True  # the last connections of the port may be in TIME_WAIT
    with socketserver.ThreadingTCPServer((sys.argv[1], int(sys.argv[2])), Echo) as server:
        print("ready", flush=True)
        server.serve_forever()
"""
# The proxy identifies a process by its data directory, which is an argument of its command line.
CALL = """if True:
    import socket, sys
    host, port, timeout_s, folder = sys.argv[1:]
    with socket.create_connection((host, int(port))) as connection:
        connection.settimeout(float(timeout_s))
        connection.sendall(b"hello")
        try:
            print(connection.recv(100).decode())
        except TimeoutError:
            print("nothing")
"""
SHORT_S, LONG_S = "0.5", "20"


@pytest.fixture
def proxies() -> Iterator[Proxies]:
    with closing(Proxies()) as network:
        yield network


@pytest.fixture
def address(proxies: Proxies, tmp_path: Path) -> Iterator[str]:
    """The proxy's address of "node1", which echoes. The other processes have ports, so the proxy knows them."""
    with ClaimedPorts(1) as claimed:
        port = str(claimed.ports[0])
        addresses = {name: proxies.forward(name, f"127.0.0.1:{port}", tmp_path / name) for name in NAMES}
        with subprocess.Popen([sys.executable, "-c", ECHO, "127.0.0.1", port], stdout=subprocess.PIPE) as echo:
            assert echo.stdout is not None
            assert echo.stdout.readline() == b"ready\n"
            yield addresses["node1"]
            echo.kill()


@pytest.mark.skipif(not SOCKETS.exists(), reason=f"no {SOCKETS}, which proxies need to identify processes")
def test_proxies_delay_data_only_on_cut_links(proxies: Proxies, address: str, tmp_path: Path) -> None:
    def reply_to(caller: str, timeout_s: str) -> str:
        host, _, port = address.rpartition(":")
        command = [sys.executable, "-c", CALL, host, port, timeout_s, str(tmp_path / caller)]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()

    assert reply_to("node2", LONG_S) == "hello"
    proxies.cut([("node2", "node1")])
    assert reply_to("node2", SHORT_S) == "nothing"
    assert reply_to("coordinator", LONG_S) == "hello"
    assert reply_to(CLIENTS, LONG_S) == "hello"
    proxies.heal()
    proxies.cut([("node1", "coordinator")])  # only the replies
    assert reply_to("coordinator", SHORT_S) == "nothing"
    assert reply_to("node2", LONG_S) == "hello"
    proxies.heal()
    assert reply_to("coordinator", LONG_S) == "hello"
    assert "ms" in proxies.slow("node1")
    assert reply_to("node2", LONG_S) == "hello"


@pytest.mark.skipif(not SOCKETS.exists(), reason=f"no {SOCKETS}, which proxies need to identify processes")
def test_delayed_data_arrives_after_the_link_is_restored(proxies: Proxies, address: str) -> None:
    host, _, port = address.rpartition(":")
    proxies.cut([(CLIENTS, "node1")])
    with socket.create_connection((host, int(port))) as connection:
        connection.sendall(b"held")
        connection.settimeout(0.3)
        with pytest.raises(TimeoutError):
            connection.recv(100)
        proxies.heal()
        connection.settimeout(float(LONG_S))
        assert connection.recv(100) == b"held"
