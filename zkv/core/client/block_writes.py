"""Builds the requests that store restored rows: a block for each shard if the rows are sorted, or ordinary puts."""

from bisect import bisect_left
from collections.abc import Sequence
from operator import lt
from typing import Final, Protocol

from zkv import limits
from zkv.core.client import operations as ops
from zkv.core.client.request import WRITE, AtomicRequest, Request
from zkv.core.protocol.new_forms import NEW_BLOCKS
from zkv.core.shard.atomic_batch import PutBlock, PutNewBlock, block_bytes
from zkv.core.shard.blocks import pack_block
from zkv.core.shard.commands import MAJORITY, OPERATION_BYTES
from zkv.core.shard.compressed_blocks import Compress
from zkv.core.shardmap.partitioner import partition_of
from zkv.core.shardmap.shard_map import ShardMap

_BLOCK_BYTES_MAX: Final = limits.BATCH_BYTES_MAX * 3 // 4  # above any page of a scan, which is a piece of a backup


class RestoredRow(Protocol):
    """A row to store. `ttl_ms` is 0 if it has no TTL."""

    @property
    def key(self) -> bytes: ...
    @property
    def value(self) -> bytes: ...
    @property
    def ttl_ms(self) -> int: ...


class BlockRequest(AtomicRequest[bool]):
    """Stores `rows` as one block. After the result False, none is stored, and the caller sends `ordinary_puts`."""

    __slots__ = ("rows",)

    def __init__(
        self,
        table: str,
        keys: list[bytes],
        rows: Sequence[RestoredRow],
        compress: Compress | None = None,
        *,
        if_absent: bool = False,
    ) -> None:
        ttls_ms = tuple([row.ttl_ms for row in rows])
        if not any(ttls_ms):
            ttls_ms = ()
        block = pack_block(keys, [row.value for row in rows], ttls_ms, compress)
        put = (PutNewBlock if if_absent else PutBlock)(rows[0].key, block, len(rows), ttls_ms)
        super().__init__(WRITE, table, MAJORITY, (put,), _is_stored, block_bytes(put) + OPERATION_BYTES)
        self.rows = rows


def block_requests(
    shard_map: ShardMap | None,
    table: str,
    rows: Sequence[RestoredRow],
    compress: Compress | None = None,
    *,
    if_absent: bool = False,
) -> list[BlockRequest]:
    """Return a block for each shard of these rows, or [] if they are unsorted or too many, or the table is unknown."""
    info = None if shard_map is None else shard_map.table(table)
    if shard_map is None or info is None or len(rows) > limits.BATCH_OPERATIONS_MAX:
        return []
    may_be_new = NEW_BLOCKS.is_allowed(shard_map.finished)
    keys = list(map(partition_of(info.partitioner), [row.key for row in rows]))
    if (if_absent and not may_be_new) or not all(map(lt, keys, keys[1:])):
        return []
    requests, first = [], 0
    compress = compress if may_be_new else None
    while first < len(keys):
        shard = shard_map.locate(info.table, keys[first])
        if shard is None:
            return []
        end = bisect_left(keys, shard.end) if shard.end else len(keys)
        requests.append(BlockRequest(table, keys[first:end], rows[first:end], compress, if_absent=if_absent))
        first = end
    return requests if all(request.size <= _BLOCK_BYTES_MAX for request in requests) else []


def ordinary_puts(table: str, rows: Sequence[RestoredRow], *, if_absent: bool = False) -> list[Request[object]]:
    """Return one request for the rows with a TTL, and one for those without, if there are any."""
    lasting = {row.key: row.value for row in rows if not row.ttl_ms}
    expiring = {row.key: (row.value, row.ttl_ms) for row in rows if row.ttl_ms}
    requests: list[Request[object]] = (
        [ops.mput_with_ttls(expiring, table=table, if_absent=if_absent)] if expiring else []
    )
    if lasting:
        requests.append(ops.mput_new(lasting, table=table) if if_absent else ops.mput(lasting, table=table))
    return requests


def _is_stored(result: object, context: object) -> bool:
    return isinstance(result, int)
