"""Tells a slow connection from a dead one, and has dead ones replaced.

A probe is a Hello. A connection keeps the order of its messages, so the Welcome proves that the process has all earlier
requests, and that no earlier reply is still on its way. Until then, a connection is alive while bytes cross it.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from zkv.core.client.attempts import NEVER
from zkv.core.client.endpoints import Endpoint, Endpoints
from zkv.core.client.retry_policy import attempt_ms
from zkv.core.client.sending.outbox import Outbox
from zkv.core.link_waits import connect_ms

LOOK_AGAIN_MS: Final = 100
SILENT_MS: Final = 3_000  # a connection without a sign of life for this long is replaced
ALL_SILENT_MS: Final = 1_000  # if all connections are silent, the cause is probably a NAT that has forgotten them
MAP_CHECK_MS: Final = 1_000  # the least time between two probes of `check_map`, which all clients send in an outage


class Traffic(NamedTuple):
    """What the operating system knows about a connection. The defaults mean that it reports nothing.

    `quiet_ms` is the time since bytes arrived or a long upload advanced. `is_stuck`: TCP repeats bytes without success.
    """

    quiet_ms: int = NEVER
    is_stuck: bool = False


def _unknown_traffic(address: str) -> Traffic:
    return Traffic()


class Liveness:
    """Probes the connections whose replies are late. The owner of the sockets sets `traffic`.

    `next_ms` is when `tick` is due, which is NEVER while no probe is unanswered.
    """

    def __init__(self, endpoints: Endpoints, outbox: Outbox) -> None:
        self.traffic: Callable[[str], Traffic] = _unknown_traffic
        self.next_ms = NEVER
        self._endpoints = endpoints
        self._outbox = outbox
        self._map_check_ms = 0  # `check_map` does nothing before this time

    def is_transferring(self, address: str, sent_ms: int, now_ms: int) -> bool:
        """Whether a late request of `sent_ms`, or its reply, may still be crossing a connection that makes progress.

        If so, the caller asks again after LOOK_AGAIN_MS. This probes the connection.
        """
        endpoint = self._endpoints.by_address.get(address)
        if endpoint is None or not endpoint.connected or endpoint.confirmed_ms > sent_ms:
            return False
        self.probe(endpoint, now_ms)
        return self._has_progress(endpoint, now_ms)

    def suspect(self, address: str, now_ms: int) -> None:
        """Mark the address as silent after a missing reply, so that requests avoid it, and probe it."""
        endpoint = self._endpoints.by_address.get(address)
        if endpoint is not None:
            self._endpoints.mark_silent(endpoint, now_ms)
            self.probe(endpoint, now_ms)

    def probe(self, endpoint: Endpoint, now_ms: int) -> None:
        """Expect a sign of life from a connected process. It gets a Hello, unless a recent one is unanswered."""
        if not endpoint.connected:
            return
        if endpoint.probed_ms is None:
            endpoint.probed_ms = now_ms
        if endpoint.confirmed_ms >= endpoint.greeted_ms or now_ms - endpoint.greeted_ms >= _patience_ms(endpoint):
            self._outbox.add_message(endpoint.address, self._endpoints.greeting(endpoint, now_ms))
        self.next_ms = min(self.next_ms, now_ms + LOOK_AGAIN_MS)

    def check_map(self, now_ms: int) -> None:
        """Probe the coordinators, or a node if none of them is usable. A Welcome shows whether there is a newer map.

        This is for calls that get no reply with a map version, such as those that reach no node. They cannot rely on
        broadcasts, whose address can be outdated too. One coordinator is not enough: it may be cut off from the others.
        """
        if now_ms < self._map_check_ms:
            return
        self._map_check_ms = now_ms + MAP_CHECK_MS
        usable = [one for one in self._endpoints.by_address.values() if one.usable]
        for endpoint in [one for one in usable if one.role == "coordinator"] or usable[:1]:
            if now_ms - endpoint.greeted_ms >= MAP_CHECK_MS:
                self.probe(endpoint, now_ms)

    def tick(self, now_ms: int) -> None:
        """Mark the connections with an overdue probe as silent, probe the others then, and replace the dead ones."""
        self.next_ms = NEVER
        connected = [one for one in self._endpoints.by_address.values() if one.connected]
        overdue: dict[Endpoint, int] = {}
        for endpoint in connected:
            if endpoint.probed_ms is None:
                continue
            self.probe(endpoint, now_ms)
            if now_ms - endpoint.probed_ms >= _patience_ms(endpoint) and not self._has_progress(endpoint, now_ms):
                overdue[endpoint] = max(endpoint.probed_ms, endpoint.progress_ms)
        if not overdue:
            return
        first_ms = min(overdue.values())
        for endpoint in connected:
            if endpoint.greeted_ms < first_ms:
                self.probe(endpoint, now_ms)
        least_ms = SILENT_MS
        if len(overdue) == len(connected) > 1:
            least_ms, overdue = ALL_SILENT_MS, dict.fromkeys(overdue, first_ms)
        for endpoint, since_ms in overdue.items():
            self._endpoints.mark_silent(endpoint, now_ms)
            if now_ms - since_ms >= connect_ms(least_ms, endpoint.distance_ms):
                self._endpoints.to_reconnect.add(endpoint.address)

    def _has_progress(self, endpoint: Endpoint, now_ms: int) -> bool:
        endpoint.progress_ms = max(endpoint.progress_ms, now_ms - self.traffic(endpoint.address).quiet_ms)
        return now_ms - endpoint.progress_ms < _patience_ms(endpoint)


def _patience_ms(endpoint: Endpoint) -> int:
    return attempt_ms(endpoint.reply_ms, 0)
