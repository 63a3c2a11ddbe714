"""The nodes of the cluster as the course names them: `node:5001` is the first one, `node:5002` the second.

A node has the number at the end of its name, such as 4 for `node4`. If a name has none, all nodes are numbered in the
order of their names.
"""

import re
from collections import Counter
from collections.abc import Iterable, Mapping
from functools import cached_property
from itertools import pairwise
from typing import Final

from msgspec import structs

from zkv.core.shardmap.messages import MapSnapshot, NodeAdminState, NodeInfo, NodeState
from zkv.core.shardmap.partitioner import partition_key
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import InvalidRequest

TABLE: Final = "default"  # of the course's keys
_LABEL: Final = re.compile(r"(?:node:)?(\d{1,5})", re.ASCII)
_NUMBERED: Final = re.compile(r"(.*?)0*([1-9]\d{0,4})", re.ASCII)


def numbered(names: Iterable[str]) -> dict[int, str]:
    """Return the node names by their numbers, which are those at the ends of the names, such as 4 for `node4`.

    If a name has no number, or two have the same, all names are numbered from 1 in sorted order.
    """
    names = sorted(names)
    found = {int(match[2]): name for name in names if (match := _NUMBERED.fullmatch(name)) is not None}
    return dict(sorted(found.items())) if len(found) == len(names) else dict(enumerate(names, 1))


def port_in(label: object) -> int:
    """Parse the port from a node's label, such as "node:5004", "5004" or 5004. Raises InvalidRequest otherwise."""
    match = _LABEL.fullmatch(str(label))
    if match is None:
        raise InvalidRequest(f'a node is named by its port, such as "node:5004", not {label!a}')
    return int(match[1])


class Ring:
    """One version of the shard map, in which nodes are addressed by their course ports.

    `first` is the port of node number 1. `nodes` maps each port to its node, and `ports` each node name to its port.
    """

    def __init__(self, first: int, shard_map: MapSnapshot) -> None:
        self.map = shard_map
        nodes: Mapping[str, NodeInfo] = {info.node: info for info in shard_map.nodes}
        self.nodes = {first + number - 1: nodes[name] for number, name in numbered(nodes).items()}
        self.ports: dict[str, int] = {info.node: port for port, info in self.nodes.items()}
        self._first = first
        self._voters: dict[int, set[str]] = {
            info.shard: {voter.node for voter in info.membership.voters} for info in shard_map.shards
        }
        self._down = {node for node, info in nodes.items() if info.state != NodeState.UP}

    def only(self, table: str) -> "Ring":
        """Return a Ring with the same nodes but only the shards of `table`, or no shards if that does not exist."""
        tables = tuple(info for info in self.map.tables if info.name == table)
        shards = tuple(info for info in self.map.shards if tables and info.table == tables[0].table)
        return Ring(self._first, structs.replace(self.map, tables=tables, shards=shards))

    def shard_of(self, key: bytes) -> int | None:
        """Return the shard of a key in the course's table, or None if that table was dropped."""
        table = self._index.table(TABLE)
        info = self._index.locate(table.table, partition_key(table.partitioner, key)) if table is not None else None
        return info.shard if info is not None else None

    def table_of(self, shard: int) -> str:
        """Return the name of the shard's table, or "" if there is no such shard."""
        table = next((info.table for info in self.map.shards if info.shard == shard), None)
        return next((info.name for info in self.map.tables if info.table == table), "")

    @cached_property
    def _index(self) -> ShardMap:
        return ShardMap(self.map)

    def keys_on(self, port: int, keys: Counter[int]) -> int:
        """Count the keys of all shards that have a replica on the node. `keys` has the count of each shard."""
        return sum(keys[shard] for shard in self.shards_of(port))

    def leaders(self) -> dict[int, str]:
        """Return the label of each shard's leading node, such as "node:5001". Shards without a leader are left out."""
        leading = [(info.shard, info.leader_member()) for info in self.map.shards]
        return {shard: f"node:{self.ports[member.node]}" for shard, member in leading if member is not None}

    def leader_port(self, shard: int) -> int | None:
        """Return the port of the node that leads the shard, or None if the shard has no leader or does not exist."""
        leader = next((info.leader_member() for info in self.map.shards if info.shard == shard), None)
        return self.ports[leader.node] if leader is not None else None

    def distribution(self) -> dict[str, int]:
        """Return the number of shards that each node leads, by the node's label, such as "node:5001"."""
        counts = Counter(self.leaders().values())
        return {f"node:{port}": counts[f"node:{port}"] for port in self.nodes}

    def failed(self, shard: int) -> list[int]:
        """Return the sorted ports of the shard's voters whose nodes are not marked as up."""
        return sorted(self.ports[node] for node in self._voters.get(shard, set()) & self._down) if self._down else []

    def shards_of(self, port: int) -> list[int]:
        """Return the sorted shards that have a voter on the node at `port`. An unknown port has none."""
        name = self.nodes[port].node if port in self.nodes else None
        return sorted(shard for shard, voters in self._voters.items() if name in voters)

    def is_up(self, port: int) -> bool:
        """Whether there is a node at this port, and the shard map marks it as up."""
        return port in self.nodes and self.nodes[port].state == NodeState.UP

    def too_few_without(self, port: int) -> str:
        """Return a message if too few serving nodes would remain for the tables' replicas without this one, or else "".

        The coordinator refuses such a drain too, but not while the node still waits for its first shards.
        """
        wanted = max((table.replicas for table in self.map.tables), default=0)
        rest = [
            info.node
            for other, info in self.nodes.items()
            if other != port and info.admin_state == NodeAdminState.SERVING
        ]
        if len(rest) >= wanted:
            return ""
        name = f"node:{port} cannot leave: {len(rest)} nodes would remain"
        return f"{name} ({', '.join(rest)}), and each shard needs {wanted} replicas. Add a node first"

    def start_advice(self, port: int) -> str:
        """Return the advice for an error: how to restart the node at this port, or how to add one if there is none."""
        if port in self.nodes:
            return f"start it again; in a cluster of `zkv up`: zkv up start {self.nodes[port].node}"
        return f"start a node with `zkv up add`, or with: {self.start_command(port)}"

    def start_command(self, port: int) -> str:
        """Return a `zkv node` command line for a new node at this course port.

        Its name and its listening address continue the patterns of the existing nodes.
        """
        addresses = [info.address.rpartition(":") for info in self.nodes.values()]
        host, listens = addresses[-1][0] if addresses else "127.0.0.1", [int(parts[2]) for parts in addresses]
        steps = {after - before for before, after in pairwise(listens)}
        step = steps.pop() if len(steps) == 1 and min(steps) > 0 else 1
        number = port - self._first + 1
        listen = max(listens, default=7400) + step * max(number - len(listens), 1)
        last = next(reversed(self.ports), "node")
        match = _NUMBERED.fullmatch(last)
        name = f"{last if match is None else match[1]}{number}"
        join = ",".join(self.map.coordinators)
        return f"zkv node --id {name} --data data/{name} --listen {host}:{listen} --join {join}"
