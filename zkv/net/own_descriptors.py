"""Keeps descriptors that stand for this process from its forked children.

Other processes take the end of a pipe, or the release of a file lock, for the end of its owner. A forked child would
keep the descriptor open, and could also write to it in the owner's name.
"""

import _socket
import os
import weakref
from contextlib import suppress
from typing import Any, Final, Protocol


class _File(Protocol):
    def fileno(self) -> int: ...


_FILES: Final["weakref.WeakSet[_File]"] = weakref.WeakSet()
_PEERS: Final["weakref.WeakKeyDictionary[Any, str]"] = weakref.WeakKeyDictionary()


def kept_from_forks[F: _File](file: F) -> F:
    """Return the file or socket. In each child that is forked later, its descriptor is one of /dev/null."""
    os.set_inheritable(file.fileno(), False)
    _FILES.add(file)
    return file


def keep_connection_from_forks(owner: object, address: str) -> None:
    """Treat the TCP connections to a numeric HOST:PORT of a cluster as `kept_from_forks` does, while `owner` is open.

    ZeroMQ opens and replaces them in its own thread, so the child finds them by their peer.
    """
    _PEERS[owner] = address


def _after_fork() -> None:
    """Replace the descriptors. If they were closed, their objects would later close other files with these numbers."""
    descriptors = []
    for file in _FILES:
        with suppress(ValueError, OSError):  # it is closed
            descriptors.append(file.fileno())
    # The public `closed` of a ZeroMQ socket calls libzmq, which a forked child must not do.
    if addresses := {address for owner, address in _PEERS.items() if not getattr(owner, "_closed", True)}:
        with suppress(OSError):  # the system does not list descriptors
            descriptors += _connected_to(addresses)
    for descriptor in descriptors:
        with suppress(OSError), open(os.devnull, "r+b", buffering=0) as nothing:
            os.dup2(nothing.fileno(), descriptor, inheritable=False)
    _FILES.clear()
    _PEERS.clear()


def _connected_to(addresses: set[str]) -> list[int]:
    timeout_s = _socket.getdefaulttimeout()
    _socket.setdefaulttimeout(None)  # otherwise each socket would become non-blocking, also in the parent
    try:
        return [descriptor for descriptor in map(int, os.listdir("/dev/fd")) if _peer_of(descriptor) in addresses]
    finally:
        _socket.setdefaulttimeout(timeout_s)


def _peer_of(descriptor: int) -> str | None:
    with suppress(OSError):  # it is no connected socket
        borrowed = _socket.socket(fileno=descriptor)  # gevent's replacement of `socket.socket` would change its mode
        try:
            if borrowed.type == _socket.SOCK_STREAM and borrowed.family in (_socket.AF_INET, _socket.AF_INET6):
                host, port, *_ = borrowed.getpeername()
                return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        finally:
            borrowed.detach()
    return None


os.register_at_fork(after_in_child=_after_fork)
