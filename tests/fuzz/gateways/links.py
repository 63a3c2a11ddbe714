"""Connections of the fuzzers, which remember what they have sent."""

import socket
from contextlib import suppress

from tests.differential.links import SocketLink

REPLY_S = 45.0  # a request without a reply after this time is a fault
WAITING_S = 0.03  # for a request that asks the gateway to wait


class Fault(Exception):
    """The gateway has answered wrongly, or not at all."""


class FuzzLink(SocketLink):
    """`sent` gets all that is sent."""

    def __init__(self, port: int, sent: list[bytes]) -> None:
        super().__init__(port)
        self.socket = self._socket
        self.socket.settimeout(REPLY_S)
        self._sent = sent

    def send(self, data: bytes) -> None:
        self._sent.append(data)
        super().send(data)


def send_and_close(port: int, data: bytes, sent: list[bytes]) -> None:
    """Send any bytes, and read the replies for a moment."""
    link = FuzzLink(port, sent)
    with suppress(OSError):
        link.send(data)
        link.socket.shutdown(socket.SHUT_WR)
        link.socket.settimeout(WAITING_S)
        link.socket.recv(65_536)
    link.close()
