"""Decides what `zkv recover cluster` must still do, from what the running processes report.

The command keeps no state. After each step it asks again, so a repeated command continues an interrupted one.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from zkv.core.coordinator.group.membership import generation_of
from zkv.core.coordinator.recovery.lost_nodes import SurvivingReplicas, without_nodes
from zkv.core.coordinator.recovery.rebuilt_map import rebuild
from zkv.core.protocol.cluster_recovery import CoordinatorSurvey, CopyState, NodeSurvey, RecoverCluster, Survey
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.lost_disks import is_lost
from zkv.core.shardmap.recoveries import is_from_before_recovery
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import NotPossible
from zkv.ids import NodeId, ReplicaId, ShardId

_Copies = Mapping[ReplicaId, CopyState]


class ShardSource(NamedTuple):
    """A shard that must continue from one replica, and the best such replica."""

    info: ShardDescriptor
    node: NodeId
    copy: CopyState


class RecoveryPlan(NamedTuple):
    """The remaining steps of a recovery.

    If there is an `order`, it goes first, to the `coordinator` at `address`. The `shards` follow. The shards
    `without_copy` cannot continue. `map` is the shard map as it is after the order. The shards in `merging`
    wait, because their left neighbour may still replace them by an earlier copy of their rows. Those in `unrepaired`
    have no leader and no sound majority. They are left alone, because a sound copy may still catch up without a loss.
    """

    address: str
    coordinator: CoordinatorSurvey
    order: RecoverCluster | None
    shards: list[ShardSource]
    without_copy: list[ShardDescriptor]
    map: ShardMap
    merging: set[ShardId]
    unrepaired: list[ShardSource]

    @property
    def next_shards(self) -> list[ShardSource]:
        """The shards that wait for no other one."""
        return [one for one in self.shards if one.info.shard not in self.merging]

    @property
    def is_published(self) -> bool:
        """Whether the shards can continue now: a coordinator leads, and its map has them with their ranges."""
        if self.order is not None or self.coordinator.map is None or (self.shards and not self.next_shards):
            return False
        published = {(info.shard, info.range_version) for info in self.coordinator.map.shards}
        return published.issuperset((one.info.shard, one.info.range_version) for one in self.shards)


def known_addresses(surveys: Iterable[Survey]) -> set[str]:
    """Return the addresses of all processes that these replies name."""
    found: set[str] = set()
    for survey in surveys:
        if survey.map is not None:
            found.update(survey.map.coordinators, [node.address for node in survey.map.nodes])
        if isinstance(survey, CoordinatorSurvey):
            found.update(survey.addresses)
    return found


def omitted_processes(plan: RecoveryPlan, surveys: Mapping[str, Survey], given: Iterable[str]) -> list[str]:
    """Describe each known process that the plan leaves out. It may be lost, or only be starting."""
    nodes = {node.address: f"node {node.node}" for node in plan.map.nodes.values()}
    silent = sorted(known_addresses(surveys.values()).union(given) - surveys.keys())
    lines = [f"{nodes.get(address, 'the coordinator or new node')} at {address} does not answer" for address in silent]
    running = {one.name for one in surveys.values() if isinstance(one, CoordinatorSurvey)}
    for name in sorted(running.difference(plan.coordinator.group)):
        lines.append(f"coordinator {name} runs, but has not reached {plan.coordinator.name}")
    return lines


def plan_recovery(surveys: Mapping[str, Survey]) -> RecoveryPlan:
    """Return the plan for these replies, which are given by address. Raises NotPossible."""
    coordinators = {address: one for address, one in sorted(surveys.items()) if isinstance(one, CoordinatorSurvey)}
    if not coordinators:
        raise NotPossible("no coordinator answers", advice="start the coordinators, and name them in --address")
    address = max(coordinators, key=lambda address: _rank(coordinators[address]))
    nodes = [one for one in surveys.values() if isinstance(one, NodeSurvey)]
    cluster = _only_cluster(surveys, nodes)
    registers = [one.register for one in nodes]
    copies = {replica: copy for one in nodes for replica, copy in one.copies.items()}
    maps = [one.map for one in surveys.values() if one.map is not None]
    before = rebuild(cluster, [one for one in registers if one.cluster], maps).map
    surviving = SurvivingReplicas(before, registers)
    lost = _nodes_to_give_up(ShardMap(before), surviving, copies)
    after = without_nodes(before, registers, lost)
    best, order = coordinators[address], None
    has_map = best.map is not None and not is_from_before_recovery(best.map.version, before.version)
    if not best.leads or not has_map or after != before:
        with_map = surviving.nodes.intersection(one.register.node for one in nodes if one.map is not None)
        order = RecoverCluster(1, cluster, before.version, tuple(sorted(with_map)), tuple(sorted(lost)))
    plan = RecoveryPlan(address, best, order, [], [], ShardMap(after), set(), [])
    for info in after.shards:
        if info.state == ShardState.ACTIVE:
            _add_shard(plan, info, surviving, copies)
    return plan


def _rank(one: CoordinatorSurvey) -> tuple[int, bool, bool, bool, int]:
    """Order the coordinators: one that has begun a recovery is best, then the leader, then the newest map."""
    version = one.map.version if one.map is not None else 0
    return generation_of(one.replica), one.replica > 0, version > 0, one.leads, version


def _only_cluster(surveys: Mapping[str, Survey], nodes: list[NodeSurvey]) -> int:
    addresses = {one.map.cluster: address for address, one in surveys.items() if one.map is not None}
    if len(addresses) > 1:
        found = ", ".join(f"{address} to {cluster:x}" for cluster, address in sorted(addresses.items()))
        advice = "correct --address; if new machines have founded a cluster, start them again with empty directories"
        raise NotPossible(f"the processes belong to several clusters: {found}", advice=advice)
    if not addresses or not any(one.register.cluster for one in nodes):
        advice = "start the surviving nodes and add one to --address; if none is left, restore a backup"
        raise NotPossible("no node with data answers", advice=advice)
    return next(iter(addresses))


def _is_stopped(shard_map: ShardMap, info: ShardDescriptor, surviving: SurvivingReplicas, copies: _Copies) -> bool:
    """Whether the running nodes cannot elect a leader for the shard: they are no majority, or all are damaged."""
    voters = info.membership.voters
    running = [voter for voter in voters if voter.node in surviving.nodes and not is_lost(shard_map, voter)]
    are_damaged = all(voter.replica in copies and not copies[voter.replica].is_sound for voter in running)
    return len(running) < majority(len(voters)) or are_damaged


def _nodes_to_give_up(shard_map: ShardMap, surviving: SurvivingReplicas, copies: _Copies) -> set[NodeId]:
    """Return the missing nodes for which a shard with a surviving copy waits. Other missing nodes may return."""
    lost: set[NodeId] = set()
    for info in shard_map.shards.values():
        if info.state == ShardState.DROPPING or not _is_stopped(shard_map, info, surviving, copies):
            continue
        if surviving.voters_of(info) or surviving.with_keys_of(info):
            lost.update(voter.node for voter in info.membership.voters if not is_lost(shard_map, voter))
    return lost - surviving.nodes


def _add_shard(plan: RecoveryPlan, info: ShardDescriptor, surviving: SurvivingReplicas, copies: _Copies) -> None:
    """Add the shard if it is stopped, with its best copy: a sound one if possible, and then the latest log."""
    damaged = {node: one for node, one in surviving.all_voters_of(info).items() if not copies[one.replica].is_sound}
    reports = surviving.voters_of(info) or damaged  # the last resort gives a damaged copy the range of the map
    sources = [ShardSource(info, node, copies[report.replica]) for node, report in reports.items()]
    best = max(sources, key=lambda one: (one.copy.is_sound, one.copy.last_term, one.copy.last_index), default=None)
    if best is not None and best.copy.may_merge:
        plan.merging.update(one.shard for one in plan.map.shards_of(info.table) if one.start == info.end != b"")
    if not _is_stopped(plan.map, info, surviving, copies):
        lacks_copies = sum(one.copy.is_sound for one in sources) < majority(len(info.membership.voters))
        if best is not None and lacks_copies and not any(report.is_leader for report in reports.values()):
            plan.unrepaired.append(best)
    elif best is not None:
        plan.shards.append(best)
    else:
        plan.without_copy.append(info)
