"""Scans that do not read the pieces of large values."""

from collections.abc import Iterator

from zkv.core.shard.key_layout import SPACE_BYTES, KvReader
from zkv.core.shard.large_values.rows import USER_ENGINE_KEY_BYTES_MAX, pieces_around
from zkv.core.shard.space_map import SpaceMap, scan


def scan_past_pieces(
    engine: KvReader, spaces: SpaceMap, start: bytes, end: bytes, *, reverse: bool = False
) -> Iterator[tuple[bytes, bytes]]:
    """The rows of the partition keys [start, end), by engine key, with only one of the pieces of each key.

    The caller skips that piece, and can count it as work.
    """
    while not end or start < end:
        for row in scan(engine, spaces.ranges(start, end), reverse=reverse):
            yield row
            if len(row[0]) > USER_ENGINE_KEY_BYTES_MAX:
                first, after = pieces_around(row[0][SPACE_BYTES:])
                start, end = (start, first) if reverse else (after, end)
                break
        else:
            return
