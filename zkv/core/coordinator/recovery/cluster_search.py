"""Decides how a coordinator group without a map begins: it founds a cluster, or recovers the one of its nodes.

The coordinators may have lost their data directories (rule 1). So their leader waits for registrations. If they name
one cluster and nothing is missing, the leader recovers the map. If only new nodes register, it founds a new cluster. In
all other cases an operator decides: `zkv recover map`, or `zkv recover cluster` if nodes are lost too.
"""

from collections import Counter
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec import structs

from zkv import limits
from zkv.core.access.rules import AccessPolicy
from zkv.core.coordinator.incoming_messages import AdmittedMessage, RecoveryMessage
from zkv.core.coordinator.nodes.registry import reject_reason
from zkv.core.coordinator.recovery.kept_settings import with_settings
from zkv.core.coordinator.recovery.lost_nodes import without_nodes
from zkv.core.coordinator.recovery.rebuilt_map import RebuiltMap, rebuild
from zkv.core.coordinator.state.state import Counters, MapCommand, TableSettings, first_id_after
from zkv.core.log_lines import warning
from zkv.core.message import Message
from zkv.core.placement.shard_counts import DEFAULT_SHARDS
from zkv.core.protocol import messages as m
from zkv.core.protocol import versions
from zkv.core.protocol.access_messages import PolicyAnswer
from zkv.core.protocol.cluster_recovery import NO_MAP, RecoverCluster, SettingsCopy
from zkv.core.protocol.coordinator_group import CoordinatorInfo
from zkv.core.protocol.drops import ClosedShards
from zkv.core.protocol.gathering import CpuReport
from zkv.core.protocol.leaders import SpeedReport
from zkv.core.protocol.quotas import KnownQuotas, Quotas, UseReport
from zkv.core.protocol.roles import RoleApplied
from zkv.core.raft.ready import Rng
from zkv.core.shard.commands import EFFECT_NONE
from zkv.core.shardmap.messages import (
    AnySnapshot,
    ClusterSettings,
    MapDelta,
    Partitioner,
    TableInfo,
    finished_in,
    finishing,
    role_in,
)
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId, TableId, machine_of

# This is how long nodes have to register before the cluster begins. One registration of a node with data prevents a new
# cluster. If it comes later, the node is refused and keeps its data.
SEARCH_MS: Final = 3_000
TELL_MS: Final = 6_000  # after this time without a decision, the log says what is missing
LOOK_MS: Final = 250  # interval of the decisions
TOLD_MAX: Final = 100  # log lines kept until they are drained
REQUESTS_MAX: Final = 1_000  # requests kept until there is a map

Replies = list[tuple[bytes, Message]]
Finding = dict[str, int | str | list[str]]


@dataclass(slots=True)
class StoredState:
    """What one process has stored of the coordinators' state."""

    map: AnySnapshot | None = None
    policy: AccessPolicy | None = None
    quotas: Quotas | None = None
    settings: SettingsCopy | None = None


class OrderedRecovery(NamedTuple):
    """An order of `zkv recover cluster`, the coordinators that ran at that time, and this one's former state."""

    request: RecoverCluster
    group: tuple[CoordinatorInfo, ...]
    own: StoredState


@dataclass(slots=True)
class _Survivor:
    """A node that has registered, with what it stores."""

    source: bytes
    register: m.Register
    heard_ms: int
    stored: StoredState = field(default_factory=StoredState)

    def add(self, part: m.MapAnswer | PolicyAnswer | KnownQuotas | SettingsCopy) -> None:
        """Keep a part that the node has sent. A map of another cluster is ignored, and so is a mere confirmation."""
        match part:
            case PolicyAnswer():
                self.stored.policy = part.policy
            case KnownQuotas():
                self.stored.quotas = part.quotas
            case SettingsCopy() if part.settings:
                self.stored.settings = part
            case m.MapAnswer() if part.map.cluster == self.register.cluster:
                self.stored.map = part.map


@dataclass(slots=True)
class ClusterSearch:
    """Collects the nodes that register with a coordinator without a map, and decides on its first map command.

    `is_over`: no search is needed, because the operator wants a new cluster (`--new-cluster`).
    """

    name: str
    group: tuple[CoordinatorInfo, ...]
    rng: Rng
    is_over: bool = True
    expected_nodes: int = 1  # with fewer new nodes, the missing ones may have a cluster
    settings: ClusterSettings = field(default_factory=ClusterSettings)  # of a new cluster
    ordered: OrderedRecovery | None = None
    _survivors: dict[tuple[NodeId, int], _Survivor] = field(default_factory=dict)
    _since_ms: int | None = None
    _look_at_ms: int = 0
    _chosen: int = 0  # the cluster that an operator has chosen
    _requests: list[tuple[bytes, AdmittedMessage]] = field(default_factory=list)  # to be handled once there is a map
    _told: str = ""
    _lines: list[str] = field(default_factory=list)

    def start(self, now_ms: int) -> None:
        """Begin the wait for registrations, because this coordinator now leads. An operator's choice is forgotten."""
        self._since_ms, self._look_at_ms, self._chosen = now_ms, 0, 0

    def follow(self, ordered: OrderedRecovery) -> None:
        """Recover the map by this order, and never found a new cluster."""
        self.ordered, self.group, self.is_over = ordered, ordered.group, False

    def node_addresses(self) -> list[str]:
        """Return the addresses of the nodes that have registered during the search."""
        return [one.register.address for one in self._survivors.values()]

    def receive(self, source: bytes, message: AdmittedMessage, now_ms: int) -> Replies:
        """Handle a message to a coordinator without a map, and return the replies.

        During the search, it collects what nodes send, and refuses requests that need a map. If `is_over`, it keeps the
        message for `take_requests`.
        """
        if self.is_over:
            self._keep(source, message)
            return []
        match message:
            case m.Register():
                return self._registered(source, message, now_ms)
            case m.NodeHeartbeat():
                return [(source, m.HeartbeatAck(message.number, known=False))]
            case m.MapAnswer() | PolicyAnswer() | KnownQuotas() | SettingsCopy():
                for survivor in self._survivors.values():
                    if survivor.source == source:
                        survivor.add(message)
            case m.RecoverMap():
                reason = self._reject_reason(message.cluster, now_ms)
                if reason:
                    return [(source, m.AdminError(message.id, "NotPossible", reason, EFFECT_NONE))]
                self._chosen, self._look_at_ms = message.cluster, 0
                self._keep(source, message)
            case m.ShardStatsReport() | m.UnreachablePeers() | UseReport() | CpuReport() | SpeedReport():
                pass
            case m.ReplicaDeleted() | ClosedShards() | RoleApplied() | m.MapRequest():
                pass  # nodes and clients repeat a request for the map
            case _:
                what = f"coordinator {self.name} {NO_MAP}"
                return [(source, m.AdminError(message.id, "Unavailable", what, EFFECT_NONE))]
        return []

    def first_command(self, now_ms: int) -> MapCommand | None:
        """Return the command that founds a cluster or recovers one. None: it is not decided yet."""
        if self.is_over:
            return self._found()
        if self._since_ms is None or now_ms < self._look_at_ms:
            return None
        self._look_at_ms = now_ms + LOOK_MS
        clusters = self._clusters(now_ms)
        if self._chosen in clusters:
            return self._recover(self._chosen, self._rebuild(self._chosen, now_ms), now_ms)
        if now_ms - self._since_ms < SEARCH_MS:
            return None
        if self.ordered is not None:
            return self._recover_as_ordered(self.ordered.request, now_ms)
        present = len({machine_of(one.register.node) for one in self._present(now_ms)})
        if not clusters and not self._nodes_with_data() and present >= self.expected_nodes:
            return self._found()
        problems = {cluster: self.problems(cluster, now_ms) for cluster in sorted(clusters)}
        for cluster, found in problems.items():
            if not found:
                return self._recover(cluster, self._rebuild(cluster, now_ms), now_ms)
        if now_ms - self._since_ms >= TELL_MS:
            self._tell(problems, present)
        return None

    def take_requests(self) -> list[tuple[bytes, AdmittedMessage]]:
        """Return and forget the messages that have waited for a map, and forget the registered nodes."""
        requests, self._requests = self._requests, []
        self._survivors.clear()
        return requests

    def late_replies(self, source: bytes, message: RecoveryMessage, shard_map: ShardMap) -> Replies:
        """Answer a RecoverMap now that there is a map: success if it names this cluster, and otherwise an error.

        The other messages of a recovery get no reply.
        """
        if not isinstance(message, m.RecoverMap):
            return []
        if message.cluster == shard_map.cluster:
            return [(source, m.AdminOk(message.id, shard_map.version))]
        what = f"coordinator {self.name} has the map of cluster {shard_map.cluster:x}: none is to be recovered"
        return [(source, m.AdminError(message.id, "NotPossible", what, EFFECT_NONE))]

    def problems(self, cluster: int, now_ms: int) -> list[str]:
        """Return why the map of this cluster cannot be recovered automatically. Empty: it can."""
        rebuilt = self._rebuild(cluster, now_ms)
        found = [f"nodes of cluster {other:x} have registered, too" for other in self._clusters(now_ms) - {cluster}]
        known, own = rebuilt.map.coordinators, {info.address for info in self.group}
        if len(known) > 1 or not own.issuperset(known):
            found.append(f"the cluster had coordinators at {', '.join(known)}: one of them may still have the map")
        return [*found, *rebuilt.problems]

    def findings(self, now_ms: int) -> dict[str, list[Finding]]:
        """Return what `zkv recover map` shows, for the statistics of a coordinator without a map."""
        found: list[Finding] = []
        for cluster in sorted(self._clusters(now_ms)):
            rebuilt = self._rebuild(cluster, now_ms).map
            present = sorted(one.register.node for one in self._present(now_ms) if one.register.cluster == cluster)
            counts: Finding = {"tables": len(rebuilt.tables), "shards": len(rebuilt.shards)}
            problems = self.problems(cluster, now_ms)
            found.append({"cluster": f"{cluster:x}", "nodes": [*present], **counts, "problems": problems})
        return {"recovery": found}

    def events(self) -> list[str]:
        """Return the log lines since the last call."""
        lines, self._lines = self._lines, []
        return lines

    def _registered(self, source: bytes, register: m.Register, now_ms: int) -> Replies:
        reason = reject_reason(register, register.cluster, 0)
        if reason is not None:
            return [(source, m.RegisterRefused(reason))]
        key = (register.node, register.incarnation)
        survivor = self._survivors.setdefault(key, _Survivor(source, register, now_ms))
        survivor.source, survivor.register, survivor.heard_ms = source, register, now_ms
        is_needed = register.cluster and survivor.stored.map is None
        return [(source, m.MapRequest(0))] if is_needed else []

    def _keep(self, source: bytes, message: AdmittedMessage) -> None:
        if len(self._requests) < REQUESTS_MAX:
            self._requests.append((source, message))

    def _reject_reason(self, cluster: int, now_ms: int) -> str:
        """If no node of the cluster has registered, return the refusal for `zkv recover map`. Otherwise return ""."""
        if cluster not in self._clusters(now_ms):
            return f"no node of cluster {cluster:x} has registered with coordinator {self.name}"
        return ""

    def _present(self, now_ms: int) -> list[_Survivor]:
        """Return the nodes that still register: each does so every limits.REGISTER_MS."""
        return [one for one in self._survivors.values() if now_ms - one.heard_ms <= limits.NODE_DOWN_MS]

    def _nodes_with_data(self) -> list[m.Register]:
        """Return the nodes that have named a cluster when they last registered. A silent one may only be paused."""
        in_order = sorted(self._survivors.values(), key=lambda survivor: survivor.heard_ms)
        latest = {survivor.register.node: survivor.register for survivor in in_order}
        return [register for register in latest.values() if register.cluster]

    def _clusters(self, now_ms: int) -> set[int]:
        return {one.register.cluster for one in self._present(now_ms)} - {0}

    def _rebuild(self, cluster: int, now_ms: int) -> RebuiltMap:
        present = self._present(now_ms)
        members = [one for one in present if one.register.cluster == cluster]
        maps = [one.map for one in self._stored(cluster, now_ms) if one.map is not None]
        replaced = [one.register.node for one in present if not one.register.cluster]
        return rebuild(cluster, [one.register for one in members], maps, replaced)

    def _stored(self, cluster: int, now_ms: int) -> list[StoredState]:
        of_nodes = [one.stored for one in self._present(now_ms) if one.register.cluster == cluster]
        if self.ordered is None or self.ordered.request.cluster != cluster:
            return of_nodes
        return [*of_nodes, self.ordered.own]

    def _recover_as_ordered(self, request: RecoverCluster, now_ms: int) -> MapCommand | None:
        """Return the command that recovers the map without the lost nodes. None: a survivor has not sent its map."""
        present = [one for one in self._present(now_ms) if one.register.cluster in (0, request.cluster)]
        if not {one.register.node for one in present if one.stored.map is not None}.issuperset(request.survivors):
            return None
        rebuilt = self._rebuild(request.cluster, now_ms)
        known = without_nodes(rebuilt.map, [one.register for one in present], request.lost)
        first_id = max(rebuilt.first_id, first_id_after(request.map_version))
        return self._recover(request.cluster, RebuiltMap(known, first_id, ()), now_ms)

    def _found(self) -> MapCommand:
        """Return the command that sets the cluster's id and the incarnation of the coordinator group.

        A new cluster has no release to return to, so it begins as finished.
        """
        incarnation, cluster = self.rng.randrange(1, 2**63), self.rng.randrange(1, 2**63)
        delta = MapDelta(incarnation, 1, tuning=self.settings if self.settings != ClusterSettings() else None)
        return MapCommand(
            finishing(delta, versions.PROTOCOL_VERSION), Counters(), cluster=cluster, coordinators=self.group
        )

    def _recover(self, cluster: int, rebuilt: RebuiltMap, now_ms: int) -> MapCommand:
        known, first = rebuilt.map, rebuilt.first_id
        parts = (known.tables, known.nodes, known.shards)
        delta = finishing(
            MapDelta(self.rng.randrange(1, 2**63), first, *parts, tuning=known.tuning),
            finished_in(known),
            role_in(known),
        )
        members = [one for one in self._present(now_ms) if one.register.cluster == cluster]
        what = f"{len(known.tables)} tables and {len(known.shards)} shards from {len(members)} nodes"
        self._lines.append(warning(f"the map of cluster {cluster:x} is recovered: {what}"))
        counts = Counter([shard.table for shard in known.shards])
        stored = self._stored(cluster, now_ms)
        command = MapCommand(
            delta,
            Counters(first, first, first, first),
            cluster=cluster,
            settings=tuple([_settings_of(table, counts[table.table]) for table in known.tables]),
            coordinators=self.group,
            access=_newest([one.policy for one in stored], first),
            quotas=_newest([one.quotas for one in stored], first),
        )
        return with_settings(command, [one.settings for one in stored if one.settings is not None])

    def _tell(self, problems: dict[int, list[str]], present: int) -> None:
        """Log once what the coordinator waits for."""
        line = "no node has registered yet: the cluster begins when one does, or at once with --new-cluster"
        if self.expected_nodes > 1:
            line = f"{present} of {self.expected_nodes} nodes have registered (--expect-nodes): start the others"
        if known := self._nodes_with_data():
            what = f"node {known[0].node} has data of cluster {known[0].cluster:x}, and no longer registers"
            line = warning(f"the map is lost, and {what}: start it, or begin again with --new-cluster")
        if problems:
            line = "; ".join(f"cluster {cluster:x}: {', '.join(found)}" for cluster, found in problems.items())
            line = warning(
                f"the map is lost and not recovered yet ({line}); start what is missing, or run `zkv recover cluster`"
            )
        if line != self._told and len(self._lines) < TOLD_MAX:
            self._told = line
            self._lines.append(line)


def _newest[Versioned: (AccessPolicy, Quotas)](stored: list[Versioned | None], version: int) -> Versioned | None:
    """Return the newest of the nodes' policies or quotas, with its version set to `version`. None: no node has any."""
    found = sorted([one for one in stored if one is not None], key=lambda one: one.version)
    return structs.replace(found[-1], version=version) if found else None


def _settings_of(table: TableInfo, shards: int) -> TableSettings:
    """Return the creation request of a recovered table with so many shards, as far as the map has it.

    A hash table with fewer shards than the default must have been created small, and is to stay so.
    """
    created = shards if table.partitioner == Partitioner.HASH and shards < DEFAULT_SHARDS else 0
    return TableSettings(TableId(table.table), table.name, table.nonce, table.partitioner, table.replicas, created, ())
