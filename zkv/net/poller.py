"""Waits for messages on many sockets with one system call instead of eight.

`zmq.Poller` makes a system call for each socket before it blocks, and again afterwards. The file descriptor of a socket
(ZMQ_FD) can be polled like a file, but it is edge-triggered. It signals once, and any later operation on the socket,
including a send, may clear the signal while messages are waiting. So the poller checks ZMQ_EVENTS of a socket before
the next wait, but only if the socket was ready or was sent on.
"""

import select
import selectors
import time
from collections.abc import Callable
from typing import Final, Protocol, cast

import zmq

from zkv.net import sockets

Socket = zmq.Socket[bytes]

_EVENTS: Final = int(zmq.EVENTS)
_IN: Final = int(zmq.POLLIN)
_READABLE: Final = selectors.EVENT_READ  # the same value as EPOLLIN
_UPDATE_S: Final = 0.02
_get_option: Final = cast(Callable[[Socket, int], int], zmq.Socket.get)


class File(Protocol):
    """An object with a file descriptor that stays readable until its input is read."""

    def fileno(self) -> int:
        """The file descriptor."""
        ...


Source = Socket | File


class Files:
    """The part of the `select.epoll` interface that is used here, for systems without epoll."""

    def __init__(self) -> None:
        self._selector = selectors.DefaultSelector()

    def fileno(self) -> int:
        """The descriptor of the selector. Readable while any registered file is."""
        return self._selector.fileno()

    def register(self, number: int, events: int) -> None:
        """Add a descriptor."""
        self._selector.register(number, events)

    def unregister(self, number: int) -> None:
        """Remove a descriptor."""
        self._selector.unregister(number)

    def poll(self, most_s: float) -> list[tuple[int, int]]:
        """Wait up to `most_s` for a readable file. Returns (descriptor, events) of each, or [] after the time."""
        return [(key.fd, events) for key, events in self._selector.select(most_s)]

    def close(self) -> None:
        """Close the selector."""
        self._selector.close()


class Poller:
    """Waits for messages on sockets and for readable files. Used by one thread at a time.

    `fileno` is readable while `ready` would return at once. An event loop may wait for it after `recheck` returned
    nothing.
    """

    def __init__(self) -> None:
        # `selectors` offers the same in Python, but takes 4 us longer in a process that has just woken.
        self._files: select.epoll | Files = select.epoll() if hasattr(select, "epoll") else Files()
        self._descriptors: dict[Source, int] = {}
        self._sources: dict[int, Source] = {}
        self._unreliable: set[Socket] = set()  # may have messages although their descriptors do not signal
        self._by_name: set[Socket] = set()  # sockets that are connected by host name
        self._update_at_s = 0.0
        self.was_empty = False  # no message waited before the last `ready`

    def fileno(self) -> int:
        """The descriptor that an event loop may wait for."""
        return self._files.fileno()

    def add(self, source: Source) -> None:
        """Watch a socket or file for input from now on. A socket must be removed before it is closed."""
        descriptor = cast(int, source.getsockopt(zmq.FD) if isinstance(source, zmq.Socket) else source.fileno())
        self._files.register(descriptor, _READABLE)
        self._descriptors[source] = descriptor
        self._sources[descriptor] = source
        if isinstance(source, zmq.Socket):
            self._unreliable.add(source)
            if sockets.is_connected_by_name(source):
                self._by_name.add(source)

    def remove(self, source: Source) -> None:
        """Stop watching a socket or file. It stays open."""
        descriptor = self._descriptors.pop(source)
        del self._sources[descriptor]
        self._files.unregister(descriptor)
        if isinstance(source, zmq.Socket):
            self._unreliable.discard(source)
            self._by_name.discard(source)

    def sent(self, socket: Socket) -> None:
        """Note a send on this socket, after which its descriptor may miss a message. It is cheap to call often."""
        self._unreliable.add(socket)

    def emptied(self, socket: Socket) -> None:
        """Note that ZeroMQ has found the socket empty, so that its descriptor signals the next message."""
        self._unreliable.discard(socket)

    def recheck(self) -> set[Socket]:
        """Check the sockets whose descriptor may have missed a signal, and return those that have a message.

        If the result is empty, the descriptors are reliable again.
        """
        if self._unreliable:
            self._unreliable = set(filter(has_message, self._unreliable))
        return self._unreliable

    def ready(self, most_ms: int) -> set[Source]:
        """Block until a source is ready, for at most `most_ms`. Returns the ready sources.

        In rare cases a returned source has no input.
        """
        if self._by_name:
            self._update_addresses()
        waiting = self.recheck()
        self.was_empty = not waiting
        found: set[Source] = {*waiting}
        for descriptor, _ in self._files.poll(0 if waiting else most_ms / 1_000):
            source = self._sources[descriptor]
            found.add(source)
            if isinstance(source, zmq.Socket):
                waiting.add(source)
        return found

    def close(self) -> None:
        """Close the poller. The sources stay open."""
        self._files.close()

    def _update_addresses(self) -> None:
        now_s = time.monotonic()
        if now_s >= self._update_at_s:
            self._update_at_s = now_s + _UPDATE_S
            self._unreliable |= self._by_name
            for socket in self._by_name:
                sockets.update_address(socket)


def has_message(socket: Socket) -> bool:
    """Whether a message can be received now."""
    events: int = _get_option(socket, _EVENTS)
    return events & _IN != 0
