"""Connects to addresses that the process received from other processes.

A wrong address in the shard map, or a lack of file descriptors, must not end the process. An address that cannot be
connected to is therefore handled like that of a process that is down.
"""

from collections.abc import Callable

import zmq

from zkv.core.log_lines import warning
from zkv.errors import StartError
from zkv.net.clock import now_ms

Source = zmq.Socket[bytes]
SocketFactory = Callable[[zmq.Context[Source], str], Source]  # of `zkv.net.sockets`

RETRY_MS = 1_000


class Connector:
    """Creates sockets to other processes, with a pause after each failure to connect.

    It logs a failure once for each address and reason, until the connection succeeds.
    """

    def __init__(self, context: zmq.Context[Source]) -> None:
        self._context = context
        self._failed: dict[str, tuple[int, str]] = {}  # address -> time of the next attempt, reason of the failure
        self._events: list[str] = []

    def connect(self, factory: SocketFactory, address: str) -> Source | None:
        """Return a new socket that `factory` connects to the address, or None if that fails.

        For RETRY_MS after a failure, it returns None for that address without another attempt.
        """
        retry_at_ms, last_reason = self._failed.get(address, (0, ""))
        if last_reason and now_ms() < retry_at_ms:
            return None
        try:
            socket = factory(self._context, address)
        except StartError as error:
            if error.what != last_reason:
                self._events.append(warning(f"cannot connect to {address}, retrying: {error.what}"))
            self._failed[address] = (now_ms() + RETRY_MS, error.what)
            return None
        self._failed.pop(address, None)
        return socket

    def drain_events(self) -> list[str]:
        """Return the log lines since the last call."""
        events, self._events = self._events, []
        return events
