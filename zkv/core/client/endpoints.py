"""The addresses that a client knows, which of them reply, and which one gets the requests for a shard.

Normally, a shard's requests go to its leader. If the leader is unreachable, it may have failed, or only the client's
connection may be broken. The client first sends requests to followers without forwarding: after an election they reject
at once and name the new leader. After FORWARD_MS it lets followers forward. It waits that long because a request that
is forwarded to a failed leader costs a whole attempt.

In a small cluster, the client connects to all nodes at once. In a large one, it connects to a node on first use, and
requests wait for that connection for up to FIRST_USE_MS, or longer in a distant cluster.
"""

from collections.abc import Iterable, Mapping
from itertools import islice
from math import inf
from typing import Final, NamedTuple

from zkv import limits
from zkv.core.link_waits import ROUND_TRIP_MS_MAX, averaged, connect_ms
from zkv.core.protocol import versions
from zkv.core.protocol.cluster_recovery import NO_MAP
from zkv.core.protocol.coordinator_selector import CoordinatorSelector
from zkv.core.protocol.messages import Hello
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import NodeInfo, NodeState
from zkv.errors import ClusterReplaced, ProtocolError
from zkv.ids import NodeId

FIRST_USE_MS: Final = 250
FOREIGN: Final = "belongs to another cluster"
FORWARD_MS: Final = 1_000
GREET_AGAIN_MS: Final = 100  # a process that has not stated a cluster is asked again after this time
_OTHER_PROTOCOL: Final = "accepts connections, but does not answer as a coordinator or node"
_OTHER_PROTOCOL_ADVICE: Final = (
    "if it is the port of the console, Redis or MongoDB, give that of a coordinator or node (7400 with `zkv up`); "
    "otherwise check that the process runs; for a distant one, check the key file and give a longer timeout"
)


class RequestTarget(NamedTuple):
    """The destination of a request group. With `forwarding`, the node there may forward it to the leader."""

    address: str
    forwarding: bool


class Endpoint:
    """What the client knows about the process at one address.

    `silent_since_ms` is None while the process replies. Otherwise it is the time since which no reply has arrived.
    `probed_ms` is the time since which `Liveness` expects a message, or None.
    """

    __slots__ = (
        "added_ms",
        "address",
        "cluster",
        "confirmed_ms",
        "connected",
        "connecting_until_ms",
        "direct_target",
        "distance_ms",
        "fastest_ms",
        "greeted_ms",
        "is_port_open",
        "node",
        "probed_ms",
        "progress_ms",
        "protocol",
        "reject_reason",
        "role",
        "round_trip_ms",
        "silent_since_ms",
    )

    def __init__(self, address: str, now_ms: int) -> None:
        self.address = address
        self.added_ms = now_ms
        self.direct_target = RequestTarget(address, False)
        self.connected = False
        self.is_port_open = False  # TCP has connected, and no handshake has succeeded since
        self.connecting_until_ms = 0  # requests wait for its first connection until then
        self.cluster = 0  # as the process stated it over the present connection; 0: not stated, or it has none yet
        self.silent_since_ms: int | None = now_ms
        self.reject_reason = ""  # why it cannot be used: another cluster or protocol version
        self.node = ""
        self.protocol = 0  # as the process stated it; 0: not stated yet
        self.greeted_ms = now_ms  # when the last Hello was sent
        self.confirmed_ms = 0  # when the last answered Hello of this connection was sent; 0: none is answered
        self.probed_ms: int | None = None
        self.progress_ms = 0  # when bytes were last seen to cross the connection
        self.distance_ms = 0  # the shortest round trip on this connection, or an estimate before the first
        self.role = ""
        self.round_trip_ms = 0.0  # moving average
        self.fastest_ms: float = inf  # the shortest round trip since the address last began to reply

    @property
    def usable(self) -> bool:
        """Whether the process is connected, replies, and has not shown another cluster or an incompatible protocol."""
        return self.connected and self.silent_since_ms is None and not self.reject_reason

    @property
    def reply_ms(self) -> float:
        """The usual time for a reply, which before the first requests is the distance."""
        return max(self.round_trip_ms, float(self.distance_ms))

    @property
    def queueing_ms(self) -> float:
        """Estimate how long requests wait in queues: the usual round trip minus the shortest one."""
        return max(self.round_trip_ms - self.fastest_ms, 0.0)

    def record_round_trip(self, round_trip_ms: int) -> None:
        """Add a measured round trip to the moving average, and keep it if it is the shortest so far."""
        self.fastest_ms = min(self.fastest_ms, round_trip_ms)
        if 0 < round_trip_ms < self.distance_ms:  # 0 also stands for replies that were not measured
            self.distance_ms = round_trip_ms
        self.round_trip_ms = averaged(self.round_trip_ms, round_trip_ms)


class Endpoints:
    """The addresses of one client, their health, and the choice of a destination for each request.

    Invariants:

    - The addresses that the caller gave are never removed.
    - `cluster` is set by the first shard map and never changes. A process that states another one is not used.
    - Addresses are added and removed by replacing `by_address`, and each such change raises `changes`.

    With `direct`, requests go to any node. Without it, they go only to the given addresses. The owner of the sockets
    follows `by_address`, `publishers` and `to_reconnect`.
    """

    def __init__(self, given: tuple[str, ...], *, direct: bool, now_ms: int) -> None:
        self.seed_addresses = given
        self.direct = direct
        self.cluster = 0  # the cluster of the first map, for the life of the client
        self.expected_cluster = 0  # the cluster that the first map must have; 0: any
        self.by_address: dict[str, Endpoint] = {address: Endpoint(address, now_ms) for address in given}
        self.publishers: tuple[str, ...] = ()
        self.coordinators = CoordinatorSelector(given)
        self._redirect = ""  # the leading coordinator's address, as another coordinator reported it
        self.distance_ms = 0  # the largest of the endpoints' distances
        self.changes = 0  # counts the changes of `by_address` and `publishers`
        self.has_news = False  # the published routes may be outdated
        self.to_reconnect: set[str] = set()  # silent connections, to be closed and replaced
        self._next = 0  # round robin over followers
        self._down: set[str] = set()  # nodes that the map marks as down

    def learn(
        self, nodes: Iterable[NodeInfo], coordinators: tuple[str, ...], publishers: tuple[str, ...], now_ms: int
    ) -> set[str]:
        """Adopt the addresses of a new map. Returns those of nodes that it newly marks as down.

        Addresses that are not given, in the map or named by the last redirect are removed. Nodes are added here only in
        a small cluster, and only with `direct`.
        """
        by_address = {info.address: info for info in nodes}
        redirect = [self._redirect] if self._redirect else []
        is_small = len(by_address) <= limits.CONNECTED_NODES_MAX
        used = [address for address in by_address if is_small or address in self.by_address] if self.direct else []
        wanted = dict.fromkeys([*self.seed_addresses, *coordinators, *redirect, *used])
        if wanted.keys() != self.by_address.keys() or publishers != self.publishers:
            self.by_address = {
                address: self.by_address.get(address) or self._new(address, now_ms) for address in wanted
            }
            self.publishers = publishers
            self.changes += 1
        for address, endpoint in self.by_address.items():
            if address in by_address:
                endpoint.node, endpoint.role = by_address[address].node, "node"
            elif address in coordinators:
                endpoint.role = "coordinator"
        before, self._down = self._down, {info.address for info in by_address.values() if info.state is NodeState.DOWN}
        return self._down - before

    def add_nodes(self, addresses: Iterable[str], now_ms: int) -> None:
        """Connect to the first few of these nodes too, if the client has no shard map yet and may use any node."""
        some = islice(addresses, max(limits.CONNECTED_NODES_MAX, limits.REPLICAS_MAX))
        new = {address: self._new(address, now_ms) for address in some if address not in self.by_address}
        if new and self.direct and not self.cluster:
            self.by_address = self.by_address | new
            self.changes += 1

    def use(self, info: NodeInfo | None, now_ms: int) -> Endpoint | None:
        """Return the endpoint of a node, and add it on first use, so that the client connects to it.

        Returns None without `info`, and for a new address if the client only uses the given addresses.
        """
        if info is None:
            return None
        endpoint = self.by_address.get(info.address)
        if endpoint is None and self.direct:
            endpoint = self._new(info.address, now_ms, FIRST_USE_MS if info.state is NodeState.UP else 0)
            endpoint.node, endpoint.role = info.node, "node"
            self.by_address = self.by_address | {info.address: endpoint}
            self.changes += 1
        return endpoint

    def _new(self, address: str, now_ms: int, least_ms: int = 0) -> Endpoint:
        """Create an endpoint. Requests wait for its connection for `least_ms`, or as long as the distance needs."""
        endpoint = Endpoint(address, now_ms)
        endpoint.connecting_until_ms = now_ms + connect_ms(least_ms, self.distance_ms)
        return endpoint

    def is_connecting(self, endpoint: Endpoint | None, now_ms: int) -> bool:
        """Whether requests should still wait for the first connection to this endpoint."""
        return endpoint is not None and now_ms < endpoint.connecting_until_ms and endpoint.address not in self._down

    def connected(self, endpoint: Endpoint) -> None:
        """Note a new connection. It may lead to another process than before, whose distance is estimated at first."""
        endpoint.connected, endpoint.is_port_open, self.has_news = True, False, True
        endpoint.cluster = endpoint.confirmed_ms = endpoint.connecting_until_ms = 0
        endpoint.silent_since_ms = endpoint.probed_ms = None
        endpoint.distance_ms = self.distance_ms

    def join(self, cluster: int) -> None:
        """Adopt the cluster of the first shard map, and reject all processes that have stated another one."""
        self.cluster = cluster
        for endpoint in self.by_address.values():
            if self.is_foreign(endpoint):
                endpoint.reject_reason = endpoint.reject_reason or FOREIGN

    def is_own(self, endpoint: Endpoint) -> bool:
        """Whether the process has stated the client's cluster, or the client has none yet."""
        return self.cluster in (0, endpoint.cluster)

    def is_foreign(self, endpoint: Endpoint) -> bool:
        """Whether the process has stated another cluster than the client's."""
        return bool(endpoint.cluster) and (self.cluster or self.expected_cluster) not in (0, endpoint.cluster)

    def greetings(self, now_ms: int) -> list[tuple[str, Hello]]:
        """Return (address, Hello) for each connected process that has stated no cluster, and note the time.

        The process may have joined a cluster since it was last asked, or its reply may have been lost. It is asked at
        most once in GREET_AGAIN_MS.
        """
        unknown = [one for one in self.by_address.values() if one.connected and not one.cluster]
        due = [one for one in unknown if not one.reject_reason and now_ms - one.greeted_ms >= GREET_AGAIN_MS]
        return [(endpoint.address, self.greeting(endpoint, now_ms)) for endpoint in due]

    def greeting(self, endpoint: Endpoint, now_ms: int) -> Hello:
        """Return a Hello to send now. Its id is the time, which the Welcome repeats."""
        endpoint.greeted_ms = now_ms
        return Hello(now_ms, versions.PROTOCOL_VERSION, self.cluster)

    def welcomed(self, endpoint: Endpoint, greeted_ms: int, now_ms: int) -> None:
        """Note the reply to the Hello of `greeted_ms`, and measure the distance by it."""
        if endpoint.confirmed_ms < greeted_ms <= now_ms:
            known_ms = endpoint.distance_ms if endpoint.confirmed_ms else ROUND_TRIP_MS_MAX
            endpoint.distance_ms, endpoint.confirmed_ms = min(known_ms, now_ms - greeted_ms), greeted_ms
            self.distance_ms = max([one.distance_ms for one in self.by_address.values() if one.confirmed_ms])

    def replied(self, endpoint: Endpoint) -> None:
        """Mark a silent endpoint as replying again, cancel its reconnection, and forget its shortest round trip."""
        endpoint.silent_since_ms = None
        endpoint.fastest_ms = inf
        self.has_news = True
        self.to_reconnect.discard(endpoint.address)

    def port_opened(self, address: str) -> None:
        """Note that TCP has connected to an address, and that the handshake begins.

        If that never succeeds, the port can be one of another protocol. A paused process or a proxy looks the same.
        """
        if (endpoint := self.by_address.get(address)) is not None:
            endpoint.is_port_open = not endpoint.connected

    def mark_silent(self, endpoint: Endpoint, now_ms: int) -> None:
        """Let requests avoid the endpoint until it replies."""
        if endpoint.silent_since_ms is None:
            endpoint.silent_since_ms = now_ms
            self.has_news = True

    def first_usable(self, role: str = "") -> Endpoint | None:
        """Return a usable endpoint with this role ("": any role), or else a connected but silent one, or None."""
        connected = [
            endpoint
            for endpoint in self.by_address.values()
            if endpoint.connected and not endpoint.reject_reason and role in ("", endpoint.role)
        ]
        return next((endpoint for endpoint in connected if endpoint.usable), connected[0] if connected else None)

    def redirected(self, endpoint: Endpoint, leader: str, now_ms: int) -> None:
        """Note that the coordinator at `endpoint` does not lead, and connect to the `leader` that it names.

        `leader` is an address, or "" if that coordinator knows no leader.
        """
        endpoint.role = "coordinator"
        self.coordinators.redirected(endpoint.address, leader)
        if leader and leader not in self.by_address:
            self._redirect = leader
            self.by_address = self.by_address | {leader: self._new(leader, now_ms)}
            self.changes += 1

    def coordinator(self) -> Endpoint | None:
        """Return the usable coordinator of this cluster that probably leads, or else a connected one, or None."""
        connected = {
            one.address: one
            for one in self.by_address.values()
            if one.connected and not one.reject_reason and one.role == "coordinator" and self.is_own(one)
        }
        self.coordinators.set_coordinators(connected)
        usable = self.coordinators.pick([address for address, endpoint in connected.items() if endpoint.usable])
        return connected[usable] if usable is not None else next(iter(connected.values()), None)

    def target(
        self, info: ShardDescriptor, nodes: Mapping[NodeId, NodeInfo], now_ms: int, *, any_replica: bool
    ) -> RequestTarget | None:
        """Choose the node for a request to this shard: normally its leader, or else another node that replies.

        Returns None if there is no connection yet. With `any_replica`, the reader accepts stale data, so requests are
        spread over the replicas. A node that is needed for the first time is added to the connections.
        """
        if not self.direct:
            return self.forwarding_target()
        member = info.leader_member()
        leader = self.use(nodes.get(member.node), now_ms) if member is not None else None
        if leader is not None and leader.usable and not any_replica:
            return leader.direct_target
        if not any_replica and self.is_connecting(leader, now_ms):
            return None
        self._next += 1
        replicas = [self.use(nodes.get(voter.node), now_ms) for voter in info.membership.voters]
        usable = [endpoint for endpoint in replicas if endpoint is not None and endpoint.usable]
        if usable:
            endpoint = usable[self._next % len(usable)]
            return RequestTarget(endpoint.address, not any_replica and _allows_forwarding(leader, now_ms))
        if any(self.is_connecting(endpoint, now_ms) for endpoint in replicas):
            return None
        others = [endpoint for endpoint in self.by_address.values() if endpoint.usable and endpoint.role == "node"]
        if others:
            return RequestTarget(others[self._next % len(others)].address, _allows_forwarding(leader, now_ms))
        connected = [one for one in replicas if one is not None and one.connected and not one.reject_reason]
        return RequestTarget(connected[self._next % len(connected)].address, False) if connected else None

    @property
    def all_rejected(self) -> bool:
        """Whether every address belongs to another cluster or protocol version."""
        return all(endpoint.reject_reason for endpoint in self.by_address.values())

    def rejection(self) -> ProtocolError | None:
        """Return the error for requests if the addresses lead to the wrong cluster or protocol version, or else None.

        It is ClusterReplaced if a process has stated another cluster and no process of the client's cluster is usable.
        Otherwise it is a ProtocolError if all addresses are rejected.
        """
        endpoints = self.by_address.values()
        foreign = [f"{one.address} {FOREIGN}" for one in endpoints if one.reject_reason == FOREIGN]
        if foreign and not any(one.usable and self.is_own(one) for one in endpoints):
            return ClusterReplaced(f"no process of the client's cluster answers, and {', '.join(foreign)}")
        return ProtocolError(self.unreachable_reason()) if self.all_rejected else None

    def no_coordinator_reason(self) -> str:
        """Explain, for an error text, why no coordinator can take a command."""
        for one in self.by_address.values():
            if one.role == "coordinator" and one.connected and one.reject_reason:
                return f"coordinator {one.address} {one.reject_reason}"
            if one.role == "coordinator" and one.usable and one.protocol and not one.cluster:
                return f"coordinator {one.address} {NO_MAP}"
        return "no coordinator can be reached"

    def unreachable_reason(self) -> str:
        """Why no address is usable; "" if one is."""
        if any(endpoint.usable for endpoint in self.by_address.values()):
            return ""
        reasons = [f"{one.address} {one.reject_reason}" for one in self.by_address.values() if one.reject_reason]
        if reasons:
            return "; ".join(reasons)
        open_ports = self._perhaps_other_protocols()
        silent = [address for address in self.seed_addresses if address not in open_ports]
        reasons = [f"no answer from {', '.join(silent)}"] if silent else []
        return "; ".join([*reasons, *[f"{address} {_OTHER_PROTOCOL}" for address in open_ports]])

    def wrong_port_advice(self) -> str:
        """What to do if a given address may be the port of another protocol; "" if nothing suggests that."""
        return _OTHER_PROTOCOL_ADVICE if self._perhaps_other_protocols() else ""

    def _perhaps_other_protocols(self) -> list[str]:
        """Return the given addresses whose port was open without a handshake.

        If the client has ever reached its cluster, the list is empty.
        """
        return [] if self.cluster else sorted({one for one in self.seed_addresses if self.by_address[one].is_port_open})

    def forwarding_target(self) -> RequestTarget | None:
        """Choose the node that forwards all requests of a client that only uses the given addresses.

        It is the first given node that is usable, or else the first connected one. Returns None if none is connected.
        """
        endpoints = [self.by_address[address] for address in self.seed_addresses]
        connected = [one for one in endpoints if one.connected and not one.reject_reason and one.role != "coordinator"]
        chosen = next((endpoint for endpoint in connected if endpoint.usable), connected[0] if connected else None)
        return RequestTarget(chosen.address, True) if chosen is not None else None


def _allows_forwarding(leader: Endpoint | None, now_ms: int) -> bool:
    """Whether the leader has been unreachable for FORWARD_MS."""
    return leader is not None and leader.silent_since_ms is not None and now_ms - leader.silent_since_ms >= FORWARD_MS
