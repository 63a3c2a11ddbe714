"""One request to one process, without a shard map."""

import time
from itertools import cycle
from typing import Final

import zmq

from zkv.core.link_waits import connect_ms, within_timeout
from zkv.core.message import Message
from zkv.core.protocol.key_migration import secured_address
from zkv.errors import BadFrame
from zkv.net import socket_io, sockets
from zkv.wire import codec

_RESEND_S: Final = 0.5
_NEW_SOCKET_MS: Final = 300  # without a connection by then, a further socket tries; with keys, at the other port
_STATUS_MS: Final = 2_000
_POLL_MS: Final = 50


def ask_directly(address: str, request: Message, timeout_s: float) -> Message | None:
    """Send a request to the process at `address`, again every half second, and return its first reply.

    Returns None after the timeout, or if the reply cannot be decoded. With keys, it also finds a process that accepts
    them at its secured port only.
    """
    context = sockets.context()
    try:
        reply = _ask(context, address, codec.encode(request), time.monotonic() + timeout_s)
        return None if reply is None else codec.decode_to_client(reply)
    except BadFrame:
        return None
    finally:
        context.destroy(linger=0)


def status_timeout_s(timeout_s: float) -> float:
    """Return the part of a command's timeout for the status of one of several processes, which may be down."""
    return min(timeout_s, within_timeout(connect_ms(_STATUS_MS), _STATUS_MS, int(timeout_s * 1_000)) / 1_000)


def _ask(context: zmq.Context[zmq.Socket[bytes]], address: str, request: bytes, end_s: float) -> bytes | None:
    """Send the request until a reply arrives, and return the reply, or None at the monotonic time `end_s`."""
    with _connected(context, address, end_s) as socket:
        send_at_s = 0.0
        while (now_s := time.monotonic()) < end_s:
            if now_s >= send_at_s and socket_io.send_nowait(socket, request):
                send_at_s = now_s + _RESEND_S
            replies = socket_io.receive_all(socket) if socket.poll(_POLL_MS) else []
            if replies:
                return replies[0]
    return None


def _connected(context: zmq.Context[zmq.Socket[bytes]], address: str, end_s: float) -> zmq.Socket[bytes]:
    """Return the first socket that connects, or any at `end_s`. Each keeps trying beside the later ones."""
    ports = cycle((address,) if sockets.keys_of(context) is None else (address, secured_address(address)))
    trying: list[zmq.Socket[bytes]] = []
    while True:
        trying.append(sockets.dealer(context, next(ports)))
        poller = zmq.Poller()
        for socket in trying:
            poller.register(socket, zmq.POLLOUT)
        if poller.poll(_NEW_SOCKET_MS) or time.monotonic() >= end_s:
            break
        if len(trying) * _NEW_SOCKET_MS > connect_ms(0):
            sockets.close(trying.pop(0), clean=False)
    first, *others = sorted(trying, key=sockets.is_connected, reverse=True)
    for socket in others:
        sockets.close(socket, clean=False)
    return first
