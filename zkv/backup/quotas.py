"""The quotas in a backup. A restore sets them after the rows, so that none is refused or evicted before."""

from collections.abc import Container, Iterable

import zkv
from zkv.core.client import admin
from zkv.core.protocol.quotas import Quota
from zkv.core.shardmap.table_layouts import is_redis_database
from zkv.errors import Timeout, Unavailable

_TIMEOUT_S = 5.0  # rows can be saved without a coordinator


def present_quotas(client: zkv.Client, timeout_s: float) -> list[Quota]:
    """All quotas of the cluster. Raises ZkvError."""
    return [quota for quota, _ in client.ask(admin.quotas(), timeout_s=timeout_s).result().tables]


def archived_quotas(client: zkv.Client, tables: Container[str]) -> tuple[Quota, ...] | None:
    """The quotas of these tables, and of the Redis databases. None: no coordinator replies."""
    try:
        found = present_quotas(client, _TIMEOUT_S)
    except (Timeout, Unavailable):
        return None
    return tuple([quota for quota in found if quota.name in tables or is_redis_database(quota.name)])


def restorable_quotas(client: zkv.Client, quotas: Iterable[Quota], restored: Container[str]) -> list[Quota]:
    """Without those of Redis databases that have rows and are not restored: a quota could evict these rows."""
    others = {info.name for info in client.shard_map().tables if info.name not in restored}
    return [one for one in quotas if one.name not in others or next(client.scan(table=one.name, limit=1), None) is None]


def restore_quotas(client: zkv.Client, quotas: Iterable[Quota], *, with_limits: bool) -> None:
    """Set the quotas, or first only remove the limits that they replace."""
    for quota in quotas:
        client.ask(admin.set_quota([quota.name], quota.max_bytes * with_limits, quota.when_full, quota.label)).result()
