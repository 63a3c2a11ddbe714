"""Receives all waiting messages of a socket, and sends without blocking.

Usually only one message is waiting. Checking for another one costs half of a failed receive, which raises an exception:
2.7 us against 5.2, or 13 against 25 in a process that has just woken. So the check follows the first message. If there
are more, the socket is read until it is empty.
"""

from collections.abc import Callable
from typing import Final, cast

import zmq
import zmq.backend

from zkv.limits import DRAIN_BYTES_MAX, RECEIVE_BYTES
from zkv.net.poller import Poller, has_message
from zkv.net.sockets import DRAIN_MAX, MORE_NOW, NOW

Socket = zmq.Socket[bytes]
# `Socket.send` is Python code around this function, for options of other socket types. A Frame is never copied.
_send: Final = cast(Callable[[Socket, bytes | zmq.Frame, int], object], zmq.backend.Socket.send)


def receive_all_from_router(
    socket: Socket,
    check: Callable[[bytes, zmq.Frame], bytes | None] | None = None,
    poller: Poller | None = None,
) -> list[tuple[bytes, bytes]]:
    """Return (routing id, body) of each waiting message, at most DRAIN_MAX messages and about DRAIN_BYTES_MAX bytes.

    Messages with more frames than a routing id and a body are dropped. `check` returns the body of a peer's frame, or
    None to drop it. If the socket was emptied, `poller` is told so.
    """
    taken: list[tuple[bytes, bytes]] = []
    size, is_empty = 0, False
    recv = socket.recv
    try:
        for number in range(DRAIN_MAX):
            if number == 1 and not has_message(socket):
                is_empty = True
                break
            peer = recv(NOW)
            frame = recv(NOW, copy=False)
            if frame.more:
                _skip_rest(socket)
                continue
            body = frame.bytes if check is None else check(peer, frame)
            if body is None:
                continue
            taken.append((peer, body))
            size += len(body)
            if size > DRAIN_BYTES_MAX:
                break
    except zmq.Again:
        is_empty = True
    if is_empty and poller is not None:
        poller.emptied(socket)
    return taken


def receive_one_from_router(
    socket: Socket, check: Callable[[bytes, zmq.Frame], bytes | None] | None
) -> list[tuple[bytes, bytes]]:
    """Receive one message, and return [(routing id, body)], or [] if none waits or it is dropped.

    For dropped messages and `check`, see `receive_all_from_router`.
    """
    try:
        peer = socket.recv(NOW)
    except zmq.Again:
        return []
    frame = socket.recv(NOW, copy=False)
    if frame.more:
        _skip_rest(socket)
        return []
    body = frame.bytes if check is None else check(peer, frame)
    return [] if body is None else [(peer, body)]


def receive_all(socket: Socket) -> list[bytes]:
    """Return the bodies of the waiting messages, at most DRAIN_MAX and about RECEIVE_BYTES.

    A message with several frames is dropped.
    """
    taken: list[bytes] = []
    size = 0
    recv = socket.recv
    try:
        for number in range(DRAIN_MAX):
            if number == 1 and not has_message(socket):
                break
            frame = recv(NOW, copy=False)
            if frame.more:
                _skip_rest(socket)
                continue
            body = frame.bytes
            taken.append(body)
            size += len(body)
            if size > RECEIVE_BYTES:
                break
    except zmq.Again:
        pass
    return taken


def send_to_peer(socket: Socket, peer: bytes, body: bytes | zmq.Frame) -> bool:
    """Send to one peer of a ROUTER. Returns False if the peer has disconnected or its queue is full."""
    try:
        _send(socket, peer, MORE_NOW)
    except zmq.Again:
        return False
    except zmq.ZMQError as error:
        if error.errno != zmq.EHOSTUNREACH:
            raise
        return False
    _send(socket, body, NOW)
    return True


def send_nowait(socket: Socket, body: bytes | zmq.Frame) -> bool:
    """Send on a DEALER. Returns False if it is not connected or its queue is full."""
    try:
        _send(socket, body, NOW)
    except zmq.Again:
        return False
    return True


def _skip_rest(socket: Socket) -> None:
    while socket.recv(NOW, copy=False).more:
        continue
