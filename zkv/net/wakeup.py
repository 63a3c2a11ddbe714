"""Ends the wait of an event loop, from another thread or from a signal handler."""

import os
import socket

_WAKE = b"\x01\0\0\0\0\0\0\0"  # an eventfd requires 8 bytes


class WakeupEvent:
    """A pollable event that one thread sets and another clears."""

    def __init__(self) -> None:
        if hasattr(os, "eventfd"):
            self._reader = self._writer = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        else:
            ends = socket.socketpair()
            for end in ends:
                end.setblocking(False)
            self._reader, self._writer = (end.detach() for end in ends)

    def fileno(self) -> int:
        """The descriptor that is readable while the event is set."""
        return self._reader

    def set(self) -> None:
        """Set the event: its descriptor becomes readable, which wakes a loop that polls it."""
        try:
            os.write(self._writer, _WAKE)
        except BlockingIOError:  # the event is already set
            return

    def clear(self) -> None:
        """Reset the event, so that its descriptor is not readable until the next `set`."""
        try:
            os.read(self._reader, 4096)
        except BlockingIOError:
            return

    def close(self) -> None:
        """Close the descriptors. No call of `set` may follow."""
        for end in {self._reader, self._writer}:
            os.close(end)
