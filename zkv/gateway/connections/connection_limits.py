"""Limits the connections of a gateway process: their number by protocol, their memory, and their times."""

import asyncio
from typing import TYPE_CHECKING, Final

from zkv.budget import Charge
from zkv.core.shares import Shares, share_left
from zkv.gateway import client_log, limits
from zkv.gateway.connections.load import GatewayLoad
from zkv.gateway.request_metrics import request_metrics
from zkv.net import machine

if TYPE_CHECKING:
    from zkv.gateway.connections.connection import Connection

_TICK_S: Final = 1.0
_ADVICE: Final = "use smaller connection pools, or more gateways"
SMALL_BYTES: Final = 16 * 1024  # a connection that holds no more is not closed to free memory
_EVICTED_SHARE: Final = 0.1  # an eviction frees this part of the budget, so that the connections are seldom sorted


def host_connections_max() -> int:
    """Return how many connections of one protocol a single host can open, which is the limit that clients are told."""
    return share_left(0, 0, limits.CONNECTIONS_MAX)


def _account_of(connection: "Connection") -> str:
    return f"the host {connection.host}"


class Connections:
    """The connections of all protocols, with the memory budget that they share.

    `held_bytes` is the sum of the `held_bytes` of all connections. The part above CONNECTIONS_SHARE_BYTES also counts
    in the memory budget of the process (see `zkv.budget`). `shares` has the limits on which the gateway reports.
    """

    def __init__(self) -> None:
        self.held_bytes = 0
        self.shares: list[Shares] = []
        self.load = GatewayLoad()
        self._sets: dict[str, ConnectionSet] = {}
        self.is_draining = False  # the gateway stops soon, but still serves
        self._is_evicting = False
        self._charge = Charge()  # counts the bytes above CONNECTIONS_SHARE_BYTES

    def of(self, protocol: str) -> "ConnectionSet":
        """Return the set of connections of one protocol, and create it at the first call."""
        if protocol not in self._sets:
            self._sets[protocol] = ConnectionSet(protocol, self)
        return self._sets[protocol]

    def used_up(self) -> dict[str, str]:
        """Return who holds each limit of the gateway that is used up."""
        return {what: holders for shares in self.shares for what, holders in shares.used_up().items()}

    def add(self, size: int) -> None:
        """Count a change in the memory of one connection. `size` is negative if memory was released."""
        self.held_bytes += size
        if self._charge.size or self.held_bytes > limits.CONNECTIONS_SHARE_BYTES:
            self._charge.set(max(self.held_bytes - limits.CONNECTIONS_SHARE_BYTES, 0))

    def make_room(self, grown: "Connection") -> None:
        """Close connections if the shared budget is exceeded now that `grown` holds more memory.

        Those without a login go first, and then the largest, until a tenth of the budget is free. Connections with at
        most SMALL_BYTES neither cause this nor are closed.
        """
        if self._is_evicting or grown.held_bytes <= SMALL_BYTES:
            return
        left = max(self._charge.size + self._charge.process.left(), 0)
        bytes_max = min(limits.CONNECTIONS_SHARE_BYTES + left, limits.GATEWAY_BYTES_MAX)
        if self.held_bytes <= bytes_max:
            return
        large = [member for each in self._sets.values() for member in each.members if member.held_bytes > SMALL_BYTES]
        self._is_evicting = True
        try:
            for connection in sorted(large, key=lambda one: (one.is_admitted, -one.held_bytes)):
                if self.held_bytes <= bytes_max * (1 - _EVICTED_SHARE):
                    break
                connection.evict(f"all connections hold more than {bytes_max} bytes")
        finally:
            self._is_evicting = False


class ConnectionSet:
    """The connections of one protocol. It limits their number, and checks their time limits each second.

    A closed connection stays in `members` until its commands have ended. `handshakes` counts the connections that are
    still in their TLS handshake, and so are not members yet.
    """

    def __init__(self, protocol: str, process: Connections) -> None:
        self.protocol = protocol
        self.process = process
        self.metrics = request_metrics(protocol)
        self.members: dict[Connection, None] = {}
        self.handshakes = 0
        self._hosts = Shares(lambda: limits.CONNECTIONS_MAX, f"{protocol} connections", _ADVICE)
        process.shares.append(self._hosts)
        self._timer: asyncio.TimerHandle | None = None

    def __len__(self) -> int:
        return len(self.members)

    @property
    def has_room_for_handshake(self) -> bool:
        """Whether the connections and the running TLS handshakes together are fewer than CONNECTIONS_MAX."""
        return len(self.members) + self.handshakes < limits.CONNECTIONS_MAX

    def add(self, connection: "Connection") -> bool:
        """Add a new connection. Returns False, and does not add it, if its host has too many."""
        if refusal := self._hosts.refusal(_account_of(connection)):
            what = f"{self.protocol}: refused a connection: {refusal}"
            client_log.warn(f"{self.protocol} connections", what)
            return False
        self.members[connection] = None
        self._hosts.add(_account_of(connection), 1)
        client_log.log.debug("%s: connection from %s:%d", self.protocol, connection.host, connection.port)
        self.metrics.connections = len(self.members)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_TICK_S, self.check_times)
        return True

    def remove(self, connection: "Connection") -> None:
        """Forget a connection after it and all its commands have ended, and update the metrics."""
        if connection in self.members:
            del self.members[connection]
            self._hosts.add(_account_of(connection), -1)
        self.metrics.connections = len(self.members)

    def check_times(self) -> None:
        """End the connections that have exceeded a time limit. It runs each second while there are any."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(_TICK_S, self.check_times) if self.members else None
        now_s = machine.monotonic_s()
        self.process.load.sample_cpu()
        for connection in [*self.members]:
            connection.check_times(now_s)

    def abort(self) -> None:
        """Close all connections at once."""
        for connection in [*self.members]:
            connection.abort()
