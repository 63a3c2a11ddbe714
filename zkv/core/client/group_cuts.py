"""Finds the key groups that are too large for one shard, so that a gateway can ask for a split inside them."""

from typing import Final

from zkv import limits
from zkv.core.client import admin
from zkv.core.client.large_values.reads import with_headers
from zkv.core.client.request import LINEARIZABLE, SCAN, KeyRequest, ReplyInfo
from zkv.core.client.scan import ScanPage, ScanWindow
from zkv.core.client.steps import Steps
from zkv.core.protocol.spreading import SpreadAnswer
from zkv.core.shard.commands import OPERATION_BYTES
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.large_values.messages import size_of
from zkv.core.shardmap.key_groups import group_start
from zkv.core.shardmap.messages import MapSnapshot

_SHARE: Final = 8  # the first key group with over an eighth of the shard's bytes counts as the large one


def shards_of(shard_map: MapSnapshot, table: str) -> list[ShardDescriptor]:
    """The shards of a table in the order of their keys."""
    ids = [info.table for info in shard_map.tables if info.name == table]
    return sorted([info for info in shard_map.shards if info.table in ids], key=lambda info: info.start)


def keys_to_cut_at(table: str, delimiter: bytes) -> Steps[list[bytes]]:
    """Return a key at which to cut each key group of the table that is too large for one shard.

    That key is the second of its key group, and scans find it.
    """
    answer: SpreadAnswer = yield admin.spreading(table)
    sizes = {size.shard: size.bytes for size in answer.shards if size.oversized_group}
    found: list[bytes] = []
    for info in shards_of((yield admin.shard_map()), table) if sizes else ():
        if info.shard in sizes and (key := (yield from _in_large_group(table, delimiter, info, sizes[info.shard]))):
            found.append(key)
    return found


def _in_large_group(table: str, delimiter: bytes, info: ShardDescriptor, shard_bytes: int) -> Steps[bytes]:
    """Scan the shard for the first key group with over an eighth of `shard_bytes`, and return its second key.

    Returns b"" if there is no such key group with at least two keys.
    """
    group, second, size = b"", b"", 0
    position: bytes | None = None
    while True:
        window = ScanWindow(info.start, info.end, b"", limits.SCAN_PAGE_ROWS_MAX, False, position)
        request_bytes = len(info.start) + len(info.end) + OPERATION_BYTES
        page: ScanPage = yield with_headers(KeyRequest(SCAN, table, LINEARIZABLE, (window,), _page, request_bytes))
        for key, _, value in page.rows:
            if group_start(key, delimiter) != group:
                group, second, size = group_start(key, delimiter), b"", 0
            elif not second:
                second = key
            size += len(key) + size_of(value)
            if second and size * _SHARE > shard_bytes:
                return second
        if (position := page.position) is None:
            return b""


def _page(page: ScanPage, reply: ReplyInfo) -> ScanPage:
    return page
