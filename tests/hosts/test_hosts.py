"""Tests the network of hosts itself."""

import socket
import time
from pathlib import Path

import pytest

from tests.hosts.hosts import APP, Hosts, ip

pytestmark = pytest.mark.release


def test_packets_are_delayed_and_the_thread_returns_to_its_namespace() -> None:
    with Hosts(zones="") as hosts:
        hosts.distance(APP, 100)
        with hosts.on(1):
            listener = socket.create_server((ip(1), 7000))
        began_s = time.monotonic()
        with listener, socket.create_connection((ip(1), 7000), 20):
            assert time.monotonic() - began_s >= 0.1
        inside = Path("/proc/thread-self/ns/net").readlink()
    assert Path("/proc/thread-self/ns/net").readlink() != inside
