"""The log of a worker. The user's module can set up its handlers."""

import logging
from contextlib import suppress
from math import inf
from typing import Final

from zkv.client.queues.job_log import job_logger
from zkv.errors import ZkvError
from zkv.net.clock import now_ms

LOG: Final = job_logger("zkv.worker")
_FAILURES: Final = job_logger("zkv.queue")
_REMINDER_MS: Final = 60_000


def set_up_logging() -> None:
    """Log to stderr, unless the user's module has set up handlers. Call this after its import."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s")
    for name in list(logging.root.manager.loggerDict):
        if name.startswith("zkv."):
            logging.getLogger(name).disabled = False  # by default, `dictConfig` disables all earlier loggers


def log_failure(job: str, attempt: int, cause: str, error: BaseException | None = None) -> None:
    """Log a failed attempt. Neither a job's own set-up of logging nor a faulty handler prevents its ending."""
    _FAILURES.disabled = False
    with suppress(Exception):
        _FAILURES.error("%s has failed in attempt %d: %s", job, attempt, cause, exc_info=error)


class OutageLog:
    """Logs one warning for an outage, and repeats it each minute."""

    def __init__(self) -> None:
        self._next_ms = -inf

    def warn(self, effect: str, error: ZkvError) -> None:
        """Note that a request has failed."""
        if now_ms() >= self._next_ms:
            self._next_ms = now_ms() + _REMINDER_MS
            LOG.warning("%s: %s", effect, error.what)

    def end(self) -> None:
        """Note that the cluster has answered."""
        if self._next_ms > -inf:
            self._next_ms = -inf
            LOG.info("the cluster answers again")
