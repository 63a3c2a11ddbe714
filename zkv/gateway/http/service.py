"""The HTTP API of the gateway."""

from collections.abc import Sequence

from zkv.client.aio import AsyncClient
from zkv.gateway.access.access import Access
from zkv.gateway.dashboard.dashboard import Dashboard
from zkv.gateway.http.batches import Batches
from zkv.gateway.http.changes import Changes
from zkv.gateway.http.connection import Answer, HttpConnection
from zkv.gateway.http.entries import Entries
from zkv.gateway.http.locks import Locks
from zkv.gateway.http.messages import Request
from zkv.gateway.http.overview import Overview, shared_statuses
from zkv.gateway.http.problems import problem, refusal, simple_problem
from zkv.gateway.http.rights import RULES, Guard
from zkv.gateway.http.router import Router, Routes, is_foreign
from zkv.gateway.http.server import HttpServer
from zkv.gateway.http.tables import Tables
from zkv.gateway.http.transactions import Transactions
from zkv.gateway.service import Listener


def routes(client: AsyncClient) -> Routes:
    """The handlers by path and method. `openapi.json` describes the same."""
    transactions = Transactions(client)
    entries, batches, tables = Entries(client, transactions), Batches(client, transactions), Tables(client)
    statuses = shared_statuses(client)
    locks, overview, dashboard = Locks(client), Overview(statuses), Dashboard(client, statuses)
    return {
        "/v1/tables": {"GET": tables.show_all},
        "/v1/tables/{table}": {"GET": tables.show, "PUT": tables.create, "DELETE": tables.drop},
        "/v1/tables/{table}/keys": {"GET": tables.scan},
        "/v1/tables/{table}/watch": {"GET": Changes(client).watch},
        "/v1/tables/{table}/keys/{key}": {"GET": entries.get, "PUT": entries.put, "DELETE": entries.delete},
        "/v1/tables/{table}/keys/{key}/increment": {"POST": entries.increment},
        "/v1/batch": {"POST": batches.batch},
        "/v1/transactions": {"POST": batches.transaction},
        "/v1/locks/{name}": {"PUT": locks.acquire, "DELETE": locks.release},
        "/v1/cluster/events": {"GET": dashboard.events},
        "/v1/cluster/key": {"GET": dashboard.key},
        "/": {"GET": dashboard.page},
        "/healthz": {"GET": overview.health},
        "/metrics": {"GET": overview.metrics},
        "/openapi.json": {"GET": overview.description},
    }


class HttpService:
    """The API on all its addresses."""

    def __init__(self, client: AsyncClient, listeners: Sequence[Listener], *, access: Access | None = None) -> None:
        del listeners  # all have the same routes
        access = access or Access()
        self._router = Router(Guard(access).protected(routes(client), RULES))
        self._server = HttpServer("http", access, failure=problem, refusal=refusal)

    async def start(self) -> None:
        """Prepare the service."""
        self._server.start()

    def connection(self, listener: Listener) -> HttpConnection:
        """A new connection."""
        del listener
        return self._server.connection(self._answer)

    async def stop(self) -> None:
        """Finish the requests in progress."""
        await self._server.stop()

    def _answer(self, request: Request) -> Answer:
        if is_foreign(request):
            return simple_problem(403, "a page of another site cannot use this gateway")
        return self._router.answer(request)
