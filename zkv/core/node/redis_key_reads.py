"""How a node reads the metadata rows of a Redis database for a request that needs no values."""

from collections.abc import Iterator

from zkv.core.formats.redis import REDIS_HEADER_BYTES, after_redis_pages, is_redis_string
from zkv.core.shard.key_layout import FLAGS_AT, LARGE_HEADER, ROW_HEADER_BYTES, SPACE_BYTES, KvReader
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.core.shard.large_values.scans import scan_past_pieces
from zkv.core.shard.space_map import SpaceMap


def scan_past_pages(engine: KvReader, spaces: SpaceMap, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Scan as `scan_past_pieces` does, but skip the pages of Redis collections after the first of each hash slot."""
    while not end or start < end:
        for key, stored in scan_past_pieces(engine, spaces, start, end):
            yield key, stored
            if start := after_redis_pages(key[SPACE_BYTES:]):
                break
        else:
            return


def type_and_expiry(value: StoredValue) -> bytes:
    """Return the start of a Redis metadata row's value, which has the key's type and expiry time."""
    return (value.first if isinstance(value, LargeValue) else value)[:REDIS_HEADER_BYTES]


def without_string(key: bytes, row: bytes | None) -> bytes | None:
    """Return the row cut after its type and expiry time if it holds a Redis string, and otherwise unchanged.

    The header of a large string also stays whole.
    """
    if (
        row is None
        or row[FLAGS_AT] & LARGE_HEADER
        or not is_redis_string(key, row[ROW_HEADER_BYTES : ROW_HEADER_BYTES + 1])
    ):
        return row
    return row[: ROW_HEADER_BYTES + REDIS_HEADER_BYTES]
