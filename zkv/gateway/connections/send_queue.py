"""Asks the operating system how much of a connection's output has not reached its client."""

import asyncio
import fcntl
import sys
import termios


def queued_bytes(transport: asyncio.BaseTransport) -> int | None:
    """The number of bytes written to the socket that its peer has not acknowledged, or None if that is unknown."""
    own = transport.get_extra_info("socket")
    if own is None:
        return None
    try:
        return int.from_bytes(fcntl.ioctl(own.fileno(), termios.TIOCOUTQ, bytes(4)), sys.byteorder)
    except OSError, ValueError:  # ValueError: it is closed
        return None
