"""Leaves a job to other workers if this one would drop a part of its arguments."""

from contextlib import suppress
from math import inf
from typing import Final

from zkv.core.apps.queues.endings import Ending, Way
from zkv.errors import InvalidRequest
from zkv.worker.log import LOG

_DELAY_MS_MIN: Final = 1_000
_DELAY_MS_MAX: Final = 60_000
_REMINDER_MS: Final = 60_000


class LeftJobs:
    """The jobs of one task that this process leaves to others.

    Their delay is the time since the first one. So it is short during a deployment, and long after a rollback.
    """

    def __init__(self) -> None:
        self._first_ms: int | None = None
        self._logged_ms = -inf

    def leave(self, job_id: str, error: InvalidRequest, now_ms: int) -> Ending:
        """Return the ending of such a job, and log at most one warning a minute."""
        if self._first_ms is None:
            self._first_ms = now_ms
        if now_ms >= self._logged_ms + _REMINDER_MS:
            self._logged_ms = now_ms
            with suppress(Exception):  # a faulty handler must not prevent the ending
                LOG.warning("job %s is left to other workers: %s", job_id, error)
        delay_ms = min(max(now_ms - self._first_ms, _DELAY_MS_MIN), _DELAY_MS_MAX)
        return Ending(Way.POSTPONED, error.what, delay_ms=delay_ms)
