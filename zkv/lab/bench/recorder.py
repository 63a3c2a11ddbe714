"""Records latencies, errors by name and statistics for each second, with bounded memory."""

import time
from collections import Counter

from zkv.lab.bench.histogram import Histogram
from zkv.lab.bench.plan import Outcome, Second

_BULK = 512  # latencies that are counted together; small enough not to delay the loop


class LatencyRecorder:
    """Records from `begin` to `end`, in the time of `time.perf_counter`.

    The loop appends seconds to `latencies` and names to `errors`, and calls `update` between its passes. Everything
    before `begin` is discarded.
    """

    def __init__(self, begin: float, end: float) -> None:
        self.begin = begin
        self.end = end
        self.latencies: list[float] = []
        self.errors: list[str] = []
        self.rows = 0
        self._due = begin
        self._total = Histogram()
        self._second = Histogram()
        self._failed: Counter[str] = Counter()
        self._failed_before = 0
        self._timeline: list[Second] = []
        self._started_at = 0.0
        self._seconds = 0.0
        self._cpu_s = 0.0

    def update(self, now: float) -> None:
        """Move the new latencies and errors into the statistics if there are many, or if a second has ended.

        The first call at or after `begin` discards everything that the warm-up has recorded, and starts the
        measurement.
        """
        if now >= self._due:
            self._next_second(now)
        elif len(self.latencies) >= _BULK or len(self.errors) >= _BULK:
            self._count()

    def stop(self, now: float) -> None:
        """Fix the duration and CPU time of the measurement. Latencies and errors that are added later still count."""
        self._count()
        self._seconds = now - self._started_at if self._started_at else self.end - self.begin
        self._cpu_s = time.process_time() - self._cpu_s

    def outcome(self) -> Outcome:
        """Return the requests, errors, latencies and CPU time of the measurement. Call `stop` first."""
        self._count()
        self._total.merge(self._second)
        self._second = Histogram()
        requests = self._total.total
        return Outcome(
            seconds=self._seconds,
            requests=requests,
            rows=self.rows or requests,
            errors=dict(self._failed),
            latencies=dict(self._total.counts),
            timeline=self._timeline,
            cpu_s=self._cpu_s,
        )

    def _count(self) -> None:
        # Remove a prefix instead of swapping the lists, because threads may be appending.
        count = len(self.latencies)
        self._second.add(self.latencies[:count])
        del self.latencies[:count]
        count = len(self.errors)
        self._failed.update(self.errors[:count])
        del self.errors[:count]

    def _next_second(self, now: float) -> None:
        self._count()
        if not self._started_at:
            self._second, self._failed, self.rows = Histogram(), Counter(), 0
            self._started_at, self._cpu_s = now, time.process_time()
            self._due = now + 1.0
            return
        second = self._second
        failed = self._failed.total()
        self._timeline.append(
            Second(
                at=round(now - self._started_at),
                requests=second.total,
                errors=failed - self._failed_before,
                p50=second.quantile_ms(0.5),
                p99=second.quantile_ms(0.99),
                p999=second.quantile_ms(0.999),
            )
        )
        self._total.merge(second)
        self._second, self._failed_before = Histogram(), failed
        self._due += 1.0
