"""Limits the number of connections to the sockets of a process, because libzmq has no such limit.

libzmq reports each connection with its descriptor, and the process shuts down those above the limits. libzmq itself
closes a connection whose handshake takes too long (ZMQ_HANDSHAKE_IVL), with or without keys.
"""

import os
import resource
import socket as system
import struct
import time
from collections.abc import Container
from contextlib import suppress
from typing import Final

import zmq

from zkv import limits
from zkv.core.access.connection_counts import ConnectionCounts
from zkv.core.log_lines import warning
from zkv.net import sockets
from zkv.net.poller import Poller, has_message

_EVENTS: Final = zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED | zmq.EVENT_CLOSED
_EVENT: Final = struct.Struct("=Hi")  # event and value; see zmq_socket_monitor(3)
_LOG_PAUSE_S: Final = 60.0
_HANDSHAKE_S: Final = 1.5  # by then, a handshake with keys has failed at a port without keys

Socket = zmq.Socket[bytes]


def connections_max() -> int:
    """Return how many connections this process accepts: half its limit of open files, at most CONNECTIONS_MAX."""
    files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return limits.CONNECTIONS_MAX if files == resource.RLIM_INFINITY else min(files // 2, limits.CONNECTIONS_MAX)


class Connections:
    """Counts the connections to the watched sockets, and closes those above the limits. The owner calls `update`."""

    def __init__(self, context: zmq.Context[Socket], poller: Poller, most: int | None = None) -> None:
        self.counts = ConnectionCounts(connections_max() if most is None else most)
        self._context = context
        self._poller = poller
        self._monitors: dict[Socket, Socket] = {}
        self._log_at_s = 0.0

    def watch(self, listening: Socket) -> None:
        """Attach a monitor to a listening socket, so that `update` counts and limits its connections."""
        address = f"inproc://connections-{len(self._monitors)}"
        listening.monitor(address, _EVENTS)
        monitor = self._context.socket(zmq.PAIR)
        monitor.setsockopt(zmq.RCVHWM, 0)  # otherwise a full queue would block the I/O thread
        monitor.setsockopt(zmq.LINGER, 0)
        monitor.connect(address)
        self._monitors[monitor] = listening
        self._poller.add(monitor)

    def update(self, ready: Container[object]) -> list[str]:
        """Count the connections that the `ready` monitors report, and shut down new ones above the limits.

        Returns log lines about refusals: at most one a minute, so that refused clients cannot fill a disk.
        """
        refused = ""
        for monitor in self._monitors:
            while monitor in ready and has_message(monitor):
                report, endpoint = monitor.recv_multipart()
                event, descriptor = _EVENT.unpack(report)
                refused = self._handle(event, descriptor, endpoint.decode()) or refused
        if not refused or time.monotonic() < self._log_at_s:
            return []
        self._log_at_s = time.monotonic() + _LOG_PAUSE_S
        what = f"refused a connection from {refused}: there are too many ({len(self.counts)} in total)"
        return [warning(": ".join([what, *self.counts.used_up().values()]))]

    def plain_hosts(self) -> list[str]:
        """Return the hosts that are connected to a port which needs no keys, and have had time for their handshake."""
        plain = [sockets.plain_endpoint(listening) for listening in self._monitors.values()]
        before_s = time.monotonic() - _HANDSHAKE_S
        return sorted({host for endpoint in plain if endpoint for host in self.counts.hosts_at(endpoint, before_s)})

    def close(self) -> None:
        """Close the monitors. The poller must be closed before, and the watched sockets after."""
        for monitor, listening in self._monitors.items():
            listening.disable_monitor()
            monitor.close(linger=0)

    def _handle(self, event: int, descriptor: int, endpoint: str) -> str:
        """Count one event of a monitor. A new connection above the limits is shut down, and its host returned.

        In all other cases this returns "".
        """
        if event == zmq.EVENT_DISCONNECTED:
            self.counts.closed(descriptor)
        elif event == zmq.EVENT_CLOSED:
            self.counts.endpoint_closed(endpoint)
        else:
            with suppress(OSError), system.socket(fileno=os.dup(descriptor)) as connection:  # it may have ended already
                host = str(connection.getpeername()[0])
                if not self.counts.opened(descriptor, host, endpoint, time.monotonic()):
                    connection.shutdown(system.SHUT_RDWR)
                    return host
        return ""
