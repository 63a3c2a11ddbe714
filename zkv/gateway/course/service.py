"""The HTTP routes of the course "Datos y particionamiento", so that its `curl` lines work as printed.

Each node has a port, as in the course. The gateway answers there for the node. A node that joins later gets the next
port.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.access.rules import Right
from zkv.errors import AccessDeniedError, InvalidRequest, NotPossible, ZkvError
from zkv.gateway.access.access import Access
from zkv.gateway.background import keep_running
from zkv.gateway.course.members import Members
from zkv.gateway.course.nodes import CourseNode
from zkv.gateway.course.ring import Ring
from zkv.gateway.course.values import to_json
from zkv.gateway.http.call import Call
from zkv.gateway.http.connection import Answer, HttpConnection
from zkv.gateway.http.guard import Guard
from zkv.gateway.http.messages import Response
from zkv.gateway.http.problems import LoginRequired, headers_of, status_of
from zkv.gateway.http.reader import Refused
from zkv.gateway.http.router import Router
from zkv.gateway.http.routes import Needs, Route
from zkv.gateway.http.server import HttpServer
from zkv.gateway.service import Listener

_MAP_S: Final = 0.5  # how often the nodes are looked at
log = logging.getLogger("zkv")


def routes(node: CourseNode, first: int, port: int) -> list[Route]:
    """The routes of the node at `port`. `first`: the port of the first node."""

    def managing(path: str, change: Callable[[Members, bytes], Answer], text: str) -> Route:
        def handler(call: Call) -> Answer:
            return change(Members(call.open_cluster(), first), call.request.body)

        return Route("POST", path, handler, Needs.MANAGE_CLUSTER, text)

    return [
        Route("POST", "/put", node.put, Right.WRITE, "store a value"),
        Route("GET", "/get/{key}", node.get, Right.READ, "read a value"),
        Route("GET", "/status", node.status, Right.READ, "keys and shards"),
        managing("/join", Members.join, "give a node its share"),
        managing("/leave", Members.leave, "drain a node"),
        managing("/register_node", Members.register, "as /join"),
        managing("/remove_node", Members.remove, "as /leave"),
        managing("/balance", Members.balance, "balance the shards"),
        managing("/assign_shard", partial(Members.assign, own=port), "let this node lead a shard"),
        managing("/transfer_shard", Members.transfer, "let another node lead a shard"),
    ]


class CourseService:
    """The course's routes on the ports of all nodes."""

    def __init__(self, client: AsyncClient, listeners: Sequence[Listener], *, access: Access | None = None) -> None:
        self._access = access or Access()
        self._guard = Guard(client, self._access, _failure)
        self._client = client
        self._first = min(listeners, key=lambda listener: listener.port)
        self._nodes: dict[int, CourseNode] = {}
        self._routers = {listener.port: self._router(listener.port) for listener in listeners}
        self._server = HttpServer("course", self._access, failure=_failure, refusal=_refusal)
        self._later: list[asyncio.Server] = []  # for nodes that joined later
        self._following: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Prepare the service."""
        self._server.start()
        self._following = keep_running("course", self._follow)

    def connection(self, listener: Listener) -> HttpConnection:
        """A new connection to a node."""
        return self._server.connection(self._guard.handler(self._routers[listener.port], listener))

    async def stop(self) -> None:
        """Finish the requests in progress."""
        if self._following is not None:
            self._following.cancel()
        for server in self._later:
            server.close()
        await self._server.stop()

    def _router(self, port: int) -> Router:
        self._nodes[port] = CourseNode(self._first.port, port)
        found = routes(self._nodes[port], self._first.port, port)
        return Router(found, "there are " + ", ".join(f"{route.name} ({route.help})" for route in found))

    async def _follow(self) -> None:
        """Follow the shard map, and listen for nodes that join."""
        while True:
            try:
                ring = Ring(self._first.port, await self._client.shard_map())
            except ZkvError as error:
                log.warning("course: %s", error)
            else:
                await self._adopt(ring)
            await asyncio.sleep(_MAP_S)

    async def _adopt(self, ring: Ring) -> None:
        last = max(self._routers)
        for port in ring.nodes:
            if port > last and ring.is_up(port):
                await self._listen(port)
        for node in self._nodes.values():
            node.ring = ring

    async def _listen(self, port: int) -> None:
        self._routers[port] = self._router(port)
        listener = Listener(self._first.host, port)
        host = None if listener.host == "*" else listener.host.strip("[]")

        def connection() -> asyncio.Protocol:
            return self._access.accept("course", lambda: self.connection(listener))

        try:
            server = await asyncio.get_running_loop().create_server(connection, host, port)
        except OSError as error:
            log.warning("course: cannot listen on %s for a new node: %s", listener, error.strerror)
        else:
            log.info("course: listening on %s", listener)
            self._later.append(server)


def _failure(error: ZkvError) -> Response:
    """An error in the course's form. The command or advice that helps is part of it."""
    body = {"error": error.what, "effect": error.effect}
    if isinstance(error, NotPossible | InvalidRequest | LoginRequired | AccessDeniedError):
        body["advice"] = error.advice
    status = status_of(error)
    return Response(status, to_json(body), headers=headers_of(error, status))


def _refusal(refused: Refused) -> Response:
    return Response(refused.status, to_json({"error": refused.what}))
