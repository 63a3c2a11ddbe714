"""The scan that also returns the TTLs of its rows, for exports."""

from typing import Final

from msgspec.structs import astuple

from zkv.core.shard.commands import Page
from zkv.core.shard.large_values.read_groups import ScanHeaders

NO_TTL: Final = -1


class ScanWithTtls(ScanHeaders, tag=172, frozen=True, gc=False):
    """As ScanHeaders. The reply is a PageWithTtls, or an ordinary Page from a leader without SCANNED_TTLS."""


class PageWithTtls(Page, tag=172, frozen=True, gc=False):
    """`ttls_ms` has the remaining time of each row, or NO_TTL. It is empty if no row has a TTL."""

    ttls_ms: tuple[int, ...] = ()


def without_ttls(group: ScanWithTtls) -> ScanHeaders:
    """Return the same request for a leader that may lack SCANNED_TTLS."""
    return ScanHeaders(*astuple(group))
