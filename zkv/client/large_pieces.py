"""Reads a large value whose header is known, for commands that copy it."""

from collections.abc import Iterator

from zkv.client.runners import Ask, run
from zkv.core.client.large_values.reads import read_range
from zkv.core.shard.large_values.messages import LargeValue


def pieces_of(ask: Ask, table: str, key: bytes, value: LargeValue) -> Iterator[bytes]:
    """Read the pieces of a large value from the cluster one at a time, and yield them. Raises ValueReplaced."""
    for start in range(0, value.size, value.piece_bytes):
        yield run(ask, read_range(key, value, start, start + value.piece_bytes, table=table))
