"""The state of the cluster, for the metrics and the dashboard of a gateway."""

from collections.abc import Mapping
from dataclasses import replace
from weakref import WeakKeyDictionary

from zkv.client.aio import AsyncClient
from zkv.client.runners import run_async
from zkv.client.unserved_ttl import UnservedTtl
from zkv.core.client.admin import Statistics
from zkv.gateway.status_reports import REPORTERS
from zkv.monitoring.cluster_state import GATEWAYS_S, ClusterState, state_of, with_gateways
from zkv.monitoring.gateways import Gateway
from zkv.monitoring.lagging_copies import RecentCommits
from zkv.net import machine

_UNSERVED_TTL: WeakKeyDictionary[AsyncClient, UnservedTtl] = WeakKeyDictionary()


async def read_cluster_state(
    client: AsyncClient, statuses: Mapping[str, Statistics | None], commits: RecentCommits
) -> ClusterState:
    """Return the state of the cluster, including its gateways and the voters that lag. Raises ZkvError.

    This gateway is always listed, even if the table with the gateways' reports cannot be read.
    """
    state = commits.with_goals(state_of(statuses, await client.shard_map()), machine.monotonic_s())
    state = await run_async(client.ask, with_gateways(state), GATEWAYS_S)
    unserved = _UNSERVED_TTL.setdefault(client, UnservedTtl())
    state = await run_async(client.ask, unserved.added_to(state, machine.monotonic_s()), GATEWAYS_S)
    reporter = REPORTERS.get(client)
    if reporter is None:
        return state
    own = Gateway(reporter.report())
    others = [one for one in state.gateways or () if one.report.name != own.report.name]
    return replace(state, gateways=sorted([own, *others], key=lambda one: one.report.name))
