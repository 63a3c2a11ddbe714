"""Saves and restores the quotas of tables. A restore sets them last, so that they refuse or evict no restored row."""

from collections.abc import Container, Iterable

import zkv
from zkv.core.client import admin
from zkv.core.formats.redis import is_redis_database
from zkv.core.protocol.quotas import Quota
from zkv.errors import Timeout, Unavailable

_TIMEOUT_S = 5.0  # with --no-users, the rows are then saved without a coordinator


def present_quotas(client: zkv.Client, timeout_s: float) -> list[Quota]:
    """Ask the coordinators for the quotas that the cluster has now, and return all of them. Raises ZkvError."""
    return [quota for quota, _ in quotas_with_sizes(client, timeout_s)]


def quotas_with_sizes(client: zkv.Client, timeout_s: float) -> tuple[tuple[Quota, int], ...]:
    """Return each present quota with the bytes that nodes have last reported for its table. Raises ZkvError."""
    return client.ask(admin.quotas(), timeout_s=timeout_s).result().tables


def archived_quotas(client: zkv.Client, tables: Container[str]) -> tuple[Quota, ...] | None:
    """Return the quotas to save: those of these tables and of all Redis databases.

    Returns None if no coordinator replies in time.
    """
    try:
        found = present_quotas(client, _TIMEOUT_S)
    except Timeout, Unavailable:
        return None
    return tuple([quota for quota in found if quota.name in tables or is_redis_database(quota.name)])


def no_coordinator() -> Unavailable:
    """Return the error of a backup that cannot read the quotas or the tuned settings."""
    advice = "repeat it when a coordinator leads; with --no-users, the backup goes on without them"
    return Unavailable("quotas and settings cannot be saved: no leading coordinator replies", advice=advice)


def restorable_quotas(client: zkv.Client, quotas: Iterable[Quota], restored: Container[str]) -> list[Quota]:
    """Return the saved quotas that are safe to set.

    The quota of a Redis database that has rows and is not being restored is left out, because it could evict those
    rows.
    """
    others = {info.name for info in client.shard_map().tables if info.name not in restored}
    return [one for one in quotas if one.name not in others or next(client.scan(table=one.name, limit=1), None) is None]


def require_rights(client: zkv.Client, quotas: Iterable[Quota], restored: Container[str]) -> None:
    """Raise AccessDeniedError unless the client may set the quotas of the tables that are not restored."""
    for name in [quota.name for quota in quotas if quota.name not in restored]:
        client.ask(admin.set_quota([name], None, None)).result()  # changes nothing


def restore_quotas(client: zkv.Client, quotas: Iterable[Quota], *, with_limits: bool) -> None:
    """Set the saved quotas in the cluster, or without `with_limits` set them with no limit on the bytes.

    A restore first lifts the limits in this way, so that no present quota refuses or evicts the rows that it writes.
    """
    for quota in quotas:
        client.ask(admin.set_quota([quota.name], quota.max_bytes * with_limits, quota.when_full, quota.label)).result()
