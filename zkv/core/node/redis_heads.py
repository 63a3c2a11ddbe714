"""How a node reads the head rows of a Redis database for a request that needs no values."""

from collections.abc import Iterator

from zkv.core.shard.key_layout import SPACE_BYTES, KvReader
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.core.shard.large_values.scans import scan_past_pieces
from zkv.core.shard.space_map import SpaceMap
from zkv.core.shardmap.known_tables import REDIS_HEADER_BYTES, after_redis_pages


def scan_past_pages(engine: KvReader, spaces: SpaceMap, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    """As `scan_past_pieces`, with only the first of the pages of each hash slot."""
    while not end or start < end:
        for key, stored in scan_past_pieces(engine, spaces, start, end):
            yield key, stored
            if start := after_redis_pages(key[SPACE_BYTES:]):
                break
        else:
            return


def type_and_expiry(value: StoredValue) -> bytes:
    """The first bytes of a head row."""
    return (value.first if isinstance(value, LargeValue) else value)[:REDIS_HEADER_BYTES]
