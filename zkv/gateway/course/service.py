"""The HTTP routes of the course "Datos y particionamiento", so that its `curl` lines work as printed.

Each node has a port, as in the course. The gateway answers there for the node. A node that joins later gets the next
port.
"""

import asyncio
import logging
from collections.abc import Sequence
from functools import partial
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.errors import AccessDeniedError, InvalidRequest, NotPossible, ZkvError
from zkv.gateway.access.access import Access
from zkv.gateway.course.members import Members
from zkv.gateway.course.nodes import CourseNode
from zkv.gateway.course.rights import RULES
from zkv.gateway.course.ring import Ring
from zkv.gateway.course.values import to_json
from zkv.gateway.http.connection import Answer, HttpConnection
from zkv.gateway.http.messages import Request, Response
from zkv.gateway.http.problems import LoginRequired, headers_of, status_of
from zkv.gateway.http.reader import Refused
from zkv.gateway.http.rights import Guard
from zkv.gateway.http.router import Router, is_foreign
from zkv.gateway.http.server import HttpServer
from zkv.gateway.service import Listener

_MAP_S: Final = 0.5  # how often the nodes are looked at
log = logging.getLogger("zkv")


class CourseService:
    """The course's routes on the ports of all nodes."""

    def __init__(self, client: AsyncClient, listeners: Sequence[Listener], *, access: Access | None = None) -> None:
        self._access = access or Access()
        self._guard = Guard(self._access)
        self._client = client
        self._first = min(listeners, key=lambda listener: listener.port)
        self._members = Members(client, self._first.port)
        self._nodes: dict[int, CourseNode] = {}
        self._routers = {listener.port: self._router(listener.port) for listener in listeners}
        self._server = HttpServer("course", self._access, failure=_failure, refusal=_refusal)
        self._later: list[asyncio.Server] = []  # for nodes that joined later
        self._following: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Prepare the service."""
        self._server.start()
        self._following = asyncio.create_task(self._follow())

    def connection(self, listener: Listener) -> HttpConnection:
        """A new connection to a node."""
        return self._server.connection(partial(self._answer, self._routers[listener.port]))

    async def stop(self) -> None:
        """Finish the requests in progress."""
        if self._following is not None:
            self._following.cancel()
        for server in self._later:
            server.close()
        await self._server.stop()

    def _router(self, port: int) -> Router:
        node, members = CourseNode(self._client, self._members, port), self._members
        self._nodes[port] = node
        return Router(
            self._guard.protected(
                {
                    "/put": {"POST": node.put},
                    "/get/{key}": {"GET": node.get},
                    "/status": {"GET": node.status},
                    "/join": {"POST": members.join},
                    "/leave": {"POST": members.leave},
                    "/register_node": {"POST": members.register},
                    "/remove_node": {"POST": members.remove},
                    "/balance": {"POST": members.balance},
                    "/assign_shard": {"POST": partial(members.assign, own=port)},
                    "/transfer_shard": {"POST": members.transfer},
                },
                RULES,
            )
        )

    def _answer(self, router: Router, request: Request) -> Answer:
        if is_foreign(request):
            return Response(403, to_json({"error": "a page of another site cannot use this gateway"}))
        return router.answer(request)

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
