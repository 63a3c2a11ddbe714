"""The handlers for the console's page, for the stream of the cluster's state, and for the location of a key."""

import asyncio
from collections.abc import AsyncGenerator
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.access.rules import CLUSTER, Right
from zkv.core.formats.tables import is_of_gateways
from zkv.core.shardmap.partitioner import partition_key
from zkv.errors import InvalidRequest, NoSuchTable, Unavailable, ZkvError
from zkv.gateway.cluster_state import read_cluster_state
from zkv.gateway.dashboard.overview_stream import Picture, ShardRows, event, picture_of, shard_event
from zkv.gateway.dashboard.page import page, page_for
from zkv.gateway.http import arguments as a
from zkv.gateway.http.call import Call
from zkv.gateway.http.error_responses import members, status_of
from zkv.gateway.http.health_and_metrics import Statuses
from zkv.gateway.http.messages import EVENTS, STREAM_HEADERS, Response, to_json
from zkv.gateway.http.shared_result import SharedResult
from zkv.monitoring.cluster_state import ClusterState, range_text
from zkv.monitoring.explanations import Explanations
from zkv.monitoring.lagging_copies import RecentCommits

_EVERY_S: Final = 2.0
_PAUSE_S: Final = 0.5  # at least, after a look that took long because a process is silent
_AGE_S: Final = 1.0  # pages within this time share one look at the cluster


class Dashboard:
    """Serves the page and its overview. All open pages share one reading of the statuses and the shard map."""

    def __init__(self, statuses: Statuses, client: AsyncClient) -> None:
        self._client = client
        self._statuses = statuses
        self._commits = RecentCommits()
        page()  # now, so that no request waits for the disk
        self._picture = SharedResult(self._look, _AGE_S)

    def page(self, call: Call) -> Response:
        """Return the console's page."""
        return page_for(call.user, sees_cluster=call.may(Right.READ, CLUSTER))

    async def events(self, call: Call) -> Response:
        """Stream the state of the cluster every two seconds, until the page is closed."""
        del call
        return Response(200, content_type=EVENTS, headers=STREAM_HEADERS, stream=self._events(), endless=True)

    async def key(self, call: Call) -> Response:
        """Return the shard and the nodes of a key, and why the key belongs there. The key does not have to exist."""
        key, table = a.raw(call.query.get("key")), call.query.get("table", "default")
        call.open(table)
        if not key:
            raise InvalidRequest("give the key as ?key=...")
        state = await self._state()
        info = state.map.table(table)
        if info is None:
            raise NoSuchTable(f"there is no table {table!r}")
        shard = state.map.locate(info.table, partition_key(info.partitioner, key))
        if shard is None:
            raise Unavailable("the shard map has no shard for the key")
        place = {
            "shard": shard.shard,
            "range": range_text(info.partitioner, shard),
            "leader": state.live.leader(shard),
            "replicas": [voter.node for voter in shard.membership.voters],
            "why": Explanations(state).key(key, table),
            "has_rows": not is_of_gateways(table),
        }
        return Response(200, to_json(place))

    async def _events(self) -> AsyncGenerator[bytes]:
        sent: ShardRows | None = None
        loop = asyncio.get_running_loop()
        while True:
            next_s = loop.time() + _EVERY_S
            try:
                summary, shards = await self._picture.get()
            except ZkvError as error:
                yield event("problem", members(error, status_of(error)))
            else:
                yield event("summary", summary) + shard_event(sent, shards)
                sent = shards
            await asyncio.sleep(max(next_s - loop.time(), _PAUSE_S))

    async def _look(self) -> Picture:
        """Read the cluster's state, and build from it the Picture that the overview shows.

        The building runs in a thread. With thousands of shards, it would delay the gateway's other clients.
        """
        return await asyncio.to_thread(picture_of, await self._state())

    async def _state(self) -> ClusterState:
        return await read_cluster_state(self._client, await self._statuses.get(), self._commits)
