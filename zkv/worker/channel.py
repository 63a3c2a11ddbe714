"""The socket between the supervisor and one runner. Each frame has a list of messages, after its length.

A runner first sends an empty list, when it is ready. Then it gets Assignments, and sends a Report for each.
"""

from collections.abc import Sequence
from socket import socket
from typing import Final, NamedTuple

import msgspec

from zkv.core.apps.queues.endings import Ending

REVOKED: Final = b""  # in place of a claim: the runner must cancel the coroutine that it got with this number
_LENGTH_BYTES: Final = 8
_READ_BYTES: Final = 64 * 1024


class Assignment(NamedTuple):
    """A claimed job. `callee` names the function that runs it, and that can decode `claim`."""

    number: int
    callee: str
    claim: bytes


class Report(NamedTuple):
    """How the job of the Assignment with this number has ended."""

    number: int
    ending: Ending


def frame(messages: Sequence[Assignment | Report]) -> bytes:
    """Return the bytes to send."""
    data = msgspec.msgpack.encode(messages)
    return len(data).to_bytes(_LENGTH_BYTES) + data


class Receiver[T]:
    """Reads the messages from one end of the socket."""

    def __init__(self, end: socket, kind: type[list[T]]) -> None:
        self._end = end
        self._decoder = msgspec.msgpack.Decoder(kind)
        self._buffer = bytearray()

    def receive(self) -> list[T] | None:
        """Read once, and return the messages that are complete now. Returns None if the other end is closed."""
        try:
            data = self._end.recv(_READ_BYTES)
        except ConnectionError:
            return None
        if not data:
            return None
        buffer, messages = self._buffer, list[T]()
        buffer += data
        while len(buffer) >= (end := _LENGTH_BYTES + int.from_bytes(buffer[:_LENGTH_BYTES])):
            messages += self._decoder.decode(buffer[_LENGTH_BYTES:end])
            del buffer[:end]
        return messages
