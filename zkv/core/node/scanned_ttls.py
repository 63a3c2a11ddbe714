"""Builds the reply to a ScanWithTtls."""

from collections.abc import Callable

from zkv.core.shard.commands import Page
from zkv.core.shard.expiry.visibility import ExpiryFilter
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.ttl_scan import NO_TTL, PageWithTtls


def with_ttls(
    page: Page, machine: ShardStateMachine, expiry_filter: ExpiryFilter | None, clock_ms: Callable[[], int]
) -> PageWithTtls:
    """Return the page with the remaining times of the rows that the filter has shown, by the shard's `clock_ms`."""
    ttls_ms: list[int] = []
    if expiry_filter is not None and (shown := expiry_filter.shown):
        now_ms = clock_ms()
        times = [shown.get(machine.partition(row[0])) for row in page.rows]
        ttls_ms = [NO_TTL if time is None else max(0, time - now_ms) for time in times]
    return PageWithTtls(page.id, page.rows, page.more, page.resume, page.stale_ms, tuple(ttls_ms))
