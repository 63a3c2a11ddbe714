"""The compressed form of a block's data. Each byte of a restore is copied many times on its way through three logs.

    MARK  SIZE  STREAM  PADDING

STREAM has the format of zlib, and SIZE is the length of the plain data, which in msgpack never begins with MARK.
A node budgets its turns and its memory by the size of entries. So SIZE is at most _RATIO_MAX times the length of the
whole form, and the sender adds PADDING if it needs to.
"""

import zlib
from collections.abc import Callable
from functools import lru_cache, partial
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final

from zkv import limits

Compress = Callable[[bytes], bytes | None]  # returns a stream of zlib, or None if the data should stay as it is
_MARK: Final = b"z"
_HEAD_BYTES: Final = 5
_RATIO_MAX: Final = 8
# isal is faster, but not every platform has its wheel.
_isal: Final[Any] = import_module("isal.igzip_lib") if find_spec("isal") else None
_new_reader: Final[Any] = partial(_isal.IgzipDecompressor, _isal.DECOMP_ZLIB) if _isal else zlib.decompressobj
_ERRORS: Final[tuple[type[Exception], ...]] = (_isal.IsalError,) if _isal else (zlib.error,)


def compressed(data: bytes, compress: Compress) -> bytes:
    """Return the compressed form of a block's data, or the data itself if `compress` declines."""
    stream = compress(data)
    if stream is None:
        return data
    return (_MARK + len(data).to_bytes(_HEAD_BYTES - len(_MARK), "big") + stream).ljust(len(data) // _RATIO_MAX + 1)


def is_compressed(data: bytes) -> bool:
    """Whether the data of a block has the compressed form."""
    return data.startswith(_MARK)


def plain_size(data: bytes) -> int:
    """Return the length that `plain` gives, as the data states it."""
    return int.from_bytes(data[len(_MARK) : _HEAD_BYTES], "big") if is_compressed(data) else len(data)


def plain(data: bytes) -> bytes:
    """Return the plain data of a block in either form, or b"" if it is damaged or too large."""
    return _decompressed(data) if is_compressed(data) else data


@lru_cache(maxsize=limits.WINDOW_SEQUENCES // limits.BATCH_OPERATIONS_MAX)
def _decompressed(data: bytes) -> bytes:
    """The leader reads each block in flight several times: for its checks, and then to apply it."""
    size, reader = plain_size(data), _new_reader()
    if size > min(_RATIO_MAX * len(data), limits.BATCH_BYTES_MAX):
        return b""
    try:
        found: bytes = reader.decompress(memoryview(data)[_HEAD_BYTES:], size + 1)
    except _ERRORS:
        return b""
    return found if reader.eof and len(found) == size else b""
