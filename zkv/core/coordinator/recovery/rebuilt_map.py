"""Rebuilds a shard map that all coordinators have lost.

Each node stores the newest map that it has received. Each replica has the descriptor of its shard, with table,
partitioner and range (rule 24). The newest stored map and the newer descriptors give the map as of the loss.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from msgspec import structs

from zkv.core.coordinator.nodes.registry import registered, was_given_up
from zkv.core.coordinator.state.state import first_id_after
from zkv.core.protocol.messages import Register
from zkv.core.shard.descriptor import ShardDescriptor, ShardState, have_common_keys
from zkv.core.shardmap.messages import MapSnapshot, NodeAdminState, NodeInfo, Partitioner, TableInfo
from zkv.core.shardmap.shard_map import ShardMap, descriptor_epoch
from zkv.ids import NodeId, ShardId, TableId

NAMED_MAX: Final = 10  # shards that a sentence names


class RebuiltMap(NamedTuple):
    """A shard map that was rebuilt from the nodes.

    `first_id` is above every id, and every map version, that any node knows. `problems` says in sentences what is
    missing; without a problem, the map is complete.
    """

    map: MapSnapshot
    first_id: int
    problems: tuple[str, ...]


def rebuild(
    cluster: int, registers: Sequence[Register], maps: Sequence[MapSnapshot], replaced: Iterable[NodeId] = ()
) -> RebuiltMap:
    """Return the map of `cluster` from the registrations of its nodes and the maps that they store.

    `replaced`: nodes that have registered with an empty data directory. There is nothing to wait for from them.
    """
    newest = max(maps, key=lambda known: known.version, default=MapSnapshot(0, 0, cluster, (), (), (), (), ()))
    indexed = ShardMap(newest)
    registers = [one for one in registers if not was_given_up(one, indexed)]
    reported = newest_descriptors(registers)
    unnamed = _unnamed_tables(reported.values(), {info.table for known in maps for info in known.tables})
    begun = without_overlaps(info for info in reported.values() if info.table in unnamed)
    tables = (*newest.tables, *unnamed.values())
    rebuilt = ShardMap(structs.replace(newest, tables=tables, shards=(*newest.shards, *begun)))
    rebuilt.merge_reports(reported.values())
    for shard in newest.shards:  # replicas do not know the state of their shard
        current = rebuilt.shards.get(shard.shard)
        if current is not None:
            rebuilt.shards[shard.shard] = structs.replace(current, state=shard.state)
    left = {info.node for known in maps for info in known.nodes} - {info.node for info in newest.nodes}
    known_nodes = {info.node for info in newest.nodes} | left
    joined = {info.node: registered(info, None) for info in registers if info.node not in known_nodes}
    rebuilt.nodes |= joined
    problems = [f"the name of table {table} is unknown: it would be {info.name}" for table, info in unnamed.items()]
    present = {info.node for info in registers}.union(replaced)
    problems += [*_missing_nodes(newest.nodes, present), *_missing_shards(rebuilt, registers)]
    return RebuiltMap(rebuilt.snapshot(), first_id_after(_highest_id(maps, registers)), tuple(problems))


def is_complete(shards: Sequence[ShardDescriptor]) -> bool:
    """Whether these shards of one table, given in range order, cover all keys without a gap or an overlap."""
    ends = [info.end for info in shards]
    return [info.start for info in shards] == [b"", *ends[:-1]] and ends[-1:] == [b""]


def newest_descriptors(registers: Iterable[Register]) -> dict[ShardId, ShardDescriptor]:
    """Return the newest reported descriptor of each shard."""
    newest: dict[ShardId, ShardDescriptor] = {}
    for info in [report.info for register in registers for report in register.reports]:
        held = newest.get(info.shard)
        if held is None or (descriptor_epoch(info), info.leader) > (descriptor_epoch(held), held.leader):
            newest[info.shard] = info
    return newest


def _unnamed_tables(reported: Iterable[ShardDescriptor], known: set[TableId]) -> dict[TableId, TableInfo]:
    """Return a table named `recovered-ID` for each reported table id that is not among the `known` ones.

    Such a table was created just before the loss, or no node's map has arrived.
    """
    tables: dict[TableId, TableInfo] = {}
    for info in reported:
        if info.table not in known:
            held = tables.get(info.table)
            replicas = max(len(info.membership.voters), held.replicas if held is not None else 1)
            by = Partitioner(info.partitioner)
            tables[info.table] = TableInfo(info.table, f"recovered-{info.table}", by, replicas, nonce=int(info.table))
    return tables


def without_overlaps(shards: Iterable[ShardDescriptor]) -> list[ShardDescriptor]:
    """Return the shards without those that overlap one of a later range version, and so were split or merged."""
    kept: list[ShardDescriptor] = []
    for info in sorted(shards, key=lambda info: -info.range_version):
        if not any(info.table == other.table and have_common_keys(info, other) for other in kept):
            kept.append(info)
    return kept


def _missing_nodes(nodes: Iterable[NodeInfo], present: set[NodeId]) -> list[str]:
    missing = [info for info in nodes if info.node not in present and info.admin_state is not NodeAdminState.REMOVED]
    return [f"node {info.node} ({info.address}) has not registered" for info in missing]


def _missing_shards(rebuilt: ShardMap, registers: Iterable[Register]) -> list[str]:
    reports = [report for register in registers for report in register.reports]
    reported = {report.info.shard for report in reports}
    led = {report.info.shard for report in reports if report.is_leader}
    active = sorted(shard for shard, info in rebuilt.shards.items() if info.state == ShardState.ACTIVE)
    unreported = [shard for shard in active if shard not in reported]
    leaderless = [shard for shard in active if shard in reported and shard not in led]
    problems = [f"no node has reported {_shards(unreported)}"] if unreported else []
    problems += [f"{_shards(leaderless)} without a leader"] if leaderless else []
    for table, info in rebuilt.tables.items():
        if not is_complete(rebuilt.shards_of(table)):
            problems.append(f"the reported shards of table {info.name} do not cover all keys")
    return problems


def _shards(shards: Sequence[ShardId]) -> str:
    more = f" and {len(shards) - NAMED_MAX} more" if len(shards) > NAMED_MAX else ""
    return f"shard{'s' if len(shards) > 1 else ''} {', '.join(map(str, shards[:NAMED_MAX]))}{more}"


def _highest_id(maps: Iterable[MapSnapshot], registers: Iterable[Register]) -> int:
    """Return the highest table, shard or replica id, or map version. Operators are numbered from the same start."""
    reports = [report for register in registers for report in register.reports]
    shards = [info for known in maps for info in known.shards] + [report.info for report in reports]
    groups = [info.membership for info in shards]
    members = [member.replica for group in groups for member in (*group.voters, *group.learners)]
    tables = [info.table for known in maps for info in known.tables] + [info.table for info in shards]
    versions = [known.version for known in maps]
    replicas = [report.replica for report in reports]
    return max([0, *members, *tables, *versions, *replicas, *(info.shard for info in shards)])
