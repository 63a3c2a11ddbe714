"""A node's session with the coordinator: registration, heartbeats and reports on its replicas.

The node sends `Register` until the coordinator accepts it. Then it sends heartbeats. Each one has a report on every
replica that has changed since the last acknowledged report. Client requests never wait for the coordinator.
"""

from collections.abc import Iterable
from dataclasses import dataclass

import msgspec

from zkv import limits
from zkv.core.message import Message
from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.node.deleted_versions import DeletedVersions
from zkv.core.node.stats.cpu_reporter import CpuReporter
from zkv.core.node.stats.shard_stats import ShardStatsCollector
from zkv.core.node.times.node_clock import NodeClock
from zkv.core.protocol import versions
from zkv.core.protocol.messages import (
    DAMAGED_ROWS,
    HeartbeatAck,
    NodeHeartbeat,
    Register,
    ReplicaDeleted,
    ShardReport,
    ShardStatsReport,
    StatsWithFastWrites,
    VersionedDeletion,
    VersionedHeartbeat,
)
from zkv.core.protocol.scrubbing import ScrubSettings
from zkv.core.raft.replica import Role
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import NodeId, ReplicaId, ShardId

_SCAN_MS = 50  # how often changed replicas are looked for
_STATS_MS = 2_000
_UNACKNOWLEDGED_MAX = 100  # heartbeats with changes; above this, the two oldest are combined
_Key = tuple[int, int, int, int, bool, bool]


@dataclass(frozen=True, slots=True)
class NodeIdentity:
    """The identity of a node. `incarnation` is the random id of its data directory."""

    node: NodeId
    incarnation: int
    address: str
    zone: str
    weight: float


class CoordinatorSession:
    """Produces the messages of a node for the coordinator: its registration, heartbeats and reports.

    A change of a replica is repeated in each heartbeat until the coordinator acknowledges it. `registered` is False
    until a coordinator accepts the node, and again when one no longer knows it. `shard_stats` returns the statistics of
    the shards that the node leads.
    """

    def __init__(
        self,
        identity: NodeIdentity,
        shard_stats: ShardStatsCollector,
        deleted_versions: DeletedVersions,
        cpu: CpuReporter,
        clock: NodeClock,
    ) -> None:
        self.clock = clock
        self.cpu = cpu
        self.identity = identity
        self.deleted_versions = deleted_versions
        self.registered = False
        self.was_accepted = False  # since the process started
        self._refusal = ""  # why the last registration was refused; "" after an accepted one
        self.scrub = ScrubSettings(bytes_per_s=0)  # until a coordinator is reached
        self._number = 0
        self._first_number: int | None = 1  # of the heartbeats since the registration; None: one is acknowledged
        self._scan_at_ms = 0
        self._send_at_ms = 0
        self._has_changes = True
        self._acknowledged: dict[ReplicaId, _Key] = {}
        self._sent: dict[int, dict[ReplicaId, _Key]] = {}
        self._deleted: dict[ReplicaId, ShardId] = {}
        self._shard_stats = shard_stats
        self._stats_at_ms = 0

    def tick(self, now_ms: int, cluster: int, hosted: Iterable[LocalReplica[ShardStateMachine]]) -> list[Message]:
        """Return the messages that are due for the coordinator, and count them as sent.

        That is a registration until the node is accepted, and then a heartbeat with reports. The list is often empty.
        """
        if now_ms < self._scan_at_ms:
            return []
        self._scan_at_ms = now_ms + _SCAN_MS
        if not self.registered:
            if now_ms < self._send_at_ms:
                return []
            self._send_at_ms = now_ms - now_ms % limits.REGISTER_MS + limits.REGISTER_MS
            return [self.register(cluster, hosted)]
        if not self._has_changes and now_ms < self._send_at_ms:
            return []
        self._has_changes = False
        acknowledged = self._acknowledged
        changed = [
            replica
            for replica in hosted
            if replica.descriptor is not None
            and (replica.replica.membership.learners or acknowledged.get(replica.replica.id) != _key(replica))
        ]
        new = [replica for replica in changed if self._last_sent(replica.replica.id) != _key(replica)]
        if not new and now_ms < self._send_at_ms:
            return []
        self._send_at_ms = now_ms - now_ms % limits.REGISTER_MS + limits.REGISTER_MS
        cpu = self.cpu.due(now_ms)
        return [*cpu, self._heartbeat(changed, new), *self._deletion_reports(), *self._stats_report(now_ms)]

    @property
    def has_contact(self) -> bool:
        """Whether the node is registered now, or its last answered registration was refused.

        A refusal counts because the node then fetches the map, which may explain it.
        """
        return self.registered or bool(self._refusal)

    def replicas_changed(self, deleted: Iterable[tuple[ShardId, ReplicaId]]) -> None:
        """Have the next scan look for changed replicas, and queue a report for each durably `deleted` one."""
        self._has_changes = True
        for shard, replica in deleted:
            self.on_replica_deleted(shard, replica)

    def next_ms(self) -> int:
        """When `tick` must run next, unless `replicas_changed` is called before."""
        return self._scan_at_ms if self._has_changes and self.registered else max(self._scan_at_ms, self._send_at_ms)

    def on_heartbeat_ack(self, message: HeartbeatAck) -> None:
        """Mark the reports up to the heartbeat's number as acknowledged, so that they are not repeated.

        If the coordinator does not know this node, register again instead.
        """
        if not message.known:
            self.restart()
            return
        if self._first_number is not None and message.number >= self._first_number:
            self.scrub = ScrubSettings()  # other settings follow this message
            self._first_number = None
        for number in [number for number in self._sent if number <= message.number]:
            self._acknowledged |= self._sent.pop(number)

    def on_registered(self) -> None:
        """Note that the coordinator has accepted this node. The next heartbeat reports all replicas again."""
        self.cpu.registered()
        self.registered = self.was_accepted = True
        self._first_number = self._number + 1
        # A late Register overwrites the reports that were sent after it, so all of them are sent again.
        self._acknowledged.clear()
        self._sent.clear()
        self._refusal = ""

    def on_refused(self, reason: str) -> bool:
        """Remember why a coordinator has refused this node, and return whether that differs from the last reason."""
        previous, self._refusal = self._refusal, reason
        return reason != previous

    def restart(self) -> None:
        """Register again: the coordinator may have lost all earlier reports."""
        self.registered = False
        self._acknowledged.clear()
        self._sent.clear()
        self._send_at_ms = 0

    def on_replica_deleted(self, shard: ShardId, replica: ReplicaId) -> None:
        """Queue the report that a replica is durably deleted, for the next scan.

        The report is sent once. If it is lost, the coordinator orders the deletion again, which repeats this call.
        """
        self._deleted[replica] = shard
        for reported in (self._acknowledged, *self._sent.values()):
            reported.pop(replica, None)
        self._send_at_ms = 0

    def register(self, cluster: int, hosted: Iterable[LocalReplica[ShardStateMachine]]) -> Register:
        """Return the node's registration, with a report on each replica that has a state."""
        reports = [report for replica in hosted if (report := report_of(replica))]
        me = self.identity
        protocol = versions.PROTOCOL_VERSION
        return Register(me.node, me.incarnation, cluster, me.address, me.zone, me.weight, protocol, tuple(reports))

    def _heartbeat(
        self, changed: list[LocalReplica[ShardStateMachine]], new: list[LocalReplica[ShardStateMachine]]
    ) -> NodeHeartbeat:
        """A heartbeat with all changes that are not acknowledged yet.

        Only changes that were never sent are recorded under its number: an acknowledgement covers all earlier numbers.
        So the memory of a node without a coordinator does not grow.
        """
        self._number += 1
        self.clock.asked = self._number
        reports = [report for replica in changed if (report := report_of(replica))]
        if new:
            self._sent[self._number] = {replica.replica.id: _key(replica) for replica in new}
        if len(self._sent) > _UNACKNOWLEDGED_MAX:
            oldest, following = list(self._sent)[:2]
            self._sent[following] = self._sent.pop(oldest) | self._sent[following]
        fields = (self.identity.node, self.identity.incarnation, self._number, tuple(reports))
        times = (self.clock.read_own(), self.clock.highest)
        if self._first_number is not None and self.deleted_versions.highest:
            return VersionedHeartbeat(*fields, self.deleted_versions.highest, *times)
        return NodeHeartbeat(*fields, 0, *times)

    def _stats_report(self, now_ms: int) -> list[Message]:
        if now_ms < self._stats_at_ms:
            return []
        self._stats_at_ms = now_ms + _STATS_MS
        shard_stats = self._shard_stats()
        too_fast = self._shard_stats.too_fast(shard_stats)
        if too_fast:
            return [StatsWithFastWrites(self.identity.node, shard_stats, too_fast)]
        return [ShardStatsReport(self.identity.node, shard_stats)] if shard_stats else []

    def _deletion_reports(self) -> list[Message]:
        if not self._deleted:
            return []
        deleted, self._deleted = self._deleted, {}
        return [self._deletion_report(shard, replica) for replica, shard in deleted.items()]

    def _deletion_report(self, shard: ShardId, replica: ReplicaId) -> ReplicaDeleted:
        node, bound = self.identity.node, self.deleted_versions.take_bound(replica)
        return ReplicaDeleted(node, shard, replica) if bound is None else VersionedDeletion(node, shard, replica, bound)

    def _last_sent(self, replica: ReplicaId) -> _Key | None:
        for number in reversed(self._sent):
            if replica in self._sent[number]:
                return self._sent[number][replica]
        return self._acknowledged.get(replica)


def report_of(hosted: LocalReplica[ShardStateMachine]) -> ShardReport | None:
    """Return a replica's descriptor, role and log position for the coordinator; None if it has no state yet."""
    info, replica = hosted.descriptor, hosted.replica
    if info is None:
        return None
    leading = replica.role is Role.LEADER
    return ShardReport(
        replica=replica.id,
        info=msgspec.structs.replace(info, leader=replica.leader, term=replica.published_term),
        is_leader=leading,
        applied=replica.applied,
        rows=-1 if hosted.damaged is None else DAMAGED_ROWS,
        bytes=-1,
        matches=replica.progress() if leading else (),
        last_index=replica.last.index,
    )


def _key(hosted: LocalReplica[ShardStateMachine]) -> _Key:
    info = hosted.descriptor
    assert info is not None
    return (info.range_version, info.membership.version, *hosted.replica.leadership, hosted.damaged is None)
