"""A lower bound of the bytes that a count for a quota has not reached yet, from the replica's size sample."""

from math import isqrt
from typing import Final

from zkv.core.formats.layout import Layout
from zkv.core.formats.redis import REDIS_HEADER_BYTES
from zkv.core.shard.derived.size_sample import SizeSample, bytes_per_sample
from zkv.core.shard.key_layout import ROW_HEADER_BYTES
from zkv.core.shard.large_values.rows import is_piece

_STANDARD_ERRORS: Final = 4  # are subtracted from the estimate


class UncountedRows:
    """The sampled rows from the key `start` on, until the count passes them.

    Pieces, dependents and markers are left out, because the sample does not show whether they are garbage.
    """

    def __init__(self, sample: SizeSample, layout: Layout, start: bytes) -> None:
        self._sample = sample
        self._layout = layout
        self._marker_bytes = ROW_HEADER_BYTES + REDIS_HEADER_BYTES if layout.has_dependents else 0
        self._sizes: dict[bytes, int] = {}
        self._estimate = self._variance = 0
        for key in sample.sizes:
            if key >= start:
                self.changed(key)

    @property
    def bytes_min(self) -> int:
        """The bytes that the rows almost certainly have."""
        return max(self._estimate - _STANDARD_ERRORS * isqrt(self._variance), 0)

    def changed(self, key: bytes) -> None:
        """Take the present size of an uncounted row from the sample."""
        self.remove(key)
        size = self._sample.sizes.get(key, 0)
        if size > len(key) + self._marker_bytes and not is_piece(key) and not self._layout.is_dependent(key):
            self._sizes[key] = size
            self._add(size, 1)

    def remove(self, key: bytes) -> None:
        """Leave out a row, which need not be sampled."""
        if key in self._sizes:
            self._add(self._sizes.pop(key), -1)

    def _add(self, size: int, sign: int) -> None:
        weight = bytes_per_sample(size)
        self._estimate += sign * weight
        self._variance += sign * weight * (weight - size)
