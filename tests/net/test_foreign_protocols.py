"""A listening socket without keys closes a connection that does not speak ZMTP 3, and delivers none of its bytes."""

import socket
from collections.abc import Callable
from contextlib import suppress

import pytest
import zmq

from tests.net.round_trip import WITHIN_MS
from zkv.net import sockets

FRAME = b"\x09\x00\x01message"  # in ZMTP 1.0; a publisher reads it as a subscription
SIGNATURE = b"\xff" + (1).to_bytes(8) + b"\x7f"
FOREIGN = {
    # ZMTP 1.0 reads the letter P as the length of a first frame.
    "HTTP": b"POST / HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 34\r\n\r\n".ljust(1 + ord("P")) + FRAME,
    "ZMTP 1.0": b"\x01\x00" + FRAME,
    "ZMTP 2.0": SIGNATURE + b"\x01\x05" + b"\x00\x00" + b"\x00\x08\x01message",
}


@pytest.mark.parametrize("protocol", FOREIGN)
@pytest.mark.parametrize("listen", [sockets.router, sockets.publisher])
def test_other_protocol_is_disconnected(
    listen: Callable[[zmq.Context[zmq.Socket[bytes]], str], zmq.Socket[bytes]],
    protocol: str,
    context: zmq.Context[zmq.Socket[bytes]],
    port: int,
) -> None:
    with (
        listen(context, f"127.0.0.1:{port}") as listening,
        socket.create_connection(("127.0.0.1", port), timeout=WITHIN_MS / 1_000) as connection,
    ):
        connection.sendall(FOREIGN[protocol])
        with suppress(ConnectionResetError):
            while connection.recv(100):  # the greeting, and then the end
                pass
        assert not listening.poll(0)
