"""The state of the cluster, for the metrics and the dashboard of a gateway."""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Final
from weakref import WeakKeyDictionary

from zkv.client.aio import AsyncClient
from zkv.client.documents.unserved_ttl import UnservedTtl
from zkv.client.runners import run_async, start
from zkv.core.client.admin import Statistics
from zkv.errors import ZkvError
from zkv.gateway.queue_search import AppSearch
from zkv.gateway.status_reports import REPORTERS
from zkv.monitoring.cluster_state import GATEWAYS_S, ClusterState, state_of, with_gateways
from zkv.monitoring.gateways import Gateway
from zkv.monitoring.lagging_copies import RecentCommits
from zkv.monitoring.task_problems import TaskProblem
from zkv.monitoring.task_search import can_have_tasks, find_task_problems
from zkv.net import machine

_TASKS_KEPT_S: Final = 10.0
_TASKS_KEPT_S_MAX: Final = 60.0
_TASKS_WAIT_S: Final = 1.0
_TASKS_SHARE: Final = 0.1  # of the time, for searches that succeed


class _TaskSearch:
    """Searches the tasks of all apps. A long search goes on in the background, and meanwhile the last result counts."""

    def __init__(self) -> None:
        self._found: list[TaskProblem] = []
        self._error = ""
        self._next_s = float("-inf")

    async def added_to(self, client: AsyncClient, state: ClusterState, apps: AppSearch | None) -> ClusterState:
        if machine.monotonic_s() >= self._next_s:
            if machine.monotonic_s() > self._next_s + _TASKS_KEPT_S_MAX:  # nobody has asked for long
                self._error = "the search has not ended yet"
            self._next_s = float("inf")
            await asyncio.wait([start(self._search(client, state, apps))], timeout=_TASKS_WAIT_S)
        return replace(state, tasks=self._found, tasks_error=self._error)

    async def _search(self, client: AsyncClient, state: ClusterState, apps: AppSearch | None) -> None:
        began_s, kept_s = machine.monotonic_s(), _TASKS_KEPT_S
        try:
            names = await apps.all_names() if apps is not None and can_have_tasks(state) else None
            self._found, self._error = await run_async(client.ask, find_task_problems(state, names), GATEWAYS_S)
            kept_s = min(max(kept_s, (machine.monotonic_s() - began_s) / _TASKS_SHARE), _TASKS_KEPT_S_MAX)
        except ZkvError as error:
            self._error = error.what
        finally:
            self._next_s = machine.monotonic_s() + kept_s


_TASK_SEARCHES: WeakKeyDictionary[AsyncClient, _TaskSearch] = WeakKeyDictionary()
_UNSERVED_TTL: WeakKeyDictionary[AsyncClient, UnservedTtl] = WeakKeyDictionary()


async def read_cluster_state(
    client: AsyncClient,
    statuses: Mapping[str, Statistics | None],
    commits: RecentCommits,
    apps: AppSearch | None = None,
) -> ClusterState:
    """Return the state of the cluster, including its gateways and the voters that lag. Raises ZkvError.

    This gateway is always listed, even if the table with the gateways' reports cannot be read. A caller that also
    searches the `apps` shares that search.
    """
    state = commits.with_goals(state_of(statuses, await client.shard_map()), machine.monotonic_s())
    state = await run_async(client.ask, with_gateways(state), GATEWAYS_S)
    unserved = _UNSERVED_TTL.setdefault(client, UnservedTtl())
    state = await run_async(client.ask, unserved.added_to(state, machine.monotonic_s()), GATEWAYS_S)
    state = await _TASK_SEARCHES.setdefault(client, _TaskSearch()).added_to(client, state, apps)
    reporter = REPORTERS.get(client)
    if reporter is None:
        return state
    own = Gateway(reporter.report())
    others = [one for one in state.gateways or () if one.report.name != own.report.name]
    gateways = sorted([own, *others], key=lambda one: one.report.name)
    return replace(state, gateways=gateways, has_only_own_gateway=state.gateways is None)
