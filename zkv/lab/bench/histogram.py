"""A histogram of durations with bounded memory. The bucket of a duration is the upper half of its 32-bit float.

These 16 bits are the exponent and 7 bits of the fraction: 128 buckets per octave, each less than 0.8 % wide, over the
whole range. Conversion and counting run in C and in bulk, so the measuring loop only appends to a list.
"""

import sys
from array import array
from collections import Counter
from collections.abc import Iterable, Mapping
from itertools import accumulate

_UPPER = 1 if sys.byteorder == "little" else 0  # which half of a float's two 16-bit words is the upper one


class Histogram:
    """Counts of durations in seconds. All durations are above 0."""

    def __init__(self, counts: Mapping[int, int] | None = None) -> None:
        self.counts: Counter[int] = Counter(counts or {})

    @property
    def total(self) -> int:
        """The number of durations."""
        return self.counts.total()

    def add(self, seconds: Iterable[float]) -> None:
        """Add the durations."""
        halves = array("H")
        halves.frombytes(array("f", seconds).tobytes())
        self.counts.update(halves[_UPPER::2])

    def merge(self, other: "Histogram") -> None:
        """Add the counts of another histogram."""
        self.counts.update(other.counts)

    def quantile(self, share: float) -> float:
        """Return the quantile `share` (0 to below 1) with an error of at most 0.4 %, or 0.0 without durations."""
        if not self.counts:
            return 0.0
        buckets = sorted(self.counts)
        rank = int(share * self.total)
        sums = accumulate(self.counts[bucket] for bucket in buckets)
        return _middle(next(bucket for bucket, below in zip(buckets, sums, strict=True) if below > rank))

    def quantile_ms(self, share: float) -> float:
        """Return the quantile in milliseconds, rounded to microseconds."""
        return round(self.quantile(share) * 1e3, 3)

    @property
    def maximum(self) -> float:
        """The longest duration in seconds, with an error of at most 0.4 %, or 0.0 without durations."""
        return _middle(max(self.counts)) if self.counts else 0.0


def _middle(bucket: int) -> float:
    word = (bucket << 16 | 1 << 15).to_bytes(4, sys.byteorder)
    return array("f", word)[0]
