"""Sentences that explain where keys, shards and replicas are, and which changes are running."""

from collections.abc import Collection

from zkv.core.coordinator.schedulers.hash_borders import serving_nodes
from zkv.core.coordinator.schedulers.merges import bytes_together_max
from zkv.core.coordinator.schedulers.splits import split_size
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.formats.redis import is_redis_database
from zkv.core.placement.shard_counts import spread_size
from zkv.core.placement.table_placement import ring_of, shard_token
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.key_groups import key_text
from zkv.core.shardmap.messages import NodeAdminState, NodeState, Partitioner, TableInfo
from zkv.core.shardmap.partitioner import hash_slot, partition_key
from zkv.core.shardmap.shard_map import is_live
from zkv.errors import NoSuchTable, NotPossible, Unavailable
from zkv.ids import NodeId, ShardId
from zkv.monitoring.cluster_state import ClusterState, Row, range_text
from zkv.monitoring.process_problems import avoided_nodes


class Explanations:
    """Words the answers of `zkv explain` from one ClusterState. Each public method returns the lines to print."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._map = state.map

    def key(self, key: bytes, table: str) -> list[str]:
        """Return lines that say which shard owns a key and why, followed by the explanation of that shard.

        Raises NoSuchTable for an unknown table.
        """
        info = self._map.table(table)
        if info is None:
            raise NoSuchTable(f"there is no table {table!r}")
        shard = self._map.locate(info.table, partition_key(info.partitioner, key))
        if shard is None:
            raise Unavailable("the shard map has no shard for the key")
        text = range_text(info.partitioner, shard)
        if info.partitioner == Partitioner.HASH:
            first = f"the low 16 bits of the key's CRC-32 are {hash_slot(key)}: shard {shard.shard} owns {text}"
        else:
            first = f"table {table} is sorted by key: shard {shard.shard} owns {text}"
        return [first, *self.shard(shard.shard)]

    def shard(self, number: int) -> list[str]:
        """Return lines that explain a shard: its replicas and leader, when it splits or merges, and its operators.

        Raises NotPossible for an unknown shard.
        """
        info = self._map.shards.get(ShardId(number))
        if info is None:
            raise NotPossible(f"there is no shard {number}")
        table = self._map.tables[info.table]
        lines = [
            f"shard {number} of table {table.name}: {info.state.name.lower()}, epoch {info.range_version}."
            f"{info.membership.version}, replica count {table.replicas}"
        ]
        if info.state == ShardState.DROPPING:
            return [*lines, "the table was dropped: the replicas are being deleted"]
        lines += [self._placement(table, info), self._state.live.leader_text(info)]
        voters = [voter.node for voter in info.membership.voters]
        lines += avoided_nodes(self._state, voters) + self._zone(table, voters) + self.gathering(voters)
        lines += [
            self._lost_replica(info, voter.node) for voter in info.membership.voters if not is_live(self._map, voter)
        ]
        lines += [*self._groups(table, info), *self._size(table, info), *self._requests(info)]
        rows = [row for row in self._state.operator_rows() if row["shard"] == number]
        return lines + self._operators(rows, "no operator is running for this shard")

    def node(self, name: str) -> list[str]:
        """Return lines with a node's state, its number of replicas, its fair share, and the operators that concern it.

        Raises NotPossible for an unknown node.
        """
        node = self._map.nodes.get(NodeId(name))
        if node is None:
            raise NotPossible(f"there is no node {name}")
        row = next(row for row in self._state.node_rows() if row["id"] == name)
        lines = [
            f"{name} is {node.state.name.lower()} at {node.address}, weight {node.weight:g}, "
            f"{f'zone {node.zone}' if node.zone else 'no zone'}",
            f"it has {row['shards']} replicas, {row['leaders']} of them leaders",
        ]
        lines += self._share(NodeId(name)) + avoided_nodes(self._state, [name]) + self.gathering([name])
        lines += [
            f"table {table} prefers {'its zone' if zone == node.zone else f'zone {zone}'} for leaders"
            for table, zone in sorted(self._state.coordinator.leader_zones.items())
            if self._map.table(table) is not None
        ]
        if node.state == NodeState.DOWN:
            lines.append(self._failure(NodeId(name)))
        rows = [row for row in self._state.operator_rows() if name in (row["from"], row["to"])]
        return lines + self._operators(rows, "no operator is running for this node")

    def _zone(self, table: TableInfo, voters: Collection[NodeId]) -> list[str]:
        zone = self._state.coordinator.leader_zones.get(table.name)
        if zone is None:
            return []
        inside = [name for name, node in sorted(self._map.nodes.items()) if node.zone == zone and name in voters]
        where = f": {', '.join(inside)}" if inside else ", but the shard has no replica there"
        return [f"table {table.name} prefers zone {zone} for leaders{where}"]

    def gathering(self, nodes: Collection[str]) -> list[str]:
        """Return a line for each machine of these nodes whose leaders are gathered, with the reason."""
        return [
            f"the leaders of {', '.join(one.others)} gather on {one.home}, because the nodes compete for the cores of "
            f"their machine ({one.why}); they spread after {one.spread_in_ms / 1_000:.0f} s without that, or after "
            "`zkv tune --gather off`"
            for one in self._state.coordinator.gathered
            if not {one.home, *one.others}.isdisjoint(nodes)
        ]

    def _operators(self, rows: list[Row], none: str) -> list[str]:
        if not self._state.has_coordinator:
            return ["the running operators are unknown: no leading coordinator has answered"]
        return [_operator_text(row) for row in rows] or [none]

    def _share(self, name: NodeId) -> list[str]:
        node = self._map.nodes[name]
        match node.admin_state:
            case NodeAdminState.DRAINING:
                change = f"replaced by {node.replacement}" if node.replacement else "drained"
                return [f"it is being {change}: all replicas move away, and it gets no new ones"]
            case NodeAdminState.REMOVED:
                return ["it is being removed: it leaves the shard map when all its replicas are rebuilt on other nodes"]
        serving = [other for other in self._map.nodes.values() if other.admin_state == NodeAdminState.SERVING]
        replicas = sum(len(info.membership.voters) for info in self._map.shards.values())
        fair = replicas * node.weight / sum(other.weight for other in serving)
        lines = [f"its fair share by weight is {fair:.1f} of {replicas} replicas"]
        load = self._state.node_load(name)
        if load is not None and self._map.tuning.balance:
            if any(table.partitioner == Partitioner.RANGE for table in self._map.tables.values()):
                lines.append(_load_text("bytes in range tables", load.bytes, load.bytes_in_shares, load.bytes_off))
            requests = load.requests, load.requests_in_shares, load.requests_off
            lines += [] if self.gathering([name]) else [_load_text("requests/s as leader", *requests)]
        if not self._map.tuning.balance:
            lines.append("the balancer is off (`zkv tune --balance on`)")
        return lines

    def _placement(self, table: TableInfo, info: ShardDescriptor) -> str:
        nodes = ", ".join(voter.node for voter in info.membership.voters)
        candidates = [node for node in self._map.nodes.values() if node.accepts_replicas]
        if table.partitioner != Partitioner.HASH or not candidates:
            return f"the replicas are on {nodes}"
        owners = ring_of(candidates).owners(shard_token(table.table, info.start), table.replicas)
        if set(owners) == {voter.node for voter in info.membership.voters}:
            return f"the replicas are on {nodes}: the first nodes of the hash ring after the shard's token"
        reason = "the hash ring, adjusted to keep each node at its fair share with few moves"
        return f"the replicas are on {nodes}: {reason} (without adjustment: {', '.join(owners)})"

    def _groups(self, table: TableInfo, info: ShardDescriptor) -> list[str]:
        delimiter = table.delimiter
        if not delimiter:
            return []
        text = (
            f"keys that are equal up to the first {key_text(delimiter)} are a group, and no split falls inside a group"
        )
        has_one_group = info.shard in self._state.coordinator.one_group
        return [f"{text}; this shard has a single group, so it is not split" if has_one_group else text]

    def _size(self, table: TableInfo, info: ShardDescriptor) -> list[str]:
        threshold, size = self._state.threshold("split_bytes"), self._state.shard_bytes(info.shard)
        if threshold is None:
            return []
        text = "size not counted yet" if size is None else f"size {size} bytes"
        above = self._state.coordinator.split_above or threshold
        if table.partitioner == Partitioner.RANGE and self._map.tuning.balance:
            shards, nodes = self._map.shard_count(table.table), serving_nodes(self._map.nodes.values())
            early = self._state.threshold("early_split_bytes") or threshold
            if not is_redis_database(table.name):
                above = spread_size(split_size(early, self._map), above, shards, nodes)
            threshold = spread_size(early, threshold, shards - 1, nodes)
        text += f"; it splits above {above} bytes" if above else "; automatic splits by size are off"
        merged_max = bytes_together_max(self._state.threshold("merge_bytes") or 0, threshold)
        cold_s = (self._state.threshold("cold_ms") or 0) / 1_000
        merge = f"it merges with a neighbour if both are cold for {cold_s:g} s and have at most {merged_max} bytes"
        if table.partitioner == Partitioner.HASH:
            merge += ", except at the borders of the table's creation and those that its nodes need"
        return [text, merge if merged_max else "automatic merges are off"]

    def _requests(self, info: ShardDescriptor) -> list[str]:
        load = self._state.shard_load(info.shard)
        if load is None:
            return []
        text = f"{load.requests:.0f} requests/s, long-term average {load.steady:.0f}{self._hot(info)}"
        if not self._map.tuning.balance:
            return [f"{text}; the balancer is off (`zkv tune --balance on`)"]
        moved = f"it moved recently and stays for {load.stays_ms / 1_000:.0f} s"
        return [f"{text}; {moved if load.stays_ms else 'the balancer may move it'}"]

    def _hot(self, info: ShardDescriptor) -> str:
        status = self._state.coordinator
        if not status.hot_above:
            is_useless = status.gathered and self._state.threshold("split_requests")
            return "; no split by load while leaders gather" if is_useless else "; automatic splits by load are off"
        if info.shard in status.hot_keys:
            what = "key group" if self._map.tables[info.table].delimiter else "key"
            why = f"one {what} gets most requests"
            if info.partitioner == Partitioner.RANGE:
                why += ", the keys ascend"
            why += ", or it would divide too many transactions or scans"
            if self._map.tables[info.table].name == DOCUMENTS:
                why += ", or make the batches of tenants too small"
            return f", above {status.hot_above:.0f}; a split cannot help because {why}"
        return f"; it splits after some time above {status.hot_above:.0f}"

    def _lost_replica(self, info: ShardDescriptor, name: NodeId) -> str:
        node = self._map.nodes.get(name)
        if node is not None and node.state == NodeState.UP:
            return f"the replica on {name} is lost: the node has a new data directory"
        return f"the replica on {name} is down: {self._failure(name)}"

    def _failure(self, name: NodeId) -> str:
        age_ms = self._state.heartbeat_age_ms(name)
        grace_s = self._map.tuning.grace_ms / 1_000
        if age_ms is None:
            return f"{name} is down; its replicas are rebuilt on other nodes after {grace_s:g} s"
        left_s = grace_s - age_ms / 1_000
        if left_s > 0:
            return f"no heartbeat from {name} for {age_ms / 1_000:.0f} s; its replicas are rebuilt in {left_s:.0f} s"
        candidates = [node for node in self._map.nodes.values() if node.accepts_replicas]
        return f"{name} is declared dead; {len(candidates)} other nodes can take its replicas"


def _load_text(what: str, load: int, shares: float, off: bool) -> str:
    return f"it has {load:,} {what}: {shares:.2f} of its fair share, {'to be balanced' if off else 'balanced'}"


def _operator_text(row: Row) -> str:
    steps = {
        "wait": "queued",
        "learn": "adding the new replica as a learner",
        "promote": "promoting the new replica to voter when it has caught up",
        "transfer": "transferring leadership",
        "remove": "removing the old replica",
        "create": "creating the replicas",
        "delete": "deleting the data",
        "drop": "deleting the replicas",
        "split": "the leader appends the split to its log",
        "merge": "copying the right neighbour through the log of the shard",
        "abandon": "the leader records that the change is aborted",
        "settle": "split; waiting for the first report of the new shard",
    }
    number = f"operator {row['id']}: " if row["id"] else ""
    route = f" from {row['from']} to {row['to']}" if row["from"] else f" on {row['to']}" if row["to"] else ""
    step = str(row["step"])
    return f"{number}{row['kind']} of shard {row['shard']}{route} ({row['why']}): {steps.get(step, step)}"
