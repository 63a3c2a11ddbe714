"""Deletes the large values that have lost a piece. Nodes then delete the other pieces."""

from collections.abc import Callable
from contextlib import suppress

from zkv.core.client import operations as ops
from zkv.core.client.large_values.reads import read_piece
from zkv.core.client.read_views.ranges import live_pages
from zkv.core.client.steps import Steps
from zkv.core.shard.large_values.messages import LargeValue
from zkv.core.shard.large_values.rows import PADDED_BYTES, piece_key, upload_key
from zkv.core.shardmap.messages import TableInfo
from zkv.core.shardmap.partitioner import after_prefix, partition_key
from zkv.errors import ConditionFailed, ValueReplaced
from zkv.lost_parts.losses import Loss, has_key


def delete_incomplete_values(table: TableInfo, loss: Loss, on_deletion: Callable[[bytes], None]) -> Steps[None]:
    """Delete the values that lack a piece in the range, and call `on_deletion` with the key of each."""
    end = _after_appended(loss) if table.delimiter else loss.end
    pages = live_pages(table.name, loss.with_headers().start, end)
    while rows := (yield from pages.next()):
        for key, version, value in rows:
            if not isinstance(value, LargeValue) or (yield from _is_complete(table, loss, key, value)):
                continue
            with suppress(ConditionFailed):  # a client has replaced the value
                yield ops.delete(key, table=table.name, if_version=version)
                on_deletion(key)


def _after_appended(loss: Loss) -> bytes:
    """The end of the rows that can have pieces in the range. Those of appended rows lie at the prefix of their keys."""
    for length in range(1, len(loss.end) + 1):
        prefix = loss.end[:length]
        if prefix.ljust(PADDED_BYTES, b"\0") >= loss.start[:PADDED_BYTES]:
            return after_prefix(prefix)
    return loss.end


def _is_complete(table: TableInfo, loss: Loss, key: bytes, value: LargeValue) -> Steps[bool]:
    owner = partition_key(table.partitioner, upload_key(key, value))
    try:
        for place in range(value.pieces):
            if has_key([loss], piece_key(owner, value.upload, place)):
                yield read_piece(key, value, place, table=table.name)
    except ValueReplaced:
        return False
    return True
