"""The measure of a stall: it shows a loop that is held, and not one that works after its reply."""

import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.gateway import second_client
from tests.gateway.second_client import SecondClient, loop_cpu_s

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="/proc")]

WORK_S = 0.5
SERVER = f"""
import socket, sys, time
link, _ = socket.socket(fileno=int(sys.argv[1])).accept()
link.sendall(b"ready")
request, end_s = link.recv(100), time.thread_time() + {WORK_S}
if request == b"reply first":
    link.sendall(b"done")
while time.thread_time() < end_s:
    pass
if request == b"work first":
    link.sendall(b"done")
link.recv(1)
"""


@contextmanager
def client_of_server(request: bytes) -> Iterator[SecondClient]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        file = listener.fileno()
        with subprocess.Popen([sys.executable, "-c", SERVER, str(file)], pass_fds=[file]) as server:
            client = SecondClient(server.pid, listener.getsockname()[1], request, b"done")
            with client._socket:
                assert client._socket.recv(5) == b"ready"
                yield client


@pytest.mark.parametrize("slowdown", [1, 4])
def test_work_before_the_reply_is_a_stall_in_units_of_the_machine(monkeypatch, slowdown):
    monkeypatch.setattr(second_client, "slowdown", lambda: slowdown)
    with client_of_server(b"work first") as client:
        client._ask()
    assert 0.25 < client.stall_s * slowdown / WORK_S < 1.5


def test_work_after_the_reply_is_no_stall_for_a_client_that_runs_late(monkeypatch):
    readings_s = []

    def late_reading_s(pid: int) -> float:
        while readings_s and loop_cpu_s(pid) < readings_s[0] + WORK_S / 2:
            time.sleep(0.005)
        readings_s.append(loop_cpu_s(pid))
        return readings_s[-1]

    monkeypatch.setattr(second_client, "loop_cpu_s", late_reading_s)
    with client_of_server(b"reply first") as client:
        client._ask()
    assert client.stall_s < WORK_S / 10
