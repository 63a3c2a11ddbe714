"""Tells why a process cannot listen at an address, and whether a restart can help."""

import errno
import os
import socket
from typing import Final

from zkv.errors import StartError

TEMPORARY_ERRORS: Final = frozenset(
    {errno.EADDRNOTAVAIL, errno.ENODEV, errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}
)


def listen_error(where: str, error: OSError) -> StartError:
    """Return the error of a failed bind. While a host boots, it can still lack its address or its name."""
    is_name_error = isinstance(error, socket.gaierror)
    reason = os.strerror(error.errno) if error.errno and not is_name_error else error.strerror or str(error)
    passes = is_name_error or error.errno is None or error.errno in TEMPORARY_ERRORS  # asyncio can omit the number
    advice = "check that this host has the address" if passes else "free the port or choose another"
    return StartError(f"cannot listen on {where}: {reason}", advice=advice, passes=passes)
