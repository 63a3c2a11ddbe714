"""The scan by which the sweeper of a Redis gateway looks for garbage. Protocol version 6."""

from typing import Final, NamedTuple

import msgspec

from zkv.core.shard.commands import Count, Page
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.core.shard.large_values.read_groups import ScanHeaders
from zkv.core.shardmap.table_layouts import REDIS_HEADER_BYTES, can_leave_redis_garbage, is_redis_key, redis_pages_of

_ROW_BYTES: Final = 200  # reading a row costs about as much as reading this many further bytes


class ScanGarbage(ScanHeaders, tag=166, frozen=True, gc=False):
    """As ScanHeaders, but the reply is that of `only_garbage`. It ignores locks, so it is only a hint.

    An older node gets an ordinary scan in its place. So the client must also accept all rows, and no summary.
    """

    at_ms: Count = 0  # since the epoch

    def with_values(self) -> ScanHeaders:
        """The same scan for a node of an earlier protocol."""
        return ScanHeaders(*msgspec.structs.astuple(self)[:-1])


class Summary(NamedTuple):
    """What a page has read, the next expiry time among its keys (0: none), and the shard's version counter."""

    cost_bytes: int
    expires_ms: int
    counter: int | None


_decode_summary = msgspec.msgpack.Decoder(Summary).decode


def only_garbage(page: Page, at_ms: int, counter: int) -> Page:
    """Reduce a page of a Redis database to what a sweeper needs, and append a Summary under the empty key.

    It keeps the keys of pages, the headers of keys and markers that have expired at `at_ms`, and the metadata rows of
    collections with pages or with TTLs of fields.
    """
    rows: list[tuple[bytes, int, StoredValue]] = []
    cost_bytes = next_ms = 0
    for key, version, stored in page.rows:
        value = stored.first if isinstance(stored, LargeValue) else stored
        cost_bytes += _cost_bytes(key, value)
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


def pop_summary(rows: list[tuple[bytes, int, bytes]]) -> Summary:
    """Remove the summary from the rows of a reply and return it. That of an older node has only the cost."""
    if rows and rows[-1][:2] == (b"", 0):
        return _decode_summary(rows.pop()[2])
    return Summary(sum([_cost_bytes(key, value) for key, _, value in rows]), 0, None)


def _cost_bytes(key: bytes, value: bytes) -> int:
    return _ROW_BYTES + len(key) + len(value)
