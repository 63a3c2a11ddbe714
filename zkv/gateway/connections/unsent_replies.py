"""Replies that wait until their client has read the earlier ones."""

from collections import deque
from typing import Final

PART_BYTES: Final = 128 * 1024  # this much is passed to a transport at once


class Unsent:
    """A queue of reply bytes. `size` is its memory, in which a long reply counts until its last part is taken."""

    def __init__(self) -> None:
        self.size = 0
        self._queue: deque[bytes | bytearray] = deque()
        self._taken = 0  # the bytes of the first reply that are already taken

    def add(self, data: bytes) -> None:
        """Append bytes. Short ones are joined, so that they need few objects and few writes."""
        queue = self._queue
        self.size += len(data)
        if len(data) >= PART_BYTES:
            queue.append(data)
        elif queue and isinstance(queue[-1], bytearray) and len(queue[-1]) < PART_BYTES:
            queue[-1] += data
        elif data:
            queue.append(bytearray(data))

    def take(self) -> bytes:
        """Remove and return the next part, of at most PART_BYTES. The queue must not be empty.

        The part is a copy, so that a transport does not keep the whole reply in memory.
        """
        first, start = self._queue[0], self._taken
        self._taken += PART_BYTES
        if self._taken >= len(first):
            self._queue.popleft()
            self.size, self._taken = self.size - len(first), 0
        return bytes(first[start : start + PART_BYTES])
