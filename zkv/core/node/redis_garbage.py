"""Builds a node's reply to ScanGarbage."""

import msgspec

from zkv.core.formats.redis import REDIS_HEADER_BYTES, can_leave_redis_garbage, is_redis_key, redis_pages_of
from zkv.core.shard.commands import Page
from zkv.core.shard.garbage_scan import Summary, cost_of_row
from zkv.core.shard.large_values.messages import LargeValue, StoredValue


def only_garbage(page: Page, at_ms: int, counter: int) -> Page:
    """Reduce a page of a Redis database to what a sweeper needs, and append a Summary under the empty key.

    It keeps the keys of pages, the headers of keys and markers that have expired at `at_ms`, and the metadata rows of
    collections with pages or with TTLs of fields.
    """
    rows: list[tuple[bytes, int, StoredValue]] = []
    cost_bytes = next_ms = 0
    for key, version, stored in page.rows:
        value = stored.first if isinstance(stored, LargeValue) else stored
        cost_bytes += cost_of_row(key, value)
        if redis_pages_of(key):
            rows.append((key, version, b""))
        elif is_redis_key(key, b""):
            expires_ms = int.from_bytes(value[1:REDIS_HEADER_BYTES], "big")
            if 0 < expires_ms <= at_ms:
                rows.append((key, version, value[:REDIS_HEADER_BYTES]))
            elif can_leave_redis_garbage(key, value):
                rows.append((key, version, value))
            if expires_ms > at_ms:
                next_ms = min(next_ms or expires_ms, expires_ms)
    rows.append((b"", 0, msgspec.msgpack.encode(Summary(cost_bytes, next_ms, counter))))
    return msgspec.structs.replace(page, rows=tuple(rows))
