"""Measures the least that a request costs with pyzmq, by a leader and a follower that do nothing else.

The leader returns a read at once. It sends a write to the follower, both flush it, and then the leader replies.
`zkv.lab.bench.ceiling` measures bare sockets with many requests in flight.
"""

import os
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, NoReturn

import msgspec
import zmq

from zkv.lab.bench.peers.worker import Worker, answer

READ: Final = b"r"  # the first byte of a request
WRITE: Final = b"w"
_LOG_BYTES: Final = 8 << 20
_PAGE_BYTES: Final = 4_096
_MORE: Final = int(zmq.SNDMORE)


@contextmanager
def bare_servers() -> Iterator[str]:
    """Run the leader and the follower. Yields the address of the leader."""
    with Worker(__name__, "") as follower, Worker(__name__, follower.receive(str)) as leader:
        yield leader.receive(str)


def connected(address: str) -> zmq.Socket[bytes]:
    """Open a DEALER socket, connect it to the server at `address`, and return it."""
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context.instance()
    socket = context.socket(zmq.DEALER)
    socket.setsockopt(zmq.LINGER, 0)
    socket.connect(f"tcp://{address}")
    return socket


def _serve(follower_address: str, log: int) -> NoReturn:
    follower = connected(follower_address) if follower_address else None
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context.instance()
    socket = context.socket(zmq.ROUTER)
    answer(f"127.0.0.1:{socket.bind_to_random_port('tcp://127.0.0.1')}")
    at = 0
    while True:
        peer, body = socket.recv(), socket.recv()
        if body.startswith(WRITE):
            if follower is not None:
                follower.send(body)
            at = (at + len(body)) % (_LOG_BYTES - _PAGE_BYTES)
            os.pwrite(log, body, at)
            getattr(os, "fdatasync", os.fsync)(log)
            if follower is not None:
                follower.recv()
        socket.send(peer, _MORE)
        socket.send(body)


def _exit_after_stdin() -> None:
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    threading.Thread(target=_exit_after_stdin, daemon=True).start()
    with tempfile.TemporaryFile(buffering=0) as file:
        for _ in range(_LOG_BYTES // _PAGE_BYTES):  # filled, as a node's log, so that a flush changes no metadata
            file.write(bytes(_PAGE_BYTES))
        os.fsync(file.fileno())
        _serve(msgspec.json.decode(sys.argv[1], type=str), file.fileno())
