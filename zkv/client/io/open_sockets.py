"""The open sockets of one client. They do not refer to the client, so they can be closed after it is collected."""

import os
from collections import deque
from typing import Final

import zmq

from zkv.client.io import refused_handshakes
from zkv.core.client.liveness import Traffic
from zkv.core.protocol.key_migration import secured_address
from zkv.errors import StartError
from zkv.net import sockets
from zkv.net.keys import Keys
from zkv.net.poller import Poller, Socket
from zkv.net.tcp_traffic import traffic_of

_MONITORED_EVENTS: Final = (
    zmq.EVENT_CONNECTED | zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED | refused_handshakes.EVENTS
)
_CONTEXT_FILES: Final = 16  # file descriptors of a context with one connection, and a reserve


class Link:
    """A connection to one address, or to the secured port of the same process, and the monitor of its state."""

    __slots__ = ("address", "dealer", "descriptors", "handshakes", "is_refused", "is_secured", "monitor")

    def __init__(self, context: zmq.Context[Socket], address: str, *, is_secured: bool = False) -> None:
        self.address = address
        self.is_secured = is_secured
        keys = sockets.keys_of(context)
        self.handshakes = refused_handshakes.Handshakes(has_keys=keys is not None)
        self.is_refused = False  # libzmq does not always connect again, so the link must be replaced
        # One TCP connection for each key, the oldest first. libzmq reports no end of those to a host's former address.
        self.descriptors: deque[int] = deque(maxlen=1 if keys is None else len(keys.servers))
        connected, events = address, _MONITORED_EVENTS
        if is_secured:
            connected, events = secured_address(address), events | zmq.EVENT_CLOSED
        self.dealer, self.monitor = sockets.monitored_dealer(context, connected, events)

    def close(self, *, clean: bool) -> None:
        """Close the connection's socket and its monitor. With `clean`, queued messages may still leave."""
        self.dealer.disable_monitor()
        self.monitor.close(linger=0)
        sockets.close(self.dealer, clean=clean)


class OpenSockets:
    """The links and subscribers by address, their poller, and the context if the client owns it."""

    def __init__(self, context: zmq.Context[Socket] | None, keys: Keys | None) -> None:
        """Use the caller's `context`, or create one with `keys`. Raises StartError with too few file descriptors."""
        self._owns_context = context is None
        self.context = context or _new_context(keys)
        self.poller = Poller()
        self.links: dict[str, Link] = {}
        self.subscribers: dict[str, Socket] = {}

    def traffic(self, address: str) -> Traffic:
        """Return what the operating system knows about the connection to this address."""
        link = self.links.get(address)
        return traffic_of(link.descriptors[0]) if link is not None and link.descriptors else Traffic()

    def close(self, *, clean: bool) -> None:
        """Close every socket, then the context: libzmq waits for open sockets when a context ends."""
        self.poller.close()
        for link in self.links.values():
            link.close(clean=clean)
        for subscriber in self.subscribers.values():
            subscriber.close(linger=0)
        self.links.clear()
        self.subscribers.clear()
        if self._owns_context:
            self.context.term()

    def abandon(self) -> None:
        """Close everything after the client was garbage-collected."""
        self.close(clean=False)


def _new_context(keys: Keys | None) -> zmq.Context[Socket]:
    """Create a ZeroMQ context with these keys, after a check that enough file descriptors are free.

    Raises StartError if there are too few. libzmq would abort the process in that case.
    """
    files: list[int] = []
    try:
        for _ in range(_CONTEXT_FILES):
            files.append(os.open(os.devnull, os.O_RDONLY))
    except OSError as error:
        raise StartError(f"a client needs {_CONTEXT_FILES} free file descriptors: {error.strerror}") from error
    finally:
        for number in files:
            os.close(number)
    return sockets.context(keys)
