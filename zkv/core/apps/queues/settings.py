"""The settings of one handle of a queue. They are not stored, so each worker applies its own."""

from collections.abc import Callable
from math import ceil
from typing import NamedTuple

from zkv import limits
from zkv.core.client.durations import Duration, seconds
from zkv.errors import InvalidRequest


class Policy(NamedTuple):
    """How long a job is held, and how it is retried."""

    lease_ms: int
    max_attempts: int
    backoff_ms: int

    def retry_ms(self, attempt: int) -> int:
        """Return the delay after the failed attempt with this number: `backoff_ms`, doubled for each earlier one.

        It grows no further than limits.QUEUE_BACKOFF_MS_MAX, or than `backoff_ms` if that is larger.
        """
        most_ms = max(self.backoff_ms, limits.QUEUE_BACKOFF_MS_MAX)
        return min(self.backoff_ms << min(attempt - 1, 32), most_ms)


def _start_of_1970() -> int:
    return 0


class Surroundings(NamedTuple):
    """The clock and the random numbers of a client, and sizes that the simulator lowers.

    The clock decides only when a worker looks for jobs or renews a lease.
    """

    now_ms: Callable[[], int]
    random: Callable[[], float]
    token_bytes: Callable[[int], bytes]
    page_rows: int = limits.SCAN_PAGE_ROWS_MAX
    moved_jobs: int = 200  # due jobs that one batch makes ready
    survey_ms: int = 1_000  # while jobs are ready, a worker looks this often for due jobs and expired leases
    wall_ms: Callable[[], int] = _start_of_1970  # the time of day, for the age of jobs in statistics
    connection: Callable[[], int] = int  # its result changes when the client may have reached another cluster
    machine: str = ""  # identifies the clock of `wall_ms`, as in `ClusterClock`


def policy_of(lease_s: Duration, max_attempts: int, backoff_s: Duration) -> Policy:
    """Check a caller's options of a queue, and return them as a Policy. Raises InvalidRequest."""
    if type(max_attempts) is not int or max_attempts < 1:
        raise InvalidRequest(f"max_attempts must be an integer of at least 1, not {max_attempts!r}")
    return Policy(lease_ms(lease_s), max_attempts, delay_ms(backoff_s, "backoff_s"))


def delay_ms(delay_s: Duration, name: str = "delay_s") -> int:
    """A delay in milliseconds, rounded up. Raises InvalidRequest."""
    given = seconds(delay_s, name)
    if not 0 <= given <= limits.QUEUE_DELAY_MS_MAX // 1_000:
        raise InvalidRequest(f"{name} must be 0 to {limits.QUEUE_DELAY_MS_MAX // 1_000} seconds, not {delay_s!r}")
    return ceil(given * 1_000)


def lease_ms(lease_s: Duration) -> int:
    """The length of a lease in milliseconds. Raises InvalidRequest."""
    if not (length_ms := delay_ms(lease_s, "lease_s")):
        raise InvalidRequest("lease_s must be above 0")
    return length_ms
