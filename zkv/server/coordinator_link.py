"""A node's link to the coordinators: a DEALER socket to each, and a SUB socket for each broadcast.

The reads and writes of clients never wait for a coordinator.
"""

from collections.abc import Container, Sequence

import zmq

from zkv.core.log_lines import warning
from zkv.core.protocol.coordinator_selector import CoordinatorSelector, Reconnections
from zkv.net import socket_io, sockets
from zkv.net.poller import Poller
from zkv.server.connector import Connector, SocketFactory, Source

_REPLIES_WITHOUT_BROADCAST_MAX = 40  # replies of 10 s, in which a coordinator publishes ten map versions


class CoordinatorLink:
    """Sends to one coordinator at a time, which `choice` selects. Registers its sockets with `poller`.

    A half-open connection accepts messages and delivers none. A silent connection is therefore replaced. It stays
    in use until its replacement has connected, because a far link may only be repeating lost packets.
    """

    def __init__(self, context: zmq.Context[Source], addresses: Sequence[str], poller: Poller) -> None:
        self._connector = Connector(context)
        self._poller = poller
        self.choice = CoordinatorSelector(addresses)
        self._reconnections = Reconnections()
        self._dealers: dict[str, Source] = {}
        self._replacements: dict[str, Source] = {}
        self._subscribers: dict[str, Source] = {}
        self._publishers: Sequence[str] = ()
        self._silent: set[str] = set()  # logged as silent, and no reply since
        self._replies_since_broadcast = 0
        self._events: list[str] = []
        for address in addresses:
            self._connect(self._dealers, sockets.dealer, address)

    def follow(self, coordinators: Sequence[str], publishers: Sequence[str]) -> None:
        """Set the coordinators' addresses, subscribe to these `publishers`, and unsubscribe from all others."""
        self.choice.set_coordinators(coordinators)
        self._publishers = publishers
        for address in [address for address in self._subscribers if address not in publishers]:
            self._disconnect(self._subscribers, address)
        self._subscribe()

    def drain(self, ready: Container[object]) -> tuple[list[tuple[str, bytes]], list[bytes]]:
        """Read the `ready` sockets. Return the coordinators' replies, each with its address, and their broadcasts.

        A reply counts as a sign of life of its coordinator.
        """
        replies = [
            (address, body)
            for address, dealer in self._dealers.items()
            if dealer in ready
            for body in socket_io.receive_all(dealer)
        ]
        broadcasts = [
            body
            for subscriber in self._subscribers.values()
            if subscriber in ready
            for body in socket_io.receive_all(subscriber)
        ]
        for address in {address for address, _ in replies}:
            self.choice.reply_received(address)
            self._reconnections.reply_received(address)
            self._disconnect(self._replacements, address)
            self._silent.discard(address)
        self._replies_since_broadcast = 0 if broadcasts else self._replies_since_broadcast + len(replies)
        return replies, broadcasts

    def send(self, body: bytes, now_ms: int) -> None:
        """Send to the coordinator that leads, as far as this node knows. Without a connection, the message is lost.

        If that coordinator has been silent for too long, the next one gets the message.
        """
        address, abandoned = self.choice.select(now_ms), self.choice.abandoned
        if abandoned and self._reconnections.is_due(abandoned, now_ms):
            self._connect(self._replacements, sockets.dealer, abandoned)
            if abandoned in self._dealers and abandoned not in self._silent:
                self._events.append(warning(f"no reply from the coordinator at {abandoned}; reconnecting"))
            self._silent.add(abandoned)
        self._subscribe()
        if address in self._replacements and sockets.is_connected(self._replacements[address]):
            self._disconnect(self._dealers, address)
            self._dealers[address] = self._replacements.pop(address)
        if address not in self._dealers:
            self._connect(self._dealers, sockets.dealer, address)
        dealer = self._dealers.get(address)
        if dealer is not None:
            self._poller.sent(dealer)
            socket_io.send_nowait(dealer, body)

    def maintain(self) -> list[str]:
        """Subscribe again if replies arrive and broadcasts do not. Returns log lines."""
        if self._replies_since_broadcast > _REPLIES_WITHOUT_BROADCAST_MAX:
            self._replies_since_broadcast = 0
            for address in list(self._subscribers):
                self._connect(self._subscribers, sockets.subscriber, address)
                self._events.append(warning(f"no broadcast from {address}; subscribing again"))
        events, self._events = self._events + self._connector.drain_events(), []
        return events

    def reconnect(self) -> None:
        """Replace all connections, after the way in which this process connects has changed."""
        for address in list(self._dealers):
            self._disconnect(self._replacements, address)
            self._connect(self._dealers, sockets.dealer, address)
        for address in list(self._subscribers):
            self._connect(self._subscribers, sockets.subscriber, address)

    def unconnected(self) -> list[str]:
        """Return the addresses of the coordinators that have a socket, but no connection."""
        waiting = [address for address, dealer in self._replacements.items() if sockets.is_connected(dealer)]
        return [at for at, dealer in self._dealers.items() if at not in waiting and not sockets.is_connected(dealer)]

    def close(self) -> None:
        """Close all sockets."""
        for source in (*self._dealers.values(), *self._replacements.values(), *self._subscribers.values()):
            sockets.close(source, clean=True)

    def _subscribe(self) -> None:
        for address in self._publishers:
            if address not in self._subscribers:
                self._connect(self._subscribers, sockets.subscriber, address)

    def _connect(self, connections: dict[str, Source], factory: SocketFactory, address: str) -> None:
        """Replace the connection to the address. If the new one fails, there is none."""
        self._disconnect(connections, address)
        source = self._connector.connect(factory, address)
        if source is not None:
            connections[address] = source
            self._poller.add(source)

    def _disconnect(self, connections: dict[str, Source], address: str) -> None:
        old = connections.pop(address, None)
        if old is not None:
            self._poller.remove(old)
            sockets.close(old, clean=False)
