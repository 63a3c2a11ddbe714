"""Sends one message between two sockets, and its reply back."""

import zmq

from zkv.net import socket_io, sockets

WITHIN_MS = 10_000


def reaches(context: zmq.Context[zmq.Socket[bytes]], listening: str, target: str) -> bool:
    """Whether a message reaches the router and its reply returns."""
    with sockets.router(context, listening) as router, sockets.dealer(context, target) as dealer:
        assert dealer.poll(WITHIN_MS, zmq.POLLOUT), f"{target} does not connect to {listening}"
        assert socket_io.send_nowait(dealer, b"message")
        assert router.poll(WITHIN_MS)
        ((peer, body),) = socket_io.receive_all_from_router(router)
        assert socket_io.send_to_peer(router, peer, body)
        assert dealer.poll(WITHIN_MS)
        return socket_io.receive_all(dealer) == [b"message"]
