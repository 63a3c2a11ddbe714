"""The HTTP routes of the course "Datos y particionamiento", so that its `curl` lines work as printed.

Each node has a port, as in the course. The gateway answers there for the node. A node that joins later gets the next
port. While a node is down, its port is closed.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.access.rules import Right
from zkv.core.protocol.addresses import PORT_MAX
from zkv.errors import AccessDeniedError, InvalidRequest, NotPossible, StartError, ZkvError
from zkv.gateway.access.access import Access
from zkv.gateway.background import keep_running, until_multiple_s
from zkv.gateway.course.members import Members
from zkv.gateway.course.nodes import CourseNode
from zkv.gateway.course.replica_reads import Connect, connect_to_node
from zkv.gateway.course.ring import Ring
from zkv.gateway.course.values import to_json
from zkv.gateway.http.call import Call
from zkv.gateway.http.connection import Answer, HttpConnection
from zkv.gateway.http.error_responses import LoginRequired, headers_of, status_of
from zkv.gateway.http.messages import Response
from zkv.gateway.http.request_checks import Guard
from zkv.gateway.http.request_reader import Refused
from zkv.gateway.http.router import Router
from zkv.gateway.http.routes import Needs, Route
from zkv.gateway.http.server import HttpServer
from zkv.gateway.run import listen
from zkv.gateway.service import Listener

_MAP_S: Final = 0.5  # the interval at which the shard map is checked for changed nodes
log = logging.getLogger("zkv")


def routes(node: CourseNode, first: int, port: int) -> list[Route]:
    """Return the course's routes for the node at `port`. `first` is the port of the first node."""

    def managing(path: str, change: Callable[[Members, bytes], Answer], text: str) -> Route:
        def handler(call: Call) -> Answer:
            return change(Members(call.open_cluster(), first, call.open_own), call.request.body)

        return Route("POST", path, handler, Needs.MANAGE_CLUSTER, text)

    return [
        Route("POST", "/put", node.put, Right.WRITE, "store a value"),
        Route("GET", "/get/{key}", node.get, Right.READ, "read a value"),
        Route("GET", "/get_local/{key}", node.get_local, Right.READ, "read the replica on this node"),
        Route("POST", "/put_local", node.put_local, Right.WRITE, "refused: replicas stay equal"),
        Route("GET", "/status", node.status, Right.READ, "keys and shards on each node", query=("table",)),
        managing("/join", Members.join, "wait until a node has its share"),
        managing("/leave", Members.leave, "drain a node, and wait until it is empty"),
        managing("/register_node", Members.register, "as /join, without waiting"),
        managing("/remove_node", Members.remove, "as /leave, without waiting"),
        managing("/balance", Members.balance, "balance the shards"),
        managing("/assign_shard", partial(Members.assign, own=port), "let this node lead a shard"),
        managing("/transfer_shard", Members.transfer, "let another node lead a shard"),
    ]


class CourseService:
    """Serves the course's routes on one port for each node, and keeps a port open only while its node is up.

    `connect` makes the clients of `/get_local`.
    """

    def __init__(
        self,
        client: AsyncClient,
        listeners: Sequence[Listener],
        *,
        access: Access | None = None,
        connect: Connect = connect_to_node,
    ) -> None:
        self._access = access or Access()
        self._guard = Guard(client, self._access, _failure)
        self._client = client
        self._connect = connect
        self._first = min(listeners, key=lambda listener: listener.port)
        self._last_given = max(listener.port for listener in listeners)
        self._listeners = list(listeners)  # also those of nodes that joined later
        self._nodes: dict[int, CourseNode] = {}
        self._routers = {listener.port: self._router(listener.port) for listener in listeners}
        self._server = HttpServer("course", self._access, failure=_failure, refusal=_refusal)
        self._listening: dict[Listener, asyncio.Server] = {}
        self._closed: set[Listener] = set()  # until their nodes are up
        self._blocked: set[Listener] = set()  # another program has the port
        self._seen: set[int] = set()  # ports that have had a node
        self._down: dict[int, Response] = {}  # the answer on open connections, by port
        self._following: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Start the HTTP server, and the task that opens and closes the ports as the shard map changes."""
        self._server.start()
        self._following = keep_running("course", self._follow)

    def adopt_server(self, listener: Listener, server: asyncio.Server) -> None:
        """Remember the listening server of a port, so that the service can close it when the port's node goes down."""
        self._listening[listener] = server

    def connection(self, listener: Listener) -> HttpConnection:
        """Return the HttpConnection for a new client at one node's port. It answers 503 while that node is down."""
        handler = self._guard.handler(self._routers[listener.port], listener)
        return self._server.connection(lambda request: self._down.get(listener.port) or handler(request))

    async def stop(self) -> None:
        """Stop following the shard map, close all ports, finish the running requests, and close the nodes' clients."""
        if self._following is not None:
            self._following.cancel()
        for server in self._listening.values():
            server.close()
        await self._server.stop()
        for node in self._nodes.values():
            await node.replica_reads.close()

    def _router(self, port: int) -> Router:
        self._nodes[port] = CourseNode(self._first.port, port, self._connect)
        found = routes(self._nodes[port], self._first.port, port)
        return Router(found, "there are " + ", ".join(f"{route.name} ({route.help})" for route in found))

    async def _follow(self) -> None:
        """Read the shard map every _MAP_S, and open or close the nodes' ports to match it, until cancelled."""
        while True:
            try:
                ring = Ring(self._first.port, await self._client.shard_map())
            except ZkvError as error:
                log.warning("course: %s", error)
            else:
                await self._adopt(ring)
            await asyncio.sleep(until_multiple_s(_MAP_S))

    async def _adopt(self, ring: Ring) -> None:
        """Open the port of each node that is up, and close the port of each node that is down or was removed."""
        for port in ring.nodes:
            if self._last_given < port <= PORT_MAX and port not in self._routers:
                self._routers[port] = self._router(port)
                self._listeners.append(Listener(self._first.host, port))
                self._closed.add(self._listeners[-1])
        for node in self._nodes.values():
            node.ring = ring
        self._seen.update(ring.nodes)
        self._down = {
            port: Response(503, to_json({"error": f"node:{port} is down", "effect": "none"}))
            for port in self._seen
            if not ring.is_up(port)
        }
        for listener in self._listeners:
            if listener.port in self._down and listener in self._listening:
                self._listening.pop(listener).close()
                self._closed.add(listener)
            elif listener.port not in self._down and listener in self._closed:
                await self._listen(listener)

    async def _listen(self, listener: Listener) -> None:
        try:
            server = await listen(self, listener, partial(self._access.accept, "course"), only_free=False)
        except StartError as error:
            if listener not in self._blocked:
                log.warning("course: %s", error.what)
            self._blocked.add(listener)
        else:
            assert server is not None
            log.info("course: listening on %s", listener)
            self._closed.remove(listener)
            self._blocked.discard(listener)


def _failure(error: ZkvError) -> Response:
    """Return the response for an error, in the course's JSON format. Errors that the user can mend include advice."""
    body = {"error": error.what, "effect": error.effect}
    if isinstance(error, NotPossible | InvalidRequest | LoginRequired | AccessDeniedError):
        body["advice"] = error.advice
    status = status_of(error)
    return Response(status, to_json(body), headers=headers_of(error, status))


def _refusal(refused: Refused) -> Response:
    return Response(refused.status, to_json({"error": refused.what}))
