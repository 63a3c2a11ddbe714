"""The sockets and the router of one client. A turn receives, reads the clock, ticks, returns results, and sends.

Each address has a DEALER socket with a monitor, which reports a lost connection at once. Each publisher has a SUB
socket. One thread at a time uses the object. The clients differ only in how they wait and return results.
"""

import os
import struct
from collections.abc import Iterable, Sequence
from random import SystemRandom
from threading import RLock
from typing import Final

import zmq

from zkv.client.arguments import LOCAL_ADDRESS, Given, parse_addresses
from zkv.client.guards import Collected
from zkv.client.io import allowed_addresses
from zkv.client.io.default_address import started_address
from zkv.client.io.introduction import PROGRAM
from zkv.client.io.open_sockets import Link, OpenSockets
from zkv.client.io.read_cache import checked_capacity
from zkv.client.io.refused_handshakes import NO_KEYS, OTHER_KEYS, SecuredPorts
from zkv.core.client.attempts import NEVER
from zkv.core.client.loop_shortcuts import LoopShortcuts, Submitted
from zkv.core.client.request import Request
from zkv.core.client.results import Finished
from zkv.core.client.router import Router
from zkv.core.message import Message
from zkv.core.protocol.connection_string import Credentials, parse_target
from zkv.core.protocol.key_migration import secured_address
from zkv.core.protocol.messages import Welcome
from zkv.core.protocol.versions import is_compatible
from zkv.errors import BadFrame, InvalidRequest, StartError
from zkv.net import socket_io, sockets
from zkv.net.clock import now_ms, wall_ms
from zkv.net.keys import PASSWORD_VARIABLE, PROCESS_KEYS, VARIABLE, KeyFile, Keys, read_keys
from zkv.net.poller import Socket, Source, has_message
from zkv.wire import codec

_EVENT: Final = struct.Struct("=hi")  # the first frame of a monitor: event and value; see zmq_socket_monitor(3)
_IDLE_MS: Final = 1_000  # the maximum duration of a poll
_RETRY_MS: Final = 500  # the delay after a socket could not be created
# What the router can raise for a request that was not created by `zkv.requests`.
_MALFORMED: Final = (TypeError, ValueError, AttributeError, LookupError, AssertionError)


class SocketLoop:
    """Connects the router of one client to its sockets.

    A turn of the owner calls `wait`, `receive`, `finished` and `send`. One thread at a time may do so. After each
    `send`, the sockets match the addresses that the router wants, except those that could not be created and are tried
    again later.

    `router` makes all decisions, and `shortcuts` has the calls that bypass it. `poller` waits for the sockets.
    `bad_frames` counts frames that could not be decoded.
    """

    def __init__(
        self,
        addresses: tuple[str, ...],
        *,
        direct: bool,
        context: zmq.Context[Socket] | None = None,
        keys: KeyFile | Keys = None,
        credentials: Credentials | None = None,
        cache: int = 0,
    ) -> None:
        """Open the connections. Raises StartError for an invalid address, or with too few file descriptors.

        Several clients can share a `context`, and with it the I/O thread of libzmq. The caller terminates it after
        them. Without a context, `keys` names the key file; None uses the keys of the process, if it has any. With
        `credentials`, the client logs in.
        """
        self._open = OpenSockets(context, keys if isinstance(keys, Keys) else read_keys(keys))
        now = now_ms()
        credentials = self._credentials = credentials or PROCESS_KEYS.credentials
        self.router = Router(
            addresses,
            direct=direct,
            rng=SystemRandom(),
            wall_ms=wall_ms(),
            now_ms=now,
            credentials=credentials,
            cache=cache,
        )
        self.router.seen.lock = RLock()  # the threads of lanes note times too
        self.router.liveness.traffic = self._open.traffic
        self.shortcuts = LoopShortcuts(self.router)
        self.poller = self._open.poller
        self.context = self._open.context
        self.bad_frames = 0
        self.welcomes = 0  # of nodes; each can follow a restart, after which a node needs the introduction again
        self.introduction = codec.encode(PROGRAM.introduction())
        self._links = self._open.links
        self._subscribers = self._open.subscribers
        self._ports = SecuredPorts()
        self._subscribed_for: frozenset[str] = frozenset()  # the addresses of `_ports` at that time
        self._followed_changes = -1  # the value of the endpoints' `changes` that the sockets match
        self._retry_ms = NEVER  # when to retry sockets that could not be created
        self._owners: dict[Socket, Link | None] = {}  # the link of each dealer and monitor; None for a subscriber
        self._collected = Collected(self._open.abandon)
        try:
            self._update_connections()
        except BaseException:
            self.close(clean=False)
            raise

    def reopened(self) -> "SocketLoop":
        """Return a new SocketLoop for the same cluster, with a new client id and its own sockets, for a forked child.

        The key file is not read again, because a forked worker often has fewer rights than its parent.
        """
        endpoints, keys = self.router.endpoints, sockets.keys_of(self._open.context)
        coordinators = [one.address for one in [*endpoints.by_address.values()] if one.role == "coordinator"]
        addresses = tuple(dict.fromkeys([*endpoints.seed_addresses, *(coordinators if endpoints.direct else ())]))
        reopened = SocketLoop(
            addresses,
            direct=endpoints.direct,
            keys=keys,
            credentials=self._credentials,
            cache=self.router.cache.capacity,
        )
        reopened.router.endpoints.expected_cluster = endpoints.cluster or endpoints.expected_cluster
        return reopened

    def target_of(self, address: str) -> str:
        """Return where to connect for `address`: there, or at its secured port if only that accepts this client."""
        return secured_address(address) if address in self._ports.addresses else address

    def next_ms(self) -> int:
        """Return when the next turn is due, for the router or to create a socket again; NEVER if nothing is."""
        return min(self.router.next_ms(), self._retry_ms)

    def wait(self, *, most_ms: int = _IDLE_MS) -> set[Source]:
        """Sleep until a socket is ready, the next turn is due, or `most_ms` have passed. Returns the ready sockets."""
        pause = min(max(self.next_ms() - now_ms(), 0), most_ms)
        return self.poller.ready(pause)

    def submit(self, request: Request[object], token: object, deadline_ms: int, submitted_ms: int) -> None:
        """Submit a request to the router. A malformed one ends with InvalidRequest, and raises nothing here."""
        try:
            self.router.submit(request, token, deadline_ms, submitted_ms)
        except _MALFORMED as error:
            self.router.reject(token, error)

    def receive(self, ready: Iterable[Source]) -> int:
        """Read the `ready` sockets, pass their messages and events to the router, and tick it.

        Returns the time in ms, which is read after the last message.
        """
        received: list[tuple[Link | None, Socket, list[bytes]]] = []
        for source in ready:
            if isinstance(source, zmq.Socket) and source in self._owners:
                link = self._owners[source]
                if link is not None and source is link.monitor:
                    self._read_monitor(link)
                else:
                    received.append((link, source, socket_io.receive_all(source)))
        now = now_ms()
        for link, _, bodies in received:
            for body in bodies:
                self._dispatch(link, body, now)
        self.router.tick(now)
        return now

    def finished(self) -> list[Finished]:
        """Remove and return (token, result or ZkvError) for each request that the router has ended."""
        return self.router.finished()

    def send(self, now: int) -> None:
        """Send the router's messages, and open or close connections if its addresses have changed."""
        router = self.router
        self._send_all(router.take_messages(now), now)
        if self._followed_changes != router.endpoints.changes or router.endpoints.to_reconnect or now >= self._retry_ms:
            self._update_connections()

    def _send_all(self, messages: list[tuple[str, Message]], now: int) -> None:
        router, user = self.router, self.router.user
        for address, message in messages:
            link = self._links.get(address)
            if link is None:
                router.send_failed(address, message, now)
                continue
            self.poller.sent(link.dealer)
            if not socket_io.send_nowait(link.dealer, codec.encode(user.wrap(message) if user else message)):
                router.send_failed(address, message, now)

    def send_shortcut(self, request: Request[object], token: object, deadline_ms: int, now: int, open_max: int) -> bool:
        """Try to send a request at once, without the router; see `LoopShortcuts.begin`.

        After False, the caller submits the request to the router, which also reports a malformed one.
        """
        calls, count = self.shortcuts, len(self.shortcuts.open)
        try:
            message = calls.begin(request, token, deadline_ms, now, open_max)
            if message is not None and (link := self._links.get(calls.address)) is not None:
                self.poller.sent(link.dealer)
                if socket_io.send_nowait(link.dealer, codec.encode(message)):
                    return True
        except _MALFORMED:
            pass
        if len(calls.open) > count:
            calls.not_sent()
        return False

    def send_reads(self, reads: Sequence[Submitted], now: int) -> bool:
        """Try to send reads in one frame, as `send_shortcut` does with one request; see `LoopShortcuts.begin_reads`."""
        calls, count = self.shortcuts, len(self.shortcuts.open)
        try:
            message = calls.begin_reads(reads, now)
            if message is not None and (link := self._links.get(calls.address)) is not None:
                self.poller.sent(link.dealer)
                if socket_io.send_nowait(link.dealer, codec.encode(message)):
                    return True
        except _MALFORMED:
            pass
        while len(calls.open) > count:
            calls.not_sent()
        return False

    def receive_shortcut(self, finished: list[Finished]) -> bool:
        """Read one message from the node of the latest shortcut call, and add the calls that it ends to `finished`.

        Returns False if the caller must run a whole turn of the router, because other work has arrived.
        """
        link = self._links.get(self.shortcuts.address)
        if link is None:
            return False
        self.poller.sent(link.dealer)  # as a send does, this can clear the signal
        try:
            message = codec.decode_to_client(link.dealer.recv(sockets.NOW))
        except zmq.Again:
            return not self.poller.ready(0)
        except BadFrame:
            self.bad_frames += 1
            return False
        if type(message) is Welcome:
            self._introduce(link, message)
        return self.shortcuts.receive(link.address, message, now_ms(), finished)

    def close(self, *, clean: bool = True) -> None:
        """Release the keys of the read cache, and close every socket. With `clean`, queued messages may leave."""
        if self.router.cache.capacity:
            self._send_all(self.router.last_messages(), now_ms())
        self._collected.cancel()
        self._open.close(clean=clean)
        self._owners = {}

    def _dispatch(self, link: Link | None, body: bytes, now: int) -> None:
        try:
            if link is None:
                self.router.on_broadcast(codec.decode_broadcast(body), now)
                return
            message = codec.decode_to_client(body)
            if type(message) is Welcome:
                self._introduce(link, message)
            self.router.receive(link.address, message, now)
        except BadFrame:
            self.bad_frames += 1

    def _introduce(self, link: Link, welcome: Welcome) -> None:
        if welcome.role == "node" and is_compatible(welcome.protocol):
            self.welcomes += 1
            self._send_introduction(link)

    def _send_introduction(self, link: Link) -> None:
        self.poller.sent(link.dealer)
        socket_io.send_nowait(link.dealer, self.introduction)

    def _read_monitor(self, link: Link) -> None:
        now = now_ms()
        while has_message(link.monitor):
            event, value = _EVENT.unpack(link.monitor.recv_multipart(sockets.NOW)[0])
            if event == zmq.EVENT_DISCONNECTED and value in link.descriptors:
                link.descriptors.remove(value)
            if event == zmq.EVENT_CONNECTED:
                link.descriptors.append(value)
                self.router.endpoints.port_opened(link.address)
            elif event == zmq.EVENT_HANDSHAKE_SUCCEEDED:
                link.handshakes.succeeded()
                endpoint = self.router.endpoints.by_address.get(link.address)
                if endpoint is not None and endpoint.role == "node":  # requests do not wait for the Welcome
                    self._send_introduction(link)
                self.router.connected(link.address, now)
            elif event == zmq.EVENT_CLOSED:  # no connection: the port is closed
                self._leave_secured_port(link, now)
            elif event != zmq.EVENT_DISCONNECTED:
                self._handshake_failed(link, link.handshakes.failed(event, value, now), now)
            elif link.handshakes.ended():
                self.router.disconnected(link.address, now)

    def _handshake_failed(self, link: Link, reason: str, now: int) -> None:
        """After a failed handshake, try the secured port, or tell the router that the process refuses the client.

        `reason` says why it refuses. If that is "", it may accept the client later.
        """
        if reason in (NO_KEYS, OTHER_KEYS) and not link.is_secured:
            self._ports.use(link.address, reason)
            self._replace(link, now)
        elif reason:
            link.is_refused = True
            self.router.refused(link.address, reason)
            self._retry_ms = min(self._retry_ms, now + _RETRY_MS)

    def _leave_secured_port(self, link: Link, now: int) -> None:
        if reason := self._ports.leave(link.address, was_connected=link.handshakes.was_connected):
            self._handshake_failed(link, reason, now)
        else:
            self._replace(link, now)

    def _replace(self, link: Link, now: int) -> None:
        link.is_refused = True
        self._retry_ms = now

    def _update_connections(self) -> None:
        """Open and close sockets to match the router's addresses, and replace silent or refused connections.

        A socket that cannot be created is tried again later, except that the constructor's call raises StartError.
        """
        endpoints = self.router.endpoints
        wanted, publishers = endpoints.by_address, self._ports.with_secured(endpoints.publishers)
        for address in [*self._links]:
            if address not in wanted or address in endpoints.to_reconnect or self._links[address].is_refused:
                link = self._links.pop(address)
                self._unregister(link.dealer, link.monitor)
                link.close(clean=False)
                self.router.disconnected(address, now_ms())
        endpoints.to_reconnect.clear()
        for address in [*self._subscribers]:
            if address not in publishers or self._subscribed_for != self._ports.addresses:
                subscriber = self._subscribers.pop(address)
                self._unregister(subscriber)
                subscriber.close(linger=0)
        self._subscribed_for = self._ports.addresses
        self._retry_ms = NEVER
        for address in wanted:
            if address not in self._links:
                self._connect(address)
        for address in publishers:
            if address not in self._subscribers:
                self._subscribe(address)
        self._followed_changes = endpoints.changes

    def _connect(self, address: str) -> None:
        try:
            link = self._links[address] = Link(self._open.context, address, is_secured=address in self._ports.addresses)
        except StartError:
            if self._followed_changes < 0:
                raise  # the caller's address is invalid; an invalid one in the map is treated as a failed node
            self._retry_ms = now_ms() + _RETRY_MS
        else:
            self._register(link, link.dealer, link.monitor)

    def _subscribe(self, address: str) -> None:
        try:
            subscriber = self._subscribers[address] = sockets.subscriber(self._open.context, address)
        except StartError, zmq.ZMQError:
            self._retry_ms = now_ms() + _RETRY_MS
        else:
            self._register(None, subscriber)

    def _register(self, link: Link | None, *sources: Socket) -> None:
        for source in sources:
            self._owners[source] = link
            self.poller.add(source)

    def _unregister(self, *sources: Socket) -> None:
        for source in sources:
            del self._owners[source]
            self.poller.remove(source)


def open_sockets(given: tuple[Given, ...], *, direct: bool, keys: KeyFile, cache: object = 0) -> SocketLoop:
    """Open the sockets for the arguments of `connect`. Raises InvalidRequest and StartError."""
    addresses, keys, credentials = target_of(given, keys)
    if not given:
        allowed_addresses.require(addresses)
    return SocketLoop(
        addresses, direct=direct, keys=keys, credentials=credentials, cache=checked_capacity(cache, direct=direct)
    )


def target_of(given: tuple[Given, ...], keys: KeyFile) -> tuple[tuple[str, ...], KeyFile, Credentials | None]:
    """Return the addresses, the key file and the login for the arguments of `connect`.

    `given` has addresses, or one string zkv://USER:PASSWORD@HOST:PORT/?keys=FILE. If it is empty, the environment
    variables apply.
    """
    credentials, default_keys = None, None
    if not given and (started := started_address()) is not None:
        given = (started,)  # this node is not secured, so ZKV_KEYS belongs to another cluster
    if not given:
        given, default_keys = (os.environ.get("ZKV_ADDRESS") or LOCAL_ADDRESS,), os.environ.get(VARIABLE)
    if len(given) == 1 and isinstance(given[0], str):
        target = parse_target(given[0])
        given, keys = (target.addresses,), keys or target.keys
        credentials = with_password(target.credentials)
    return parse_addresses(given), keys or default_keys, credentials


def with_password(credentials: Credentials | None) -> Credentials | None:
    """Add the password of ZKV_PASSWORD if there is none. Raises InvalidRequest if that is missing, too."""
    if credentials is None or credentials.password:
        return credentials
    password = os.environ.get(PASSWORD_VARIABLE)
    if not password:
        raise InvalidRequest(f"there is no password for user {credentials.user}", advice=f"set {PASSWORD_VARIABLE}")
    return credentials._replace(password=password)
