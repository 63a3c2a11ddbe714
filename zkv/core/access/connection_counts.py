"""Counts the connections of each host, so that one host cannot use up all connections of a process."""

from collections import Counter
from typing import Final, NamedTuple

from zkv.core.access.failed_logins import network_of
from zkv.core.shares import holders_text, overflow_left

_EXTRA_PERCENT: Final = 5  # the open files of the process allow no more
_ADVICE: Final = "let the threads of each program share one client, or raise a low limit of open files"


class _Connection(NamedTuple):
    host: str
    endpoint: str
    since_s: float


class ConnectionCounts:
    """The open connections of one process, by file descriptor.

    The process accepts `most` connections, and at most half of them from one host. An IPv6 /64 network counts as one
    host. Above `most`, hosts with few connections still get some, so that nodes and administrators can connect.
    """

    def __init__(self, most: int) -> None:
        self._most = most
        self._host_most = max(most // 2, 1)
        self._open: dict[int, _Connection] = {}
        self._hosts: Counter[str] = Counter()

    def __len__(self) -> int:
        return len(self._open)

    def opened(self, descriptor: int, host: str, endpoint: str, now_s: float) -> bool:
        """Count a connection. Returns False if it exceeds a limit: it is not counted, and must be closed."""
        self.closed(descriptor)  # the report of its end may be missing
        network = network_of(host)
        own = self._hosts[network]
        if own >= self._host_most or overflow_left(own, len(self._open), self._most, _EXTRA_PERCENT) <= 0:
            return False
        self._open[descriptor] = _Connection(host, endpoint, now_s)
        self._hosts[network] += 1
        return True

    def used_up(self) -> dict[str, str]:
        """Return the entry for `used_up_limits` in the status of the process, or none while each host has room."""
        if len(self._open) < self._host_most:
            return {}
        ((network, held),) = self._hosts.most_common(1)
        if held < self._host_most and len(self._open) < self._most:
            return {}
        host = next(one.host for one in self._open.values() if network_of(one.host) == network)
        return {"connections": holders_text("connections", len(self._open), f"the host {host}", held, _ADVICE)}

    def closed(self, descriptor: int) -> None:
        """Stop counting the connection with this file descriptor. An unknown descriptor is ignored."""
        connection = self._open.pop(descriptor, None)
        if connection is not None:
            network = network_of(connection.host)
            self._hosts[network] -= 1
            if not self._hosts[network]:
                del self._hosts[network]

    def endpoint_closed(self, endpoint: str) -> None:
        """Stop counting all connections to an endpoint at which the process does not listen any more."""
        for descriptor in [number for number, one in self._open.items() if one.endpoint == endpoint]:
            self.closed(descriptor)

    def hosts_at(self, endpoint: str, before_s: float) -> set[str]:
        """The hosts of the connections to an endpoint that exist since before this time."""
        return {one.host for one in self._open.values() if one.endpoint == endpoint and one.since_s < before_s}
