"""Nodes that join and leave, and shards that move, through the course's routes. Moves of data are not awaited."""

from typing import Any

import msgspec

from zkv.client.aio import AsyncClient
from zkv.core.client import admin
from zkv.errors import InvalidRequest, NotPossible
from zkv.gateway.course.ring import Ring, port_in
from zkv.gateway.course.values import to_json
from zkv.gateway.http import arguments as a
from zkv.gateway.http.messages import Response
from zkv.gateway.http.tables import current_map


class EmptyBody(msgspec.Struct, forbid_unknown_fields=True):
    """The body of a request without arguments."""


class NodeBody(EmptyBody):
    """The body of requests about a node, by its port."""

    node: int | str | None = None
    node_port: int | str | None = None

    def port(self) -> int:
        """The port. Raises InvalidRequest."""
        return port_in(self.node if self.node_port is None else self.node_port)


class ShardBody(NodeBody):
    """The body of requests about a shard and the node that gets it."""

    shard_id: int = 0


_empty_body = a.decoder(EmptyBody)
_node_body = a.decoder(NodeBody)
_shard_body = a.decoder(ShardBody)


class Members:
    """Changes of the nodes of the cluster, for one call. `first`: the port of the first node."""

    def __init__(self, client: AsyncClient, first: int) -> None:
        self._client = client
        self._first = first

    async def ring(self) -> Ring:
        """The nodes now."""
        return Ring(self._first, await current_map(self._client))

    async def join(self, body: bytes) -> Response:
        """A node gets its share of the data. It must run, as in the course."""
        port = a.from_json(body, _node_body).port()
        await self._admit(port)
        moved = sum(max(replica["rows"], 0) for replica in (await self.replicas(port)).values())
        return _success({"node_added": f"node:{port}", "keys_moved": moved})

    async def leave(self, body: bytes) -> Response:
        """A node gives all of its data to the others."""
        port = a.from_json(body, _node_body).port()
        await self._drain(port)
        return _success({"node_removed": f"node:{port}"})

    async def register(self, body: bytes) -> Response:
        """The coordinator's route with the effect of `join`. Returns the shards of the node."""
        port = a.from_json(body, _node_body).port()
        await self._admit(port)
        return _success({"node_port": port, "shards": (await self.ring()).shards_of(port)})

    async def remove(self, body: bytes) -> Response:
        """The coordinator's route with the effect of `leave`. Returns the shards that other nodes get."""
        port = a.from_json(body, _node_body).port()
        shards = await self._drain(port)
        return _success({"node_port": port, "reassigned": shards})

    async def balance(self, body: bytes) -> Response:
        """Balance the shards over the nodes. Returns the moves under way."""
        a.from_json(body or b"{}", _empty_body)
        await self._client.ask(admin.change_settings(balance=True))
        statuses: Any = await self._client.status()
        operators = [one for status in statuses.values() if status for one in status.get("operators", ())]
        ports = (await self.ring()).ports
        moves = [
            {"shard_id": one["shard"], "from": ports.get(one["source"]), "to": ports.get(one["on"])}
            for one in operators
        ]
        return _success({"moves": moves})

    async def assign(self, body: bytes, own: int) -> Response:
        """This node gets a shard."""
        return await self._transfer(a.from_json(body, _shard_body).shard_id, own)

    async def transfer(self, body: bytes) -> Response:
        """Another node gets a shard."""
        asked = a.from_json(body, _shard_body)
        return await self._transfer(asked.shard_id, asked.port())

    async def replicas(self, port: int) -> dict[str, Any]:
        """The replicas on a node by shard, from its status. Empty if it does not answer."""
        node = (await self.ring()).nodes.get(port)
        status: Any = (await self._client.status()).get(node.node) if node is not None else None
        return dict(status["shards"]) if status else {}

    async def _transfer(self, shard: int, port: int) -> Response:
        """Let the node lead the shard. If it has no replica, the leading one moves there. Raises NotPossible."""
        ring = await self.ring()
        _require(ring, port)
        target, leader = ring.nodes[port].node, ring.leader_port(shard)
        if leader is None or shard in ring.shards_of(port):
            await self._client.transfer_leadership(shard, target)  # without a leader, the coordinator says why
        else:
            await self._client.move_replica(shard, ring.nodes[leader].node, target)
        rows = (await self.replicas(leader or port)).get(str(shard), {}).get("rows", 0)
        return _success({"shard_id": shard, "node": f"node:{port}", "keys": max(rows, 0)})

    async def _admit(self, port: int) -> None:
        ring = await self.ring()
        if not ring.is_up(port):
            raise NotPossible(f"node:{port} does not run", advice=f"start it: {ring.start_command(port)}")
        await self._client.ask(admin.change_node(ring.nodes[port].node, "undrain"))

    async def _drain(self, port: int) -> list[int]:
        """Returns the shards that the node had."""
        ring = await self.ring()
        _require(ring, port)
        if reason := ring.too_few_without(port):
            raise NotPossible(reason, advice=f"start a node: {ring.start_command(max(ring.nodes) + 1)}")
        await self._client.ask(admin.change_node(ring.nodes[port].node, "drain"))
        return ring.shards_of(port)


def _require(ring: Ring, port: int) -> None:
    if port not in ring.nodes:
        raise InvalidRequest(f"there is no node:{port}; there are: {', '.join(f'node:{one}' for one in ring.nodes)}")


def _success(members: dict[str, object]) -> Response:
    return Response(200, to_json({"status": "success"} | members))
