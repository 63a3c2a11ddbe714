"""The scan that also returns the TTLs of its rows, for exports."""

from typing import Final

from zkv.core.shard.commands import Page, ScanGroup

NO_TTL: Final = -1


class ScanWithTtls(ScanGroup, tag=172, frozen=True, gc=False):
    """As ScanGroup. The reply is a PageWithTtls."""


class PageWithTtls(Page, tag=172, frozen=True, gc=False):
    """`ttls_ms` has the remaining time of each row, or NO_TTL. It is empty if no row has a TTL."""

    ttls_ms: tuple[int, ...] = ()
