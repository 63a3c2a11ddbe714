"""Immutable copies of what the router knows about shards and nodes, for calls that bypass it (`shortcut`).

The router replaces the copy after each change, so any thread may read it. An outdated copy costs only a retry.
"""

from typing import Final, NamedTuple

from zkv.core.client.endpoints import Endpoint, Endpoints, RequestTarget
from zkv.core.client.retry_policy import attempt_ms
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId, ShardId


class Route:
    """The connection for a shard's requests, with the timeout of a first attempt."""

    __slots__ = ("address", "attempt_ms", "endpoint", "forwarding")

    def __init__(self, endpoint: Endpoint, target: RequestTarget) -> None:
        self.address: Final = target.address
        self.endpoint: Final = endpoint  # only for its protocol, which the node can state later
        self.forwarding: Final = target.forwarding
        self.attempt_ms: Final = attempt_ms(endpoint.reply_ms, 0)


class TableRoutes(NamedTuple):
    """The shards of a table in range order, with their start keys."""

    is_hashed: bool
    starts: tuple[bytes, ...]
    shards: tuple[ShardDescriptor, ...]

    @property
    def partitioner(self) -> Partitioner:
        """How the table orders its keys."""
        return Partitioner.HASH if self.is_hashed else Partitioner.RANGE


class Routes:
    """An unchanging copy of the shard map's tables and the usable connections.

    `token` is the token of the login, or None if the client has no user. Until the client has a map and is logged in,
    `tables` is empty, so no call takes a shortcut. `known` has the results of `find` so far.
    """

    __slots__ = ("_forwarder", "_nodes", "cluster", "known", "map_version", "tables", "token")

    def __init__(self, shard_map: ShardMap | None, endpoints: Endpoints, token: bytes | None) -> None:
        is_ready = shard_map is not None and token != b""
        self.token: Final = token
        self.known: Final[dict[ShardId, Route]] = {}
        self.cluster: Final = shard_map.cluster if shard_map is not None else 0
        self.map_version: Final = shard_map.version if shard_map is not None else 0
        self.tables: Final = _tables(shard_map) if shard_map is not None and is_ready else {}
        self._nodes: Final = _nodes(shard_map, endpoints) if shard_map is not None and endpoints.direct else {}
        self._forwarder: Final = None if endpoints.direct else _forwarder(endpoints)

    def find(self, info: ShardDescriptor) -> Route | None:
        """Return and remember the route to a shard of `tables`, or None if it is unknown."""
        route = self.route_of(info)
        if route is not None:
            self.known[info.shard] = route
        return route

    def route_of(self, info: ShardDescriptor) -> Route | None:
        """Return the route for requests to this shard's leader: the forwarding node if one is set, or else the leader.

        None means that no route is known, so the router must handle the request.
        """
        leader = info.leader_member()
        return self._forwarder or (self._nodes.get(leader.node) if leader is not None else None)


class RouteSource:
    """The shared reference through which the router publishes its latest `Routes` to shortcuts in any thread."""

    __slots__ = ("routes",)

    def __init__(self, endpoints: Endpoints) -> None:
        self.routes = Routes(None, endpoints, None)


def _tables(shard_map: ShardMap) -> dict[str, TableRoutes]:
    tables: dict[str, TableRoutes] = {}
    for name, table in shard_map.tables_by_name.items():
        starts = shard_map.starts_of(table.table)
        if starts and not starts[0]:  # so each key has a shard that starts at or below it
            tables[name] = TableRoutes(table.partitioner == Partitioner.HASH, starts, shard_map.shards_of(table.table))
    return tables


def _nodes(shard_map: ShardMap, endpoints: Endpoints) -> dict[NodeId, Route]:
    routes: dict[NodeId, Route] = {}
    for endpoint in endpoints.by_address.values():
        node = shard_map.nodes.get(NodeId(endpoint.node))
        if node is not None and node.address == endpoint.address and endpoint.usable:
            routes[node.node] = Route(endpoint, endpoint.direct_target)
    return routes


def _forwarder(endpoints: Endpoints) -> Route | None:
    target = endpoints.forwarding_target()
    if target is None:
        return None
    endpoint = endpoints.by_address[target.address]
    return Route(endpoint, target) if endpoint.usable else None
