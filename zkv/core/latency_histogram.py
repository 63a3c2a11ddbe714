"""Histograms of latencies with fixed buckets, as cumulative counts since the start of the process.

There are two buckets per octave from 8 µs to 50 s, so a quantile is off by at most a third. The bounds, the sum and the
count are those of a Prometheus histogram.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterator
from itertools import accumulate
from operator import sub
from typing import Final

BOUNDS_S: Final = tuple([step * (1 << octave) for octave in range(3, 26) for step in (1e-6, 1.5e-6)])  # inclusive
SLICE_MS: Final = 5_000
SLICES: Final = 12  # one minute


class LatencyHistogram:
    """Counts latencies in the buckets of BOUNDS_S, and keeps their sum.

    One more bucket at the end has the latencies above all bounds.
    """

    __slots__ = ("counts", "sum_s")

    def __init__(self, counts: list[int] | None = None, sum_s: float = 0.0) -> None:
        self.counts = counts if counts is not None else [0] * (len(BOUNDS_S) + 1)
        self.sum_s = sum_s

    @property
    def count(self) -> int:
        """The number of latencies."""
        return sum(self.counts)

    def add(self, seconds: float, count: int = 1) -> None:
        """Add the same latency `count` times."""
        self.counts[bisect_left(BOUNDS_S, seconds)] += count
        self.sum_s += seconds * count

    def copy(self) -> "LatencyHistogram":
        """Return a histogram with the present counts."""
        return LatencyHistogram(self.counts.copy(), self.sum_s)

    def since(self, earlier: "LatencyHistogram") -> "LatencyHistogram":
        """Return the latencies that were added after the copy `earlier`."""
        counts = list(map(sub, self.counts, earlier.counts, strict=True))
        return LatencyHistogram(counts, self.sum_s - earlier.sum_s)

    def cumulative(self) -> Iterator[tuple[float, int]]:
        """Yield each bound in seconds with the number of latencies up to it. The bound +Inf is left out."""
        return zip(BOUNDS_S, accumulate(self.counts), strict=False)

    def trimmed(self) -> list[int]:
        """Return the count of each bucket, up to the last bucket that is not empty."""
        used = max([bucket + 1 for bucket, count in enumerate(self.counts) if count], default=0)
        return self.counts[:used]

    def quantile(self, share: float) -> float | None:
        """Return the latency in seconds below which `share` (0 to 1) of all lie, or None if there are none.

        The result is interpolated within its bucket. It is never above the highest bound, even if the latencies are.
        """
        rank, below = share * self.count, 0
        for bucket, count in enumerate(self.counts):
            if count and below + count >= rank:
                lower = BOUNDS_S[bucket - 1] if bucket else 0.0
                upper = BOUNDS_S[min(bucket, len(BOUNDS_S) - 1)]
                return lower + (upper - lower) * (rank - below) / count
            below += count
        return None


class RecentLatencies:
    """A cumulative histogram, with periodic copies from which the latencies of the last minute are computed."""

    def __init__(self) -> None:
        self.total = LatencyHistogram()
        self._copies = deque([self.total.copy()], maxlen=SLICES + 1)  # one every SLICE_MS, the oldest first
        self._taken = self._copies[0]

    def take_median_ms(self) -> float | None:
        """Return the median of the latencies since the last call, or None if there are none."""
        before, self._taken = self._taken, self.total.copy()
        return _milliseconds(self._taken.since(before).quantile(0.5))

    def end_slice(self) -> None:
        """Keep a copy of `total` as the start of the next slice. The owner calls this every SLICE_MS."""
        self._copies.append(self.total.copy())

    def last(self, slices: int = SLICES) -> LatencyHistogram:
        """Return the latencies of the last `slices` complete slices of SLICE_MS, and of the present slice."""
        return self.total.since(self._copies[max(0, len(self._copies) - 1 - slices)])

    def summary(self) -> dict[str, int | float | list[int] | None]:
        """Return count and sum since the start, quantiles of the last minute, and the median of the last 10 to 15 s.

        `buckets`: the counts since the start, up to the last one above 0.
        """
        minute = self.last()
        return {
            "count": self.total.count,
            "sum_s": round(self.total.sum_s, 6),
            "p50_ms": _milliseconds(minute.quantile(0.5)),
            "p99_ms": _milliseconds(minute.quantile(0.99)),
            "latest_p50_ms": _milliseconds(self.last(2).quantile(0.5)),
            "buckets": self.total.trimmed(),
        }


def _milliseconds(seconds: float | None) -> float | None:
    return None if seconds is None else float(f"{seconds * 1e3:.3g}")
