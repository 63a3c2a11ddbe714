"""Detects which nodes are up, and keeps the coordinator's connection to each.

Connections are kept in memory only. A new leader has none, so each node registers again and sends all its reports.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from zkv import limits
from zkv.core.protocol.messages import Register
from zkv.core.shardmap.messages import NodeInfo, NodeState
from zkv.ids import NodeId

# After a longer gap between two ticks, the coordinator itself was paused. At rest it ticks once a heartbeat.
TICK_GAP_MS: Final = limits.REGISTER_MS + limits.NODE_DOWN_MS // 3
REGISTRATION_MS: Final = 200  # the time that a new leader needs for the registrations of 1,000 shards
CONFLICT_MS: Final = 2 * limits.REGISTER_MS  # earlier heartbeats of the current node may have waited in a queue


@dataclass(slots=True)
class NodeConnection:
    """A registered node: its routing id, incarnation, address and protocol, and when it was last heard.

    `heard_since_ms` is the time of its registration, or of its first heartbeat after it was down.
    """

    source: bytes
    incarnation: int
    address: str
    last_heard_ms: int
    protocol: int
    heard_since_ms: int = 0


@dataclass(slots=True)
class NodeIdConflict:
    """A registration for an id that another data directory or address seems to use.

    The id goes to the claimant if the current node stops sending heartbeats.
    """

    source: bytes
    register: Register
    since_ms: int


@dataclass(slots=True)
class Liveness:
    """Decides which nodes are up, from the time of their last message to this coordinator.

    A node counts as down only after a silence that this coordinator could have observed. So silence is counted from
    `listening_since_ms` at the earliest: the start of leadership, or the end of a pause of this process. A node that
    its peers cannot reach counts as silent, although it sends heartbeats.

    `connections` has the registered nodes. `conflicts` has the registrations that wait because their id may be in use.
    """

    now_ms: int
    listening_since_ms: int
    connections: dict[NodeId, NodeConnection] = field(default_factory=dict)
    conflicts: dict[NodeId, NodeIdConflict] = field(default_factory=dict)
    unreachable_since_ms: dict[NodeId, int] = field(default_factory=dict)  # kept by `Reachability`
    down_ms: int = limits.NODE_DOWN_MS  # see `CoordinatorState.node_down_ms`

    def start(self, shards: int = 0) -> None:
        """Start to lead: no node is connected, and none counts as silent yet.

        All nodes now register again and report their replicas, and heartbeats queue up behind these reports. So the
        more `shards` the cluster has, the later the count of silence begins.
        """
        self.connections.clear()
        self.conflicts.clear()
        self.listening_since_ms = self.now_ms + shards // 1_000 * REGISTRATION_MS

    def tick(self, now_ms: int) -> None:
        """Advance the clock to `now_ms`.

        If more than TICK_GAP_MS has passed, this process was paused and messages may still be queued. The silence of
        each node then counts from now.
        """
        if now_ms - self.now_ms > TICK_GAP_MS:
            self.listening_since_ms = max(self.listening_since_ms, now_ms)
        self.now_ms = max(self.now_ms, now_ms)

    def next_ms(self, latest_ms: int) -> int:
        """Return when the next node counts as down unless it sends a message; `latest_ms` if that is earlier."""
        for since_ms in (self.listening_since_ms, *[one.last_heard_ms for one in self.connections.values()]):
            if self.now_ms <= since_ms + self.down_ms < latest_ms:
                latest_ms = since_ms + self.down_ms + 1
        return latest_ms

    def is_up(self, node: NodeId) -> bool:
        """Whether the node's last accepted registration or heartbeat is at most `down_ms` old.

        Unlike `state_of`, it ignores whether the node's peers can reach it.
        """
        connection = self.connections.get(node)
        return connection is not None and self.now_ms - connection.last_heard_ms <= self.down_ms

    def is_registered(self, source: bytes) -> bool:
        """Whether this is the connection of a node of this cluster. A refused node can keep running, and reporting."""
        return any(connection.source == source for connection in self.connections.values())

    def protocol_of(self, node: NodeId, recorded: int) -> int:
        """The protocol that the node has stated to this leader, or else the `recorded` one of the cluster."""
        connection = self.connections.get(node)
        return connection.protocol if connection is not None else recorded

    def silent_ms(self, node: NodeId) -> int:
        """Return how long the node has been silent, or unreachable for its peers, while this coordinator listened."""
        connection = self.connections.get(node)
        last_heard_ms = connection.last_heard_ms if connection is not None else self.listening_since_ms
        last_heard_ms = min(last_heard_ms, self.unreachable_since_ms.get(node, last_heard_ms))
        return self.now_ms - max(last_heard_ms, self.listening_since_ms)

    def is_dead(self, info: NodeInfo, silent_since_ms: int, grace_ms: int) -> bool:
        """Whether a node has been down for longer than the grace period.

        A node with a named replacement gets no grace period.

        Pauses of this coordinator count as well. Otherwise a coordinator with frequent pauses would never declare a
        node dead. After a pause, nodes that have returned get `down_ms` to send a heartbeat.
        """
        if info.replacement:
            return True
        is_late = self.now_ms - silent_since_ms >= grace_ms
        return is_late and self.silent_ms(info.node) >= min(grace_ms, self.down_ms)

    def state_of(self, info: NodeInfo) -> NodeState:
        """Return the state that the map should show for the node: UP if it is heard and its peers can reach it.

        A silent node keeps its state until this coordinator has listened for `down_ms`.
        """
        if self.is_up(info.node):
            return NodeState.DOWN if info.node in self.unreachable_since_ms else NodeState.UP
        in_grace = self.now_ms - self.listening_since_ms <= self.down_ms
        return info.state if in_grace else NodeState.DOWN

    def differs(self, nodes: Iterable[NodeInfo]) -> bool:
        """Whether `state_of` differs from the map's state for any of these nodes."""
        for info in nodes:
            is_normal = info.state is NodeState.UP and self.is_up(info.node) and not self.unreachable_since_ms
            if not is_normal and self.state_of(info) != info.state:
                return True
        return False

    def is_id_in_use(self, register: Register, current: NodeInfo | None) -> bool:
        """Whether the id of the registering node may be in use by another data directory or address.

        `current` is the map's node with that id. After a change of leader, it gets `down_ms` to reconnect.
        """
        claim = (register.incarnation, register.address)
        connection = self.connections.get(register.node)
        if connection is not None:
            return claim != (connection.incarnation, connection.address) and self.is_up(register.node)
        if current is None or claim == (current.incarnation, current.address):
            return False
        return current.state == NodeState.UP and self.now_ms - self.listening_since_ms <= self.down_ms

    def add_conflict(self, source: bytes, register: Register) -> None:
        """Record a registration whose node id may be in use. A retry of it succeeds once the current node is silent."""
        current = self.conflicts.get(register.node)
        same = current is not None and current.register.incarnation == register.incarnation
        since = current.since_ms if current is not None and same else self.now_ms
        self.conflicts[register.node] = NodeIdConflict(source, register, since)

    def connect(self, source: bytes, register: Register) -> None:
        """Accept the registration. The node is reached at `source` from now on."""
        self.conflicts.pop(register.node, None)
        self.connections[register.node] = NodeConnection(
            source, register.incarnation, register.address, self.now_ms, register.protocol, self.now_ms
        )

    def heartbeat_received(self, source: bytes, node: NodeId, incarnation: int) -> bool:
        """Record a heartbeat. False: the node must register first."""
        connection = self.connections.get(node)
        if connection is None or connection.incarnation != incarnation:
            return False
        if self.now_ms - connection.last_heard_ms > self.down_ms:
            connection.heard_since_ms = self.now_ms
        connection.source = source
        connection.last_heard_ms = self.now_ms
        return True

    def take_rejected_conflict(self, node: NodeId) -> NodeIdConflict | None:
        """Return and forget the waiting registration for this id. It must be refused, since the current node is alive.

        None: no registration waits, or it is so recent that the current node's heartbeat may be older.
        """
        conflict = self.conflicts.get(node)
        if conflict is None or self.now_ms - conflict.since_ms < CONFLICT_MS:
            return None
        return self.conflicts.pop(node)
