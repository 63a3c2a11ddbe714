"""Connections of the fuzzers, which remember what they have sent."""

import socket
from contextlib import closing, suppress

from tests.differential.links import SocketLink

REPLY_S = 45.0  # a request without a reply after this time is a fault
WAITING_S = 0.01  # for a request that asks the gateway to wait
_BUG = b"the gateway had an unexpected error"  # the log has only one such line of a kind each minute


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

    def read(self, size: int) -> bytes:
        return without_bug(super().read(size))

    def readline(self) -> bytes:
        return without_bug(super().readline())

    def end(self, *, waits: bool = False) -> bytes:
        """Close this side, and return all further replies. `waits`: the gateway does not have to close its side."""
        replies = bytearray()
        self.socket.settimeout(WAITING_S if waits else REPLY_S)
        try:
            self.socket.shutdown(socket.SHUT_WR)
            while part := self._file.read1():
                replies += part
        except TimeoutError:
            if not waits:
                raise Fault("the connection stays open after the end of its input") from None
        except OSError:  # a reset
            pass
        return without_bug(bytes(replies))


def without_bug(reply: bytes) -> bytes:
    """Raises Fault if the reply reports a bug."""
    if (at := reply.find(_BUG)) >= 0:
        raise Fault(reply[at : at + 200])
    return reply


def send_and_close(port: int, data: bytes, sent: list[bytes], *, waits: bool = False) -> bytes:
    """Send any bytes, and return the replies. See `FuzzLink.end`."""
    with closing(FuzzLink(port, sent)) as link:
        with suppress(OSError):
            link.send(data)
        return link.end(waits=waits)
