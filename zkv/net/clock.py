"""The clock for leases and deadlines, which includes suspended time, and the wall clock."""

import time

CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def now_ms() -> int:
    """Milliseconds since an arbitrary start.

    Never decreases, and includes suspended time where the system supports it.
    """
    return time.clock_gettime_ns(CLOCK) // 1_000_000


def wall_ms() -> int:
    """Milliseconds since 1970, by the wall clock, which can be set at any time."""
    return time.time_ns() // 1_000_000
