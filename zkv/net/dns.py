"""Host name resolution that does not block on the name server.

libzmq resolves names in the one I/O thread of a context, and again before each attempt to connect. A single
unresolvable peer therefore delayed all connections of a process by many seconds each time. Here, each lookup has its
own thread, which ends with the lookup.
"""

import os
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from zkv.core.protocol.addresses import is_numeric_name

PATIENCE_S: Final = 0.1  # the first call for a name waits this long: most lookups take a few milliseconds
FRESH_S: Final = 3.0  # minimum time between two lookups of a name
_FAMILIES: Final = (socket.AF_INET, socket.AF_INET6)  # IPv4 first, if a name has both


class Resolver:
    """A cache of resolved names. Thread-safe."""

    def __init__(self, look_up: Callable[[str], tuple[str, ...]]) -> None:
        """Create an empty cache. `look_up` resolves one name; it may block, and raises OSError or UnicodeError."""
        self._look_up = look_up
        self._known: dict[str, tuple[str, ...]] = {}
        self._looked_up_s: dict[str, float] = {}
        self._lookups: dict[str, threading.Thread] = {}
        self._serving: int = 0  # the open blocks of `without_waiting`

    def addresses(self, host: str) -> tuple[str, ...]:
        """The last known addresses of a host, IPv4 first, or () if none is known yet.

        Old entries are looked up again in the background. The first call for a name waits briefly, unless another
        lookup is already slow, or the process serves clients.
        """
        now_s, last_s = time.monotonic(), self._looked_up_s.get(host)
        if host not in self._lookups and (last_s is None or now_s - last_s >= FRESH_S):
            wait_s = PATIENCE_S if last_s is None and not self._lookups and not self._serving else 0.0
            self._looked_up_s[host] = now_s
            self._start_lookup(host, wait_s)
        return self._known.get(host, ())

    @contextmanager
    def without_waiting(self) -> Iterator[None]:
        """Within the block, no call waits for a lookup. The event loop of a server runs in it."""
        self._serving += 1
        try:
            yield
        finally:
            self._serving -= 1

    def reset_after_fork(self) -> None:
        """Forget the running lookups in a forked child, which does not have their threads."""
        self._looked_up_s, self._lookups = {}, {}

    def _start_lookup(self, host: str, wait_s: float) -> None:
        thread = self._lookups[host] = threading.Thread(
            target=self._run_lookup, args=(host,), name="names", daemon=True
        )
        try:
            thread.start()
        except RuntimeError:  # the system cannot start a thread now; the next call tries again
            self._lookups.pop(host, None)
            return
        thread.join(wait_s)

    def _run_lookup(self, host: str) -> None:
        try:
            self._known[host] = self._look_up(host)
        except OSError, UnicodeError:
            return  # keep the last known addresses: the failure may be temporary
        finally:
            self._lookups.pop(host, None)


def is_numeric_address(host: str) -> bool:
    """Whether `host` is a numeric address and not a name. Any text that begins with `[` counts as an IPv6 address."""
    return host.startswith("[") or (host.replace(".", "").isdigit() and not is_numeric_name(host))


def look_up(host: str) -> tuple[str, ...]:
    """Ask the system for the addresses of a host, IPv4 first. May block. Raises OSError, UnicodeError."""
    found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    addresses = [(family, _with_scope(endpoint)) for family, _, _, _, endpoint in found if family in _FAMILIES]
    # A stable sort keeps the system's order within a family.
    addresses.sort(key=lambda address: _FAMILIES.index(address[0]))
    return tuple(address if family == socket.AF_INET else f"[{address}]" for family, address in addresses)


def _with_scope(endpoint: tuple[object, ...]) -> str:
    """The address of an endpoint. A link-local IPv6 address is only valid with the number of its interface."""
    scope = endpoint[3] if len(endpoint) > 3 else 0
    return f"{endpoint[0]}%{scope}" if scope else str(endpoint[0])


RESOLVER: Final = Resolver(look_up)

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=RESOLVER.reset_after_fork)
