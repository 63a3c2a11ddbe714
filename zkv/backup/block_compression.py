"""Decides which blocks of a restore are compressed, and compresses them. The form is in `shard.compressed_blocks`."""

from importlib import import_module
from importlib.util import find_spec
from typing import Final

_BYTES_MIN: Final = 200_000  # a smaller block has short rows, whose number decides what it costs
_SAMPLE_BYTES: Final = 32 * 1024
_WORTH: Final = 0.5  # of the size; a larger result saves less than it costs the replicas to decompress it
_LEVEL: Final = 1
_isal = import_module("isal.isal_zlib") if find_spec("isal") else None  # zlib itself would cost more than it saves


def compress(data: bytes) -> bytes | None:
    """Implements `Compress`. The sample is from the end, because the keys precede the values."""
    if _isal is None or len(data) < _BYTES_MIN:
        return None
    if len(_isal.compress(data[-_SAMPLE_BYTES:], _LEVEL)) > _WORTH * _SAMPLE_BYTES:
        return None
    return bytes(_isal.compress(data, _LEVEL))
