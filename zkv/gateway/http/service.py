"""The HTTP API of the gateway."""

from collections.abc import Mapping, Sequence
from types import MappingProxyType

from zkv.client.aio import AsyncClient
from zkv.core.access.rules import Right
from zkv.gateway.access.access import Access
from zkv.gateway.dashboard.console import Console
from zkv.gateway.dashboard.dashboard import Dashboard
from zkv.gateway.http import batches, locks, single_rows, tables_and_lists, watch_events
from zkv.gateway.http.connection import HttpConnection
from zkv.gateway.http.error_responses import problem, refusal
from zkv.gateway.http.health_and_metrics import Overview
from zkv.gateway.http.request_checks import Guard
from zkv.gateway.http.router import Router
from zkv.gateway.http.routes import Needs, Route
from zkv.gateway.http.server import HttpServer
from zkv.gateway.service import Listener, Service

_TABLE = "/v1/tables/{table}"
_ENTRY = "/v1/tables/{table}/keys/{key}"
_OF_TABLES = (
    Route("GET", "/v1/tables", tables_and_lists.show_all, Needs.LOGIN, "All tables."),
    Route("GET", _TABLE, tables_and_lists.show, Right.READ, "One table."),
    Route("PUT", _TABLE, tables_and_lists.create, Right.ADMIN, "Create a table."),
    Route("DELETE", _TABLE, tables_and_lists.drop, Right.ADMIN, "Drop a table with its rows."),
    Route(
        "GET",
        f"{_TABLE}/keys",
        tables_and_lists.scan,
        Right.READ,
        "Rows, page by page; with Accept: application/x-ndjson all of them as a stream, whose last line says whether "
        "it is complete.",
        query=("prefix", "start", "end", "limit", "cursor", "reverse"),
    ),
    Route(
        "GET",
        f"{_TABLE}/watch",
        watch_events.watch,
        Right.READ,
        "Each change once it is committed, as server-sent events, or with Accept: application/x-ndjson as lines.",
        query=("prefix", "after"),
    ),
    Route("GET", _ENTRY, single_rows.get, Right.READ, "Read a value.", query=("r",), has_versions=True),
    Route(
        "PUT",
        _ENTRY,
        single_rows.put,
        Right.WRITE,
        "Store a value.",
        query=("ttl", "w"),
        has_versions=True,
        takes_incoming=True,
    ),
    Route("DELETE", _ENTRY, single_rows.delete, Right.WRITE, "Remove a row.", has_versions=True),
    Route(
        "POST",
        f"{_ENTRY}/increment",
        single_rows.increment,
        Right.WRITE,
        "Add to a decimal integer. A missing entry counts as 0.",
        has_versions=True,
    ),
    Route("POST", "/v1/batch", batches.batch, Right.WRITE, "Execute many operations, each on its own."),
    Route(
        "POST",
        "/v1/transactions",
        batches.transaction,
        Right.WRITE,
        "Execute operations that all take effect, or none of them.",
        takes_incoming=True,
    ),
    Route(
        "PUT",
        "/v1/locks/{name}",
        locks.acquire,
        Right.WRITE,
        "Take a lock, or renew it with its token.",
        query=("ttl", "wait", "token", "table"),
    ),
    Route("DELETE", "/v1/locks/{name}", locks.release, Right.WRITE, "Free a lock.", query=("token", "table")),
)


def routes(client: AsyncClient, access: Access, console: Console | None = None) -> list[Route]:
    """All routes of the API. `openapi.json` adds their schemas."""
    console = console or Console(client, access, {})
    statuses, found = console.statuses, [*_OF_TABLES, *console.routes()]
    overview, dashboard = Overview(statuses, found, client, access), Dashboard(statuses, client)
    found += [
        Route(
            "GET",
            "/v1/cluster/events",
            dashboard.events,
            Needs.READ_CLUSTER,
            "The state of the cluster every two seconds, as server-sent events.",
        ),
        Route(
            "GET",
            "/v1/cluster/key",
            dashboard.key,
            Right.READ,
            "The shard, leader and replicas of a key, and why they are there. The key does not have to exist.",
            query=("table", "key"),
        ),
        Route(
            "GET", "/", dashboard.page, Needs.LOGIN, "The console: a page for browsers with the cluster and its data."
        ),
        Route("GET", "/healthz", overview.health, Needs.NO_LOGIN, "Whether the cluster answers, for load balancers."),
        Route("GET", "/readyz", overview.ready, Needs.NO_LOGIN, "Whether the gateway serves and is not stopping."),
        Route(
            "GET",
            "/metrics",
            overview.metrics,
            Needs.READ_CLUSTER,
            "Metrics of all processes and of this gateway, for Prometheus.",
        ),
        Route("GET", "/openapi.json", overview.description, Needs.NO_LOGIN, "This description."),
    ]
    return found


class HttpService:
    """Serves the HTTP API and the console. `siblings` has the gateway's other services, for the console."""

    def __init__(
        self,
        client: AsyncClient,
        listeners: Sequence[Listener],
        *,
        access: Access | None = None,
        siblings: Mapping[str, Service] = MappingProxyType({}),
    ) -> None:
        del listeners  # all have the same routes
        access = access or Access()
        self._guard = Guard(client, access, problem)
        self._console = Console(client, access, siblings)
        self._router = Router(routes(client, access, self._console), "see /openapi.json")
        self._server = HttpServer("http", access, failure=problem, refusal=refusal)

    async def start(self) -> None:
        """Start the timer of the Date header, and the console's background work."""
        self._server.start()
        self._console.start()

    def connection(self, listener: Listener) -> HttpConnection:
        """Return the protocol object of a new connection, whose requests are checked and then routed."""
        return self._server.connection(self._guard.handler(self._router, listener))

    async def stop(self) -> None:
        """Give the requests in progress up to STOP_S_MAX, close all connections, and stop the console."""
        await self._server.stop()
        await self._console.stop()
