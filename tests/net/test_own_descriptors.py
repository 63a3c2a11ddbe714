"""A forked child keeps no connection, port or temporary file of its parent."""

import multiprocessing
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import zmq

from tests.conformance.forks import run_in_child
from zkv.net import machine, sockets
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.filterwarnings("ignore:This process:DeprecationWarning")


@contextmanager
def living_child() -> Iterator[None]:
    forks = multiprocessing.get_context("fork")
    may_end = forks.Event()
    child = forks.Process(target=may_end.wait)
    child.start()
    try:
        yield
    finally:
        may_end.set()
        child.join()


def test_connection_ends_when_the_parent_closes_it(context: zmq.Context[zmq.Socket[bytes]]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        dealer = sockets.dealer(context, f"127.0.0.1:{server.getsockname()[1]}")
        with server.accept()[0] as accepted, accepted.makefile("rb") as stream, living_child():
            accepted.settimeout(30)
            assert stream.read(1) == b"\xff"  # ZeroMQ's greeting
            dealer.close(linger=0)
            stream.read()


def test_connections_of_the_program_stay_as_they_are(context: zmq.Context[zmq.Socket[bytes]]) -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as node,
        socket.create_server(("127.0.0.1", 0)) as other,
        sockets.dealer(context, f"127.0.0.1:{node.getsockname()[1]}"),
        socket.create_connection(other.getsockname()) as own,
    ):
        former = sockets.dealer(context, f"127.0.0.1:{other.getsockname()[1]}")
        former.close(linger=0)
        socket.setdefaulttimeout(30)
        try:
            assert run_in_child(lambda: own.sendall(b"1")) == 0
        finally:
            socket.setdefaulttimeout(None)
        assert os.get_blocking(own.fileno())


def test_child_has_no_port_lock_and_no_temporary_file() -> None:
    with ClaimedPorts(1) as claimed, machine.temporary_file() as temporary:

        def check() -> None:
            for file in (*claimed._locks, temporary):
                assert os.path.samestat(os.fstat(file.fileno()), os.stat(os.devnull))

        assert run_in_child(check) == 0
