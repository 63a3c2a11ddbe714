"""A server that does the least that a store can do with pyzmq, as a bound for the speed of a node.

It answers a read from a dict. It sends the waiting writes to its followers as one batch, logs them meanwhile, and
replies when one follower has replied. A follower is the same server, for which a batch is one write. There are no
elections, checksums, deduplication, routing or membership.
"""

import os
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from typing import Final

import msgspec
import zmq

from zkv.lab.bench.plan import key_of
from zkv.lab.bench.worker import Worker, answer, argument

NOW: Final = int(zmq.NOBLOCK)
_MORE: Final = int(zmq.SNDMORE)
_BATCH_MAX: Final = 512
_HIGH_WATER: Final = 100_000
_LOG_BYTES: Final = 8 << 20
_PAGE_BYTES: Final = 4_096

Socket = zmq.Socket[bytes]

# A request has a number, a key, and a value or None for a read. A reply has that number, and the value of a read.
encode = msgspec.msgpack.Encoder().encode
decode_reply = msgspec.msgpack.Decoder(tuple[int, bytes | None]).decode
_decode_request = msgspec.msgpack.Decoder(tuple[int, bytes, bytes | None]).decode


class _Setup(msgspec.Struct, frozen=True):
    is_durable: bool
    followers: list[str] = []
    keys: int = 0
    value_bytes: int = 0


@contextmanager
def bare_servers(*, followers: int, is_durable: bool, keys: int = 0, value_bytes: int = 0) -> Iterator[str]:
    """Run a leader that has `keys` rows, and its followers. Yields the address of the leader."""
    with ExitStack() as stack:
        others = [stack.enter_context(Worker(__name__, _Setup(is_durable))) for _ in range(followers)]
        setup = _Setup(is_durable, [follower.receive(str) for follower in others], keys, value_bytes)
        yield stack.enter_context(Worker(__name__, setup)).receive(str)


def connected(*addresses: str) -> Socket:
    """Return a DEALER socket that sends to these servers in turn."""
    socket = _socket(zmq.DEALER)
    for address in addresses:
        socket.connect(f"tcp://{address}")
    return socket


def _socket(kind: int) -> Socket:
    context: zmq.Context[Socket] = zmq.Context.instance()
    socket = context.socket(kind)
    socket.set_hwm(_HIGH_WATER)
    socket.setsockopt(zmq.LINGER, 0)
    return socket


def _next_writes(socket: Socket, rows: dict[bytes, bytes]) -> list[tuple[bytes, int, bytes]]:
    """Answer reads until a write arrives. Return the sender, number and message of each write that is waiting then."""
    writes: list[tuple[bytes, int, bytes]] = []
    with suppress(zmq.Again):
        while len(writes) < _BATCH_MAX:
            peer, body = socket.recv(NOW if writes else 0), socket.recv()
            number, key, value = _decode_request(body)
            if value is None:
                socket.send(peer, _MORE)
                socket.send(encode((number, rows.get(key))))
            else:
                rows[key] = value
                writes.append((peer, number, body))
    return writes


def _serve(setup: _Setup, log: int) -> None:
    rows = {key_of(number): b"v" * setup.value_bytes for number in range(setup.keys)}
    socket, followers, at = _socket(zmq.ROUTER), connected(*setup.followers), 0
    socket.setsockopt(zmq.ZAP_DOMAIN, b"bench")  # so that libzmq accepts only ZMTP 3
    answer(f"127.0.0.1:{socket.bind_to_random_port('tcp://127.0.0.1')}")
    for batch in count():
        writes = _next_writes(socket, rows)
        data = encode((batch, b"", b"".join([body for _, _, body in writes])))
        for _ in setup.followers:
            followers.send(data)
        if setup.is_durable:
            at = (at + os.pwrite(log, data, at)) % _LOG_BYTES
            getattr(os, "fdatasync", os.fsync)(log)
        while setup.followers and decode_reply(followers.recv())[0] != batch:
            pass  # the slower follower has confirmed an earlier batch
        for peer, number, _ in writes:
            socket.send(peer, _MORE)
            socket.send(encode((number, None)))


def _exit_after_stdin() -> None:
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    threading.Thread(target=_exit_after_stdin, daemon=True).start()
    with tempfile.TemporaryFile(buffering=0) as file:
        for _ in range(_LOG_BYTES // _PAGE_BYTES):  # filled, as a node's log, so that a flush changes no metadata
            file.write(bytes(_PAGE_BYTES))
        os.fsync(file.fileno())
        _serve(argument(_Setup), file.fileno())
