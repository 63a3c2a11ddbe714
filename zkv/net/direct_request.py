"""One request to one process, without a shard map."""

import time
from itertools import cycle
from typing import Final

import zmq

from zkv.core.message import Message
from zkv.core.protocol.key_migration import secured_address
from zkv.errors import BadFrame
from zkv.net import socket_io, sockets
from zkv.wire import codec

_RESEND_S: Final = 0.5
_CONNECT_S: Final = 0.3  # without a connection by then, a new socket tries again; with keys, at the other port
_POLL_MS: Final = 50


def ask_directly(address: str, request: Message, timeout_s: float) -> Message | None:
    """Send a request to the process at `address`, again every half second, and return its first reply.

    Returns None after the timeout, or if the reply cannot be decoded. With keys, it also finds a process that accepts
    them at its secured port only.
    """
    context = sockets.context()
    ports = cycle((address,) if sockets.keys_of(context) is None else (address, secured_address(address)))
    end_s = time.monotonic() + timeout_s
    try:
        while time.monotonic() < end_s:
            socket = sockets.dealer(context, next(ports))
            try:
                reply = _ask(socket, codec.encode(request), end_s)
            finally:
                sockets.close(socket, clean=False)
            if reply is not None:
                return codec.decode_to_client(reply)
        return None
    except BadFrame:
        return None
    finally:
        context.term()


def _ask(socket: zmq.Socket[bytes], request: bytes, end_s: float) -> bytes | None:
    """Send the request every half second until a reply arrives, and return the reply.

    Returns None at the monotonic time `end_s`, or if the socket has not accepted the request within _CONNECT_S.
    """
    connect_by_s, send_at_s = time.monotonic() + _CONNECT_S, 0.0
    while (now_s := time.monotonic()) < end_s and (send_at_s or now_s < connect_by_s):
        if now_s >= send_at_s and socket_io.send_nowait(socket, request):
            send_at_s = now_s + _RESEND_S
        replies = socket_io.receive_all(socket) if socket.poll(_POLL_MS) else []
        if replies:
            return replies[0]
    return None
