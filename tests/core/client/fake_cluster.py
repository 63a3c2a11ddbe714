"""A client's router and a fake cluster. Time jumps from event to event; faults are injected on demand.

Time stops only at moments that the router or a message in flight names: a router that forgot to name one would hang
its requests here, too. Every message passes the real codec.
"""

from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from tests.core.client.fake_shards import COORDINATOR, FakeShards
from zkv.core.client.request import Request
from zkv.core.client.router import Router
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.coordinator_group import NodeAddresses, NotLeader
from zkv.core.protocol.frames import RequestFrame
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shard.commands import WriteGroup
from zkv.core.shardmap.messages import MapDelta, MapVersion, Partitioner
from zkv.wire import codec

LATENCY_MS = 1


@dataclass(eq=False)
class Call:
    """The outcome of one request."""

    outcome: object = None
    ended_ms: int | None = None

    @property
    def done(self) -> bool:
        return self.ended_ms is not None


class FakeCluster(FakeShards):
    """Nodes "n1:1" to "n3:1", a coordinator "c:1", and a client that knows the `given` addresses."""

    def __init__(
        self,
        *,
        shards: int = 2,
        partitioner: Partitioner = Partitioner.HASH,
        splits: tuple[bytes, ...] = (),
        given: tuple[str, ...] = (COORDINATOR,),
        direct: bool = True,
        nodes: int = 3,
        cache: int = 0,
    ) -> None:
        addresses = tuple(f"n{number}:1" for number in range(1, nodes + 1))
        super().__init__(shards=shards, partitioner=partitioner, splits=splits, addresses=addresses)
        self.now_ms = 1_000_000
        self.broadcasting = True
        self.followers: dict[str, str] = {}  # more coordinators, each with the leader that it reports
        self.followers_name_nodes = False
        self.sent: list[tuple[str, Message]] = []  # by the client, as the receiver decodes them
        self._arrivals: list[tuple[int, int, Callable[[], None]]] = []
        self._number = 0
        self._linked: set[str] = set()
        self.router = Router(
            given, direct=direct, rng=Random(7), wall_ms=1_700_000_000_000, now_ms=self.now_ms, cache=cache
        )

    def broadcast(self, delta: MapDelta) -> None:
        """Deliver it to the client, unless broadcasts are cut."""
        if self.broadcasting:
            self._later(lambda: self.router.on_broadcast(delta, self.now_ms))

    def ask(self, request: Request[object], *, timeout_ms: int = 5_000) -> Call:
        """Submit a request now."""
        call = Call()
        self.router.submit(request, call, self.now_ms + timeout_ms, self.now_ms)
        return call

    def run(self, *calls: Call, for_ms: int = 20_000) -> None:
        """Run until all these calls have ended, but at most for this time; without calls, run for all of it."""
        end_ms = self.now_ms + for_ms
        while not (calls and all(call.done for call in calls)):
            self._turn()
            if calls and all(call.done for call in calls):
                return
            next_ms = min([self.router.next_ms(), *[arrival[0] for arrival in self._arrivals]])
            assert next_ms > self.now_ms or self._arrivals, "the router requests a tick again and again"
            if next_ms >= end_ms:
                self.now_ms = end_ms
                self._turn()
                return
            self.now_ms = max(next_ms, self.now_ms)

    def result(self, request: Request[object], *, timeout_ms: int = 5_000) -> object:
        """Run one request to its end and return its result or error."""
        call = self.ask(request, timeout_ms=timeout_ms)
        self.run(call)
        assert call.done, "the request has no outcome"
        return call.outcome

    def groups(self, kind: type[Message] = WriteGroup) -> list[tuple[str, WriteGroup]]:
        """(address, group) of every group of this kind that the client has sent, in order."""
        frames = [(address, frame) for address, frame in self.sent if isinstance(frame, RequestFrame)]
        return [(to, group) for to, frame in frames for group in frame.groups if isinstance(group, kind)]

    def count(self, kind: type[Message]) -> int:
        """The number of messages of this kind that the client has sent."""
        return sum(isinstance(message, kind) for _, message in self.sent)

    def kill(self, address: str) -> None:
        """Stop the process. Its connections are lost."""
        self.stopped.add(address)
        if address in self._linked:
            self._linked.discard(address)
            self.router.disconnected(address, self.now_ms)

    def restart(self, address: str) -> None:
        """Start the process again."""
        self.stopped.discard(address)

    def beacon(self) -> None:
        """Broadcast the version of the map, as coordinators do periodically."""
        version = self.version
        self._later(lambda: self.router.on_broadcast(MapVersion(1, version), self.now_ms))

    def _turn(self) -> None:
        self._connect()
        ready = sorted(entry for entry in self._arrivals if entry[0] <= self.now_ms)
        self._arrivals = [entry for entry in self._arrivals if entry[0] > self.now_ms]
        for _, _, deliver in ready:
            deliver()
        self.router.tick(self.now_ms)
        for address, message in self.router.take_messages(self.now_ms):
            self._send(address, message)
        for token, outcome in self.router.finished():
            assert isinstance(token, Call)
            assert not token.done, "a request ended twice"
            token.outcome, token.ended_ms = outcome, self.now_ms

    def _connect(self) -> None:
        for address in list(self.router.endpoints.by_address):
            if address in self.router.endpoints.to_reconnect:
                self.router.endpoints.to_reconnect.discard(address)
                self._linked.discard(address)
                self.router.disconnected(address, self.now_ms)
            if address not in self._linked and address not in self.stopped and self._can_connect(address):
                self._linked.add(address)
                self.router.connected(address, self.now_ms)

    def _send(self, address: str, message: Message) -> None:
        if address not in self._linked:
            self.router.send_failed(address, message, self.now_ms)
            return
        body = codec.encode(message)
        coordinator = address == COORDINATOR or address in self.followers
        frame = codec.decode_to_coordinator(body) if coordinator else codec.decode_to_node(body)
        self.sent.append((address, frame))
        if address not in self.silent:
            self._later(lambda: self._receive(address, frame))

    def _receive(self, address: str, frame: Message) -> None:
        if address in self.stopped:
            return
        leader = self.followers.get(address)
        message = self.reply_to(address, frame) if leader is None else self._redirect(address, frame, leader)
        if message is not None:
            self.reply(address, message)
        if leader is not None and isinstance(frame, m.MapRequest) and self.followers_name_nodes:
            self.reply(address, NodeAddresses(tuple(node.address for node in self.nodes.values())))

    def _redirect(self, address: str, frame: Message, leader: str) -> Message:
        if isinstance(frame, m.Hello):
            return m.Welcome(frame.id, PROTOCOL_VERSION, 77, address, "coordinator", self.version)
        assert isinstance(frame, m.MapRequest | m.CreateTable)
        return NotLeader(frame.id, leader)

    def _can_connect(self, address: str) -> bool:
        return address in self.followers or self.listens(address)

    def reply(self, address: str, message: Message, *, after_ms: int = LATENCY_MS) -> None:
        """Deliver a message to the client."""
        decoded = codec.decode_to_client(codec.encode(message))
        self._later(lambda: self.router.receive(address, decoded, self.now_ms), after_ms)

    def _later(self, deliver: Callable[[], None], after_ms: int = LATENCY_MS) -> None:
        self._number += 1
        self._arrivals.append((self.now_ms + after_ms, self._number, deliver))
