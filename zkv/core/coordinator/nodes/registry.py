"""Registrations and heartbeats of nodes, and detection of lost disks (rule 1)."""

from collections.abc import Callable
from math import isfinite
from typing import Final

from msgspec import structs

from zkv import limits
from zkv.core.cluster_clock import reading_in
from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.nodes.map_sender import MapSender
from zkv.core.coordinator.nodes.replica_reports import ReplicaReports
from zkv.core.coordinator.nodes.time_of_day import TimeOfDay
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.split_plan import shards_being_created
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.log_lines import warning
from zkv.core.message import Message
from zkv.core.protocol import versions
from zkv.core.protocol.addresses import invalid_advertise_address
from zkv.core.protocol.messages import (
    HeartbeatAck,
    NodeHeartbeat,
    Register,
    Registered,
    RegisteredAgain,
    RegisterRefused,
)
from zkv.core.raft.eras import era_of
from zkv.core.shard.descriptor import ShardState
from zkv.core.shardmap.messages import MapVersion, NodeAdminState, NodeInfo, NodeState
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId, ReplicaId

NODES_MAX: Final = 1_000
NODE_NAME_CHARACTERS_MAX: Final = 64  # limit for node ids and for zones
WEIGHT_MAX: Final = 100.0
TOLD_MAX: Final = 100  # log lines kept until they are drained; the oldest are dropped first
# a refused node retries several times a second; the refusal is logged once in this time
REPEAT_REFUSAL_MS: Final = 60_000

_DUTIES: Final = {
    NodeAdminState.SERVING: "serves again",
    NodeAdminState.DRAINING: "is being drained",
    NodeAdminState.REMOVED: "was removed",
}

Replies = list[tuple[bytes, Message]]


def is_marked_down(before: NodeInfo | None, after: NodeInfo) -> bool:
    """Whether this change marks the node as down. A later change of a node that is down does not."""
    return after.state == NodeState.DOWN and (before is None or before.state != NodeState.DOWN)


def describe_node_change(before: NodeInfo | None, after: NodeInfo) -> str:
    """Return the log line for a change of a node."""
    name = f"node {after.node}"
    if before is None:
        return f"{name} joined at {after.address}"
    if before.incarnation != after.incarnation:
        return warning(f"{name} came back with a new data directory; its replicas will be rebuilt")
    if is_marked_down(before, after):
        return warning(f"{name} missed its heartbeats and is marked down")
    if before.admin_state != after.admin_state:
        return f"{name} {_DUTIES[after.admin_state]}"
    if before.state == NodeState.DOWN and after.state == NodeState.UP:
        return f"{name} is up again at {after.address}"
    return f"{name} is now at {after.address}, zone {after.zone!r}, weight {after.weight:g}"


def reject_reason(register: Register, cluster: int, finished: int) -> str | None:
    """Return why the node cannot join the cluster with this id and finished protocol. None: it can."""
    if refusal := versions.server_refusal(f"node {register.node}", register.protocol, "this coordinator", finished):
        return refusal
    if register.cluster not in (0, cluster):
        return (
            f"the data directory of node {register.node} belongs to cluster {register.cluster:016x}, this "
            f"coordinator to {cluster:016x}: keep the directory, it may hold the last copy of its data, and use the "
            "address of its own coordinator"
        )
    if not 0 < len(register.node) <= NODE_NAME_CHARACTERS_MAX or len(register.zone) > NODE_NAME_CHARACTERS_MAX:
        return f"a node id has 1 to {NODE_NAME_CHARACTERS_MAX} characters, a zone at most {NODE_NAME_CHARACTERS_MAX}"
    if not isfinite(register.weight) or not 0 < register.weight <= WEIGHT_MAX:
        return f"the weight of a node is above 0 and at most {WEIGHT_MAX:g}, not {register.weight}"
    reason = invalid_advertise_address(register.address)
    return None if reason is None else f"the address of node {register.node}, {register.address!r}, {reason}"


def was_given_up(register: Register, shard_map: ShardMap) -> bool:
    """Whether the map no longer has this data directory, and one of its shards was recovered without it (rule 84)."""
    current = shard_map.nodes.get(register.node)
    if current is not None and current.incarnation == register.incarnation:
        return False
    shards = [(report.info, shard_map.shards.get(report.info.shard)) for report in register.reports]
    return any(now is not None and era_of(own.term) < era_of(now.term) for own, now in shards)


def registered(register: Register, current: NodeInfo | None) -> NodeInfo:
    """Return the map's entry for a registering node.

    It keeps what administrators have set in `current`: the administrative state, the replacement, and a fixed weight or
    zone.
    """
    reported = NodeInfo(
        register.node, register.address, register.incarnation, NodeState.UP, register.zone, register.weight
    )
    if current is None:
        return reported
    return structs.replace(
        reported,
        admin_state=current.admin_state,
        replacement=current.replacement,
        weight=current.weight if current.fixed_weight else reported.weight,
        zone=current.zone if current.fixed_zone else reported.zone,
        fixed_weight=current.fixed_weight,
        fixed_zone=current.fixed_zone,
    )


class NodeRegistry:
    """Handles the registrations and heartbeats of nodes, and writes the resulting node states into the map.

    A registration is answered only when the committed map shows the node. `lost_replicas` has the replicas that are
    missing after their node came back with the same data directory.
    """

    def __init__(self, state: CoordinatorState, liveness: Liveness, reports: ReplicaReports, maps: MapSender) -> None:
        self.lost_replicas: set[ReplicaId] = set()
        self._state = state
        self._liveness = liveness
        self._reports = reports
        self._maps = maps
        self.read_clock: Callable[[], dict[str, object]] = dict  # returns the coordinator's metric `clock`
        self._time = TimeOfDay()
        self.has_changes = False  # a message may require a map change; reset by the placement driver
        self._pending: dict[NodeId, tuple[bytes, Register]] = {}
        self._log_lines: list[str] = []
        self._refusal_logged_ms: dict[str, int] = {}  # time of the last log line for each refusal

    def clear(self) -> None:
        """Forget pending registrations and lost replicas."""
        self.lost_replicas.clear()
        self._pending.clear()

    def forget(self, node: NodeId) -> None:
        """Forget a node that left the cluster. Its next registration is treated as new."""
        self._pending.pop(node, None)
        self._liveness.connections.pop(node, None)
        self._reports.forget(node)

    def drain_events(self) -> list[str]:
        """Return the log lines since the last call."""
        lines, self._log_lines = self._log_lines, []
        return lines

    def register(self, source: bytes, register: Register) -> Replies:
        """Handle a registration. The reply is sent once the map shows the node, or at once for a refusal.

        If the id may be in use, the node waits until the current one sends a heartbeat (refused) or becomes silent
        (accepted).
        """
        current = self._state.map.nodes.get(register.node)
        reason = reject_reason(register, self._state.map.cluster, self._state.map.finished)
        if reason is None and current is None and len(self._state.map.nodes) >= NODES_MAX:
            reason = f"the cluster has {NODES_MAX} nodes, which is the maximum"
        if reason is None and (
            (current is None and register.cluster) or (current and current.admin_state == NodeAdminState.REMOVED)
        ):
            reason = (
                f"node {register.node} was removed from the cluster; to join again it needs a new --data directory"
                + ("" if current is None else ", and another id until all its replicas are rebuilt")
            )
            return self._refuse(source, reason, is_planned=True)  # this is how a running node learns of its removal
        if reason is None and was_given_up(register, self._state.map):
            reason = f"the cluster was recovered without this data directory of node {register.node}: use an empty one"
        if reason is not None:
            return self._refuse(source, reason)
        if self._liveness.is_id_in_use(register, current):
            self._liveness.add_conflict(source, register)
            return []
        if current is not None and current.incarnation == register.incarnation:
            self._detect_lost_replicas(register)
        self._liveness.connect(source, register)
        self._reports.registered(register.node, register.reports, self._state.map)
        self._pending[register.node] = (source, register)
        self.has_changes = True
        return []

    def heartbeat(self, source: bytes, alive: NodeHeartbeat) -> Replies:
        """Record a heartbeat and its replica reports, and return the acknowledgement.

        A node without a connection is told to register again. The result also refuses a waiting registration for the
        same id, since this node is alive.
        """
        was_silent = not self._liveness.is_up(alive.node)
        if not self._liveness.heartbeat_received(source, alive.node, alive.incarnation):
            return [(source, HeartbeatAck(alive.number, known=False))]
        # a late Register may have lacked these replicas
        if alive.reports:
            self.lost_replicas -= {report.replica for report in alive.reports}
        if self._reports.update(alive.node, alive.reports, self._state.map) or was_silent:
            self.has_changes = True
        replies: Replies = [(source, self._ack(alive))]
        replies += [(source, message) for message in self._state.heartbeat_settings]
        conflict = self._liveness.take_rejected_conflict(alive.node)
        if conflict is not None:
            current = self._liveness.connections[alive.node].address
            what = f"the id {alive.node} is in use by a node at {current}: choose another id, or stop that node first"
            replies.extend(self._refuse(conflict.source, what))
        return replies

    def wall_ms(self) -> int:
        """Return the cluster's time of day, or that of this machine while too few clocks are known."""
        own = reading_in(self.read_clock())
        return self._time.wall_ms(self._liveness.now_ms) or (int(own.wall_s * 1_000) if own is not None else 0)

    def _ack(self, alive: NodeHeartbeat) -> HeartbeatAck:
        """Return the acknowledgement. It has the cluster's time while all processes know commit times."""
        time, now_ms = self._time, self._liveness.now_ms
        time.record(alive.node, alive.clock, now_ms)
        time.follow(alive.time, now_ms)
        if time.is_due(now_ms):
            time.decide(reading_in(self.read_clock()), self._state.map.nodes, now_ms)
        wall_ms, protocol = time.wall_ms(now_ms), self._state.protocol
        return HeartbeatAck(alive.number, known=True, wall_ms=wall_ms, time=time.highest, protocol=protocol)

    def apply_to(self, changeset: Changeset) -> None:
        """Write the pending registrations into the changeset, and mark each node as up or down."""
        for _, register in self._pending.values():
            changeset.put_node(registered(register, changeset.node(register.node)))
        for info in changeset.nodes():
            if (state := self._liveness.state_of(info)) != info.state:
                changeset.put_node(structs.replace(info, state=state))

    def replies(self) -> Replies:
        """Accept the pending registrations that the committed map shows by now, and return their replies."""
        replies: Replies = []
        for node, (source, register) in list(self._pending.items()):
            current = self._state.map.nodes.get(node)
            if current is not None and current == structs.replace(registered(register, current), state=current.state):
                replies += self._accept(source, register)
                del self._pending[node]
        return replies

    def _accept(self, source: bytes, register: Register) -> Replies:
        """Return the reply that accepts a registration.

        A large map is left out for a node that may have it: after a change of the leader, all nodes register at once.
        """
        shard_map, protocol = self._state.map, versions.PROTOCOL_VERSION
        if register.cluster and shard_map.bytes > limits.REGISTRATION_MAP_BYTES_MAX:
            version = MapVersion(shard_map.incarnation, shard_map.version)
            return [(source, RegisteredAgain(shard_map.cluster, version, protocol))]
        return self._maps.send(source, lambda snapshot: Registered(snapshot.cluster, snapshot, protocol))

    def _refuse(self, source: bytes, what: str, *, is_planned: bool = False) -> Replies:
        now_ms = self._liveness.now_ms
        if now_ms - self._refusal_logged_ms.get(what, -REPEAT_REFUSAL_MS) >= REPEAT_REFUSAL_MS:
            kept = [(reported, at_ms) for reported, at_ms in self._refusal_logged_ms.items() if reported != what]
            self._refusal_logged_ms = dict([*kept[1 - TOLD_MAX :], (what, now_ms)])
            line = f"refused a registration: {what}"
            self._log_lines = [*self._log_lines[1 - TOLD_MAX :], line if is_planned else warning(line)]
        return [(source, RegisterRefused(what))]

    def _detect_lost_replicas(self, register: Register) -> None:
        """Add to `lost_replicas` the voters that the node should hold but did not report; remove reported ones.

        Learners, and replicas of a shard that is being created by a split, may not exist yet.
        """
        reported = {report.replica for report in register.reports}
        self.lost_replicas -= reported
        being_created = shards_being_created(self._state.splits.values())
        # the source may be deleted before the map shows the merge
        merged_shards = {plan.merge.source for plan in self._state.merges.values()}
        node, shards = register.node, self._state.map.shards_on(register.node)
        for info, voter in [
            (shard, voter) for shard in shards for voter in shard.membership.voters if voter.node == node
        ]:
            if voter.incarnation != register.incarnation or info.shard in merged_shards:
                continue
            is_expected = info.state == ShardState.ACTIVE and info.shard not in being_created
            must_exist = is_expected or self._reports.has(voter)
            if must_exist and voter.replica not in reported:
                self.lost_replicas.add(voter.replica)
