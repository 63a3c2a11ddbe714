"""Pages, batches and caches that a few short values fill."""

from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

from zkv.documents import limits as query_limits
from zkv.documents.store.layout import limits as document_limits
from zkv.gateway.redis.protocol import limits as redis_limits

_REDIS = {"PAGE_BYTES": 300, "PAGES_AHEAD": 8, "CACHE_BYTES": 20_000, "PIPELINE_COMMANDS_MAX": 3}
_REDIS |= {"INDEXED_PENDING_MIN": 2, "UNPAGED_CONSUMERS_MAX": 1}
_QUERIES = {"SPILL_BYTES": 3_000, "SPILL_CHUNK_BYTES": 1_500, "JOIN_VALUES": 3}
_DOCUMENTS = {
    **dict.fromkeys(("PAGE_ROWS", "FIRST_PAGE_ROWS", "READ_ROWS", "MODIFY_PAGE_ROWS", "BUILD_PAGE_ROWS"), 3),
    "CELL_ROWS": 3,
    **dict.fromkeys(("TRIAL_ROWS", "TRIAL_RESULTS"), 2),
    **dict.fromkeys(("RANGES_AT_ONCE", "BATCHED_STATEMENTS", "CACHED_LOOKUPS"), 2),
    **dict.fromkeys(("PAGE_BYTES", "READ_BYTES", "CACHED_DOCUMENT_BYTES"), 500),
}


@contextmanager
def small_limits() -> Iterator[None]:
    """Use them in the gateways of this process."""
    with (
        mock.patch.multiple(redis_limits, **_REDIS),
        mock.patch.multiple(document_limits, **_DOCUMENTS),
        mock.patch.multiple(query_limits, **_QUERIES),
    ):
        yield
