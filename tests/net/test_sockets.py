"""Tests of the addresses that sockets accept, and of the errors for unusable ones."""

import errno
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import cast

import pytest
import zmq

from tests.net.round_trip import WITHIN_MS, reaches
from zkv.errors import StartError
from zkv.net import sockets
from zkv.server.process_tuning import raise_open_files_limit

Listen = Callable[[zmq.Context[zmq.Socket[bytes]], str], zmq.Socket[bytes]]


def has_ipv6() -> bool:
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:
        return False
    return True


@pytest.mark.parametrize(
    ("listening", "target"), [("[::1]", "[::1]"), ("[::]", "[::1]"), ("[::]", "127.0.0.1"), ("[::]", "localhost")]
)
@pytest.mark.skipif(not has_ipv6(), reason="this machine has no IPv6")
def test_ipv6_address_uses_ipv6(
    listening: str, target: str, context: zmq.Context[zmq.Socket[bytes]], port: int
) -> None:
    assert reaches(context, f"{listening}:{port}", f"{target}:{port}")


@pytest.mark.parametrize(("listening", "target"), [("127.0.0.1", "localhost"), ("*", "127.0.0.1")])
def test_other_address_uses_ipv4(
    listening: str, target: str, context: zmq.Context[zmq.Socket[bytes]], port: int
) -> None:
    assert reaches(context, f"{listening}:{port}", f"{target}:{port}")


@pytest.mark.parametrize(("host", "number"), [("192.0.2.77", errno.EADDRNOTAVAIL), ("no-such-interface", errno.ENODEV)])
def test_missing_local_address_is_a_temporary_error(
    host: str, number: int, context: zmq.Context[zmq.Socket[bytes]], port: int
) -> None:
    with pytest.raises(StartError, match=f"cannot listen at {host}:{port}: {zmq.strerror(number)};") as caught:
        sockets.router(context, f"{host}:{port}")
    assert caught.value.is_temporary


def test_port_in_use_is_a_permanent_error(context: zmq.Context[zmq.Socket[bytes]], port: int) -> None:
    address = f"127.0.0.1:{port}"
    with sockets.router(context, address), pytest.raises(StartError, match="Address already in use;") as caught:
        sockets.publisher(context, address)
    assert not caught.value.is_temporary


@pytest.mark.parametrize("listen", [sockets.router, sockets.publisher])
def test_listening_sockets_use_tcp_keepalive(
    listen: Listen, context: zmq.Context[zmq.Socket[bytes]], port: int
) -> None:
    with listen(context, f"127.0.0.1:{port}") as listening:
        assert listening.getsockopt(zmq.TCP_KEEPALIVE) == 1
        assert 0 < cast(int, listening.getsockopt(zmq.TCP_KEEPALIVE_IDLE)) <= 60
        # Without a limit for unacknowledged data, a broadcast keeps the connection for 15 minutes.
        assert 0 < cast(int, listening.getsockopt(zmq.TCP_MAXRT)) <= 120_000


def test_failed_connection_leaves_no_socket_open(context: zmq.Context[zmq.Socket[bytes]]) -> None:
    with pytest.raises(StartError, match="cannot connect to 'a b:1': it has no host"):
        sockets.monitored_dealer(context, "a b:1", zmq.EVENT_DISCONNECTED)
    context.term()  # blocks if a socket is still open


def test_subscriber_detects_a_vanished_publisher(context: zmq.Context[zmq.Socket[bytes]], port: int) -> None:
    """A subscriber sends nothing, so only keepalive probes can find out."""
    with sockets.subscriber(context, f"127.0.0.1:{port}") as subscriber:
        assert subscriber.getsockopt(zmq.TCP_KEEPALIVE) == 1
        assert 0 < cast(int, subscriber.getsockopt(zmq.TCP_KEEPALIVE_IDLE)) <= 10


IN_NAMESPACE = """
set -e
ip link set lo up
ip addr add fd00::6/128 dev lo nodad
mount --bind "$1" /etc/hosts
exec "$2" -c '
from zkv.net import sockets
from tests.net.round_trip import reaches
context = sockets.context()
print(reaches(context, "six:7410", "six:7410"))
'
"""
NAMESPACE = ["unshare", "--net", "--mount"]


def can_create_namespaces() -> bool:
    tools = shutil.which("unshare") and shutil.which("ip")
    return bool(tools) and subprocess.run([*NAMESPACE, "true"], capture_output=True, check=False).returncode == 0


@pytest.mark.skipif(not can_create_namespaces(), reason="needs root, `unshare` and `ip`")
def test_host_name_with_only_an_ipv6_address_is_bound(tmp_path: Path) -> None:
    hosts = tmp_path / "hosts"
    hosts.write_text("127.0.0.1 localhost\nfd00::6 six\n")
    command = [*NAMESPACE, "bash", "-c", IN_NAMESPACE, "bash", str(hosts), sys.executable]
    process = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (process.stdout, process.stderr) == ("True\n", "")


@pytest.mark.slow
def test_context_has_sockets_for_more_than_341_monitored_connections() -> None:
    raise_open_files_limit()
    with sockets.context() as context, context.socket(zmq.ROUTER) as router:
        address = f"127.0.0.1:{router.bind_to_random_port('tcp://127.0.0.1')}"
        links = [sockets.monitored_dealer(context, address, zmq.EVENT_HANDSHAKE_SUCCEEDED) for _ in range(400)]
        connected = [bool(monitor.poll(WITHIN_MS)) for _, monitor in links]
        for dealer, monitor in links:
            dealer.disable_monitor()
            monitor.close(linger=0)
            dealer.close(linger=0)
    assert all(connected)
