"""Nodes that join and leave, and shards that move, through the course's routes.

`/register_node`, `/remove_node` and `/balance` do not wait for the moves of data. The other routes do.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final

import msgspec

from zkv.client.aio import AsyncClient
from zkv.core.client import admin
from zkv.core.coordinator.schedulers.replicas import STABLE_MS
from zkv.errors import InvalidRequest, NotPossible, Timeout, Unavailable
from zkv.gateway.course.key_counts import Counts, count_keys
from zkv.gateway.course.ring import TABLE, Ring, port_in
from zkv.gateway.course.values import to_json
from zkv.gateway.http import arguments as a
from zkv.gateway.http import limits
from zkv.gateway.http.messages import Response
from zkv.gateway.http.tables_and_lists import current_map
from zkv.monitoring.cluster_state import state_of

_POLL_S: Final = 0.25
_QUIET_POLLS: Final = round((STABLE_MS / 1_000 + 1) / _POLL_S)  # longer than the coordinator waits before it balances


class EmptyBody(msgspec.Struct, forbid_unknown_fields=True):
    """The body of a request without arguments."""


class NodeBody(EmptyBody):
    """The body of requests about a node, by its port."""

    node: int | str | None = None
    node_port: int | str | None = None

    def port(self) -> int:
        """Return the port that `node_port`, or else `node`, names. Raises InvalidRequest if there is no valid one."""
        return port_in(self.node if self.node_port is None else self.node_port)


class ShardBody(NodeBody):
    """The body of `/assign_shard` and `/transfer_shard`, which make a node the leader of the shard `shard_id`.

    `/transfer_shard` takes that node from the body. For `/assign_shard`, it is the node that receives the request.
    """

    shard_id: int = 0


_empty_body = a.decoder(EmptyBody)
_node_body = a.decoder(NodeBody)
_shard_body = a.decoder(ShardBody)


async def current_ring(client: AsyncClient, first: int) -> Ring:
    """Return the `Ring` of the current shard map. `first` is the port of the first node."""
    return Ring(first, await current_map(client))


class Members:
    """Handles one request that changes the nodes or moves shards.

    `open_table` permits the request's client to read a table, so that a response can count its keys.
    """

    def __init__(self, client: AsyncClient, first: int, open_table: Callable[[str], None]) -> None:
        self._client = client
        self._first = first
        self._open_table = open_table

    async def ring(self) -> Ring:
        """Return the `Ring` of the current shard map."""
        return await current_ring(self._client, self._first)

    async def join(self, body: bytes) -> Response:
        """Answer `/join`: cancel any drain of a running node, and wait until it has its share of the data.

        If the wait takes too long, the response has `complete` false. The coordinator may have begun the moves before
        this request, so all keys on the node count as moved.
        """
        port = a.from_json(body, _node_body).port()
        await self._admit(port)
        is_complete = await _in_time(self._wait_until_balanced())
        moved = await self._keys_on(port, await self.ring())
        return _success({"node_added": f"node:{port}", "complete": is_complete} | moved)

    async def leave(self, body: bytes) -> Response:
        """Answer `/leave`: drain a node, and wait until it has no replica.

        If the wait takes too long, the response has `complete` false, and the drain continues.
        """
        port = a.from_json(body, _node_body).port()
        before = await self.ring()
        await self._drain(port)
        moved = await self._keys_on(port, before)
        is_complete = await _in_time(self._wait_until(lambda now: not now.shards_of(port)))
        return _success({"node_removed": f"node:{port}", "complete": is_complete} | moved)

    async def register(self, body: bytes) -> Response:
        """Answer `/register_node`, which is `/join` without the wait. The response lists the node's shards."""
        port = a.from_json(body, _node_body).port()
        await self._admit(port)
        return _success({"node_port": port, "shards": (await self.ring()).shards_of(port)})

    async def remove(self, body: bytes) -> Response:
        """Answer `/remove_node`, which is `/leave` without the wait. The response lists the shards that move."""
        port = a.from_json(body, _node_body).port()
        shards = await self._drain(port)
        return _success({"node_port": port, "reassigned": shards})

    async def balance(self, body: bytes) -> Response:
        """Answer `/balance`: switch the cluster's balancer on, and list the running operators without waiting."""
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
        """Answer `/assign_shard`: make the node at the port `own` the leader of a shard."""
        return await self._transfer(a.from_json(body, _shard_body).shard_id, own)

    async def transfer(self, body: bytes) -> Response:
        """Answer `/transfer_shard`: make the node that the body names the leader of a shard."""
        asked = a.from_json(body, _shard_body)
        return await self._transfer(asked.shard_id, asked.port())

    async def _count(self, ring: Ring, table: str) -> Counts:
        self._open_table(table)
        return await count_keys(self._client, ring.only(table))

    async def _keys_on(self, port: int, ring: Ring) -> dict[str, object]:
        """Return the JSON fields that count the keys on this node, all keys, and the copies on all nodes."""
        counts = await self._count(ring, TABLE)
        keys = counts.by_shard
        copies = sum(ring.keys_on(other, keys) for other in ring.nodes)
        return {"keys_moved": ring.keys_on(port, keys), "keys": keys.total(), "copies": copies, **counts.remark()}

    async def _wait_until_balanced(self) -> None:
        """Return when no node and no replica has changed for a while, and no operator is running.

        It returns at once if the course's table does not exist.
        """
        quiet, before = 0, None
        while quiet < _QUIET_POLLS:
            ring = await self.ring()
            if all(table.name != TABLE for table in ring.map.tables):
                return
            layout = (ring.nodes, [(info.shard, info.membership) for info in ring.map.shards])
            quiet, before = quiet + 1 if layout == before else 0, layout
            if quiet == _QUIET_POLLS and await self._has_operators(ring):
                quiet = 0
            await asyncio.sleep(_POLL_S)

    async def _has_operators(self, ring: Ring) -> bool:
        """Whether a move, split or merge is running. Without a leading coordinator, assume that one is."""
        state = state_of(await self._client.status(), ring.map)
        return not state.has_coordinator or bool(state.coordinator.operators)

    async def _wait_until(self, condition: Callable[[Ring], bool]) -> None:
        while not condition(await self.ring()):
            await asyncio.sleep(_POLL_S)

    async def _transfer(self, shard: int, port: int) -> Response:
        """Make the node at `port` the leader of the shard, and return the response. Raises NotPossible.

        If the node has no replica, the leading one moves there, and this waits for the move for a limited time.
        """
        ring = await self.ring()
        _require(ring, port)
        target, leader = ring.nodes[port].node, ring.leader_port(shard)
        counts = await self._count(ring, ring.table_of(shard))
        is_complete = True
        if leader is None or shard in ring.shards_of(port):
            await self._client.transfer_leadership(shard, target)  # without a leader, the coordinator says why
        else:
            await self._client.move_replica(shard, ring.nodes[leader].node, target)
            is_complete = await _in_time(self._wait_until(lambda now: shard not in now.shards_of(leader)))
        moved = {"shard_id": shard, "node": f"node:{port}", "keys": counts.by_shard[shard], "complete": is_complete}
        return _success(moved | counts.remark())

    async def _admit(self, port: int) -> None:
        ring = await self.ring()
        if not ring.is_up(port):
            raise NotPossible(f"node:{port} does not run", advice=ring.start_advice(port))
        await self._client.ask(admin.change_node(ring.nodes[port].node, "undrain"))

    async def _drain(self, port: int) -> list[int]:
        """Begin to drain the node at `port`, and return the shards that it had.

        Raises InvalidRequest for an unknown node, and NotPossible if too few nodes would remain.
        """
        ring = await self.ring()
        _require(ring, port)
        if reason := ring.too_few_without(port):
            raise NotPossible(reason, advice=ring.start_advice(max(ring.nodes) + 1))
        await self._client.ask(admin.change_node(ring.nodes[port].node, "drain"))
        return ring.shards_of(port)


async def _in_time(moves: Awaitable[None]) -> bool:
    """Wait for the moves, and return whether they ended in time. If not, they continue in the background.

    The result is also False if the cluster does not answer during the wait.
    """
    try:
        async with asyncio.timeout(limits.COURSE_MOVES_WAIT_S_MAX):
            await moves
    except TimeoutError, Timeout, Unavailable:
        return False
    return True


def _require(ring: Ring, port: int) -> None:
    if port not in ring.nodes:
        raise InvalidRequest(f"there is no node:{port}; there are: {', '.join(f'node:{one}' for one in ring.nodes)}")


def _success(members: dict[str, object]) -> Response:
    return Response(200, to_json({"status": "success"} | members))
