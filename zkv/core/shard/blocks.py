"""Blocks: sorted runs of stored rows, in which shard transfers and restores move them.

The sender calls `pack_block`. Each replica calls `check_block`, and in a transfer then `write_block` for a space that
nobody serves yet. The block of a restore has values without versions, and is applied as puts (`block_puts`).

No files travel, because RocksDB ingests a damaged file without complaint.
"""

from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec
from operator import lt
from typing import Final, NamedTuple

import msgspec

from zkv.core.message import Message
from zkv.core.shard.compressed_blocks import Compress, compressed, plain
from zkv.core.shard.derived.layout import sample_entries
from zkv.core.shard.key_layout import WriteBatch, row_key


class Block(Message, frozen=True, gc=False):
    """`data` is a BlockRows in msgpack, which a restore can compress. `checksum` covers it and any TTLs beside it."""

    data: bytes
    checksum: int


class BlockRows(NamedTuple):
    """Ascending partition keys, and the stored row of each, with its version, flags and expiry time."""

    keys: list[bytes]
    rows: list[bytes]


class WrittenBlock(NamedTuple):
    """Where a batch has the rows of a block: their first and last engine key."""

    first: bytes
    last: bytes


# isal computes the same number faster, but not every platform has its wheel.
crc32: Final[Callable[[bytes, int], int]] = import_module("isal.isal_zlib" if find_spec("isal") else "zlib").crc32
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(BlockRows).decode


def pack_block(
    keys: list[bytes], rows: list[bytes], ttls_ms: tuple[int, ...] = (), compress: Compress | None = None
) -> Block:
    """Return the block of at least one row. It passes `check_block` only with the same `ttls_ms`."""
    data = _encode((keys, rows))
    if compress is not None:
        data = compressed(data, compress)
    return Block(data, _checksum(data, ttls_ms))


def _checksum(data: bytes, ttls_ms: tuple[int, ...]) -> int:
    checksum = crc32(data, 0)
    return crc32(_encode(ttls_ms), checksum) if ttls_ms else checksum


def check_block(block: Block, start: bytes, end: bytes, ttls_ms: tuple[int, ...] = ()) -> BlockRows | None:
    """Return the block's rows. None: it is damaged or empty, or its keys do not ascend within [start, end).

    An `end` of b"" means no end.
    """
    if _checksum(block.data, ttls_ms) != block.checksum:
        return None
    try:
        found = _decode(plain(block.data))
    except msgspec.DecodeError:
        return None
    keys = found.keys
    if not keys or len(keys) != len(found.rows):
        return None
    if keys[0] < start or (end and keys[-1] >= end):
        return None
    return found if all(map(lt, keys, keys[1:])) else None


def write_block(changes: WriteBatch, space: int, block: BlockRows) -> WrittenBlock:
    """Add checked rows and their size sample to a turn's batch. The space has no other rows under these keys.

    The caller adds the result to `Effects.blocks`, so that RocksDB gets the rows as a file. They become durable
    together with the rest of the batch, such as an applied index.
    """
    prefix = row_key(space, b"")
    changes.update(zip([prefix + key for key in block.keys], block.rows, strict=True))
    changes.update(sample_entries(space, block.keys, block.rows))
    return WrittenBlock(prefix + block.keys[0], prefix + block.keys[-1])
