"""The state of the cluster for monitoring: `/healthz`, `/readyz` and `/metrics`."""

import asyncio
import json
from collections.abc import Sequence
from functools import cache, cached_property
from importlib.resources import files
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core import prometheus
from zkv.core.client.admin import Statistics, status
from zkv.errors import ZkvError
from zkv.gateway.access.access import Access
from zkv.gateway.cluster_state import read_cluster_state
from zkv.gateway.http.call import Call
from zkv.gateway.http.messages import Response, to_json
from zkv.gateway.http.routes import Route
from zkv.gateway.http.shared_result import SharedResult
from zkv.gateway.queue_search import AppSearch, read_all_queues
from zkv.gateway.request_metrics import METRICS
from zkv.monitoring.lagging_copies import RecentCommits
from zkv.monitoring.metrics import add_cluster, add_queues
from zkv.server.probes import STOPPING

_AGE_S: Final = 1.0  # requests within this time share one query of the processes' status
_TIMEOUT_S: Final = 3.0
Statuses = SharedResult[dict[str, Statistics | None]]


def shared_statuses(client: AsyncClient) -> Statuses:
    """Return a shared query for the status of each process. A process that does not answer has the status None."""
    return SharedResult(lambda: client.ask(status(), timeout_s=_TIMEOUT_S), _AGE_S)


@cache
def _schemas() -> bytes:
    return files(__package__).joinpath("openapi.json").read_bytes()


def _has_node(statuses: dict[str, Statistics | None]) -> bool:
    return any(status is not None and status.get("role") == "node" for status in statuses.values())


class Overview:
    """The handlers of paths that describe the cluster or the gateway."""

    def __init__(self, statuses: Statuses, routes: Sequence[Route], client: AsyncClient, access: Access) -> None:
        self._client = client
        self._access = access
        self._routes = routes
        self._statuses = statuses
        self._commits = RecentCommits()
        self._apps = apps = AppSearch(client)
        self._queues = SharedResult(lambda: read_all_queues(client, apps), _AGE_S)
        self._schemas = _schemas()  # now, so that no request waits for the disk

    async def health(self, call: Call) -> Response:
        """Answer `/healthz` with 200 if any node answers, and else with 503.

        The body lists the silent processes and the shards that lack a leader or replicas. Raises Unavailable, Timeout
        or ClusterReplaced.
        """
        del call
        statuses = await self._statuses.get()
        leading = next((one for one in statuses.values() if one is not None and one.get("leading") is True), {})
        body = {
            "silent": sorted(name for name, status in statuses.items() if status is None),
            "shards_without_leader": prometheus.shards_without_leader(leading),
            "shards_below_replicas": leading.get("below_replicas", []),
        }
        answers = _has_node(statuses)
        return Response(200 if answers else 503, to_json({"serves": answers, **body}))

    async def ready(self, call: Call) -> Response:
        """Answer `/readyz` with 200 if this gateway may get new connections, or with 503 and the reason."""
        del call
        reason = await self.unready_reason()
        return Response(503 if reason else 200, f"{reason or 'ok'}\n".encode(), "text/plain; charset=utf-8")

    async def unready_reason(self) -> str:
        """Why the gateway must get no new connections, or "". Nodes are asked only while no coordinator answers."""
        access = self._access
        if access.connections.is_draining:
            return STOPPING
        if access.failure is not None:
            return access.logins.refusal
        try:
            return "no node answers" if access.is_cut_off and not _has_node(await self._statuses.get()) else ""
        except ZkvError as error:
            return error.what

    async def metrics(self, call: Call) -> Response:
        """Answer `/metrics` with the metrics of all processes and of this gateway, in Prometheus's format."""
        del call
        return Response(200, await self.metrics_text(), prometheus.CONTENT_TYPE)

    async def metrics_text(self) -> bytes:
        """Query the cluster's state, and return its metrics and this gateway's in Prometheus's text format."""
        metrics, statuses = prometheus.Metrics(), await self._statuses.get()
        state, queues = await asyncio.gather(
            read_cluster_state(self._client, statuses, self._commits, self._apps), self._queues.get()
        )
        await asyncio.to_thread(add_cluster, metrics, statuses, state)  # thousands of shards would delay other clients
        for found in queues:
            add_queues(metrics, found.table, found.queues, is_complete=found.is_complete)
        for lines in [self.own_metrics(), *await self._access.workers.ask_others("metrics")]:
            metrics.include(lines)
        return metrics.text().encode()

    def own_metrics(self) -> dict[str, list[str]]:
        """Return the lines of this process. Workers have a label, since a sum would fall when one of them restarts."""
        workers = self._access.workers
        metrics = prometheus.Metrics(worker=str(workers.number)) if workers.others else prometheus.Metrics()
        for protocol, own in sorted(METRICS.items()):
            prometheus.add_requests(metrics, protocol, own.connections, own.counts, own.latencies)
        prometheus.add_cache(metrics, self._client.cache_statistics()._asdict())
        return metrics.lines

    def description(self, call: Call) -> Response:
        """Answer `/openapi.json` with the description of all routes in the format of OpenAPI."""
        del call
        return Response(200, self._description)

    @cached_property
    def _description(self) -> bytes:
        """The document `openapi.json`, with the help text of each route added as its summary."""
        api = json.loads(self._schemas)
        for route in self._routes:
            api["paths"][route.path][route.method.lower()]["summary"] = route.help
        return json.dumps(api, indent=2).encode() + b"\n"
