"""Measures bare pyzmq on this machine, as the upper bound for zkv (the ceiling).

put      client -> primary -> two replicas, in memory; acknowledged when the primary and one replica have the row
durable  the same, but each batch is appended to a file and flushed before the acknowledgement
get      client -> one server, a dict lookup

One operation per message, one client process, closed loop. The servers are those of `bare_server.py`.
"""

import time
from contextlib import ExitStack, suppress
from enum import StrEnum
from itertools import cycle

import msgspec
import zmq

from zkv.errors import Unavailable
from zkv.lab.bench.bare_server import NOW, Socket, bare_servers, connected, decode_reply, encode
from zkv.lab.bench.histogram import Histogram
from zkv.lab.bench.plan import key_of

_TIMEOUT_MS = 5_000
_WARMUP_S = 0.3


class Kind(StrEnum):
    """The kinds of ceiling."""

    put = "put"
    durable = "durable"
    get = "get"


class Shape(msgspec.Struct, frozen=True, kw_only=True):
    """The load: each client has `outstanding` requests in flight for `seconds`."""

    outstanding: int
    seconds: float
    keys: int
    value_bytes: int
    clients: int = 1  # connections of the client process


class Rate(msgspec.Struct, frozen=True, kw_only=True):
    """Throughput, and latency percentiles of single requests."""

    ops_per_s: int
    operations: int
    p50_ms: float
    p90_ms: float
    p99_ms: float
    p999_ms: float


def measure(kind: Kind, shape: Shape) -> Rate:
    """Start the servers, and measure them from this process. Raises Unavailable if they exit or do not reply."""
    if kind is Kind.get:
        servers = bare_servers(followers=0, is_durable=False, keys=shape.keys, value_bytes=shape.value_bytes)
    else:
        servers = bare_servers(followers=2, is_durable=kind is Kind.durable)
    value = None if kind is Kind.get else b"v" * shape.value_bytes
    latencies = Histogram()
    with servers as address, ExitStack() as stack:
        sockets = [stack.enter_context(connected(address)) for _ in range(shape.clients)]
        latencies.add(_closed_loop(sockets, shape, value))
    return Rate(
        ops_per_s=round(latencies.total / shape.seconds),
        operations=latencies.total,
        p50_ms=latencies.quantile_ms(0.5),
        p90_ms=latencies.quantile_ms(0.9),
        p99_ms=latencies.quantile_ms(0.99),
        p999_ms=latencies.quantile_ms(0.999),
    )


def _closed_loop(sockets: list[Socket], shape: Shape, value: bytes | None) -> list[float]:
    """Send a request after each reply, and return the latencies after the warm-up.

    The number of a request is the time at which it was sent, in nanoseconds.
    """
    keys, latencies = cycle([key_of(number) for number in range(shape.keys)]), list[float]()
    clock, poller = time.perf_counter_ns, zmq.Poller()
    for socket in sockets:
        poller.register(socket, zmq.POLLIN)
        for _ in range(shape.outstanding):
            socket.send(encode((clock(), next(keys), value)), NOW)
    begin = clock() + _WARMUP_S * 1e9
    end = begin + shape.seconds * 1e9
    while ready := poller.poll(_TIMEOUT_MS):
        for socket, body in [(source, reply) for source, _ in ready for reply in _replies(source)]:
            now = clock()
            if now > end:
                return latencies
            if now >= begin:
                latencies.append((now - decode_reply(body)[0]) / 1e9)
            socket.send(encode((now, next(keys), value)), NOW)
    raise Unavailable(f"the bare server has not replied for {_TIMEOUT_MS} ms")


def _replies(socket: Socket) -> list[bytes]:
    replies: list[bytes] = []
    with suppress(zmq.Again):
        while True:
            replies.append(socket.recv(NOW))
    return replies
