"""Writes the log lines that clients can cause, at a limited rate so that clients cannot fill a disk.

Each line has a kind. A gateway writes at most one line of each kind in a minute.
"""

import logging
from pathlib import Path
from typing import Final

from zkv.errors import ZkvError
from zkv.gateway import limits
from zkv.net import machine
from zkv.server.logs import one_line

log = logging.getLogger("zkv")

_TEXT_CHARACTERS_MAX: Final = 400


class UnexpectedError(ZkvError):
    """The error that a client gets when its command has failed because of a bug in the gateway."""

    advice = "check the effect of a write before you repeat it, and report the line of the log"


def warn(kind: str, text: str) -> None:
    """Log a warning that a client has caused.

    The rate limit keeps a record for each `kind`. So `kind` must have few different values, and contain no text from a
    client.
    """
    log.warning("%s", _one_line(text), extra={"kind": kind})


def unexpected(where: str, error: BaseException) -> str:
    """Log an exception that is a bug of the gateway. Returns the text for the client's error reply.

    `where`: the protocol, or the work that has failed.
    """
    place, trace = "an unknown place", error.__traceback__
    while trace is not None:
        place = f"{'/'.join(Path(trace.tb_frame.f_code.co_filename).parts[-2:])}:{trace.tb_lineno}"
        trace = trace.tb_next
    name = type(error).__name__
    text = f"{where}: unexpected error at {place}: {name}: {error}"
    log.error("%s", _one_line(text), extra={"kind": f"{where} {name} {place}"})
    return f"the gateway had an unexpected error ({name}), see its log"


def _one_line(text: str) -> str:
    return one_line(text[:_TEXT_CHARACTERS_MAX])


class RateLimit(logging.Filter):
    """A log filter that lets one line of each kind pass in LOG_PAUSE_S.

    The next line that passes says how many were dropped. Lines without a kind always pass.
    """

    def __init__(self) -> None:
        super().__init__()
        self._kinds: dict[str, tuple[float, int]] = {}  # the time of the next line, and the number of dropped ones

    def filter(self, record: logging.LogRecord) -> bool:
        """Return whether to write the line. Otherwise count it as dropped, for the next line of its kind."""
        kind = getattr(record, "kind", None)
        if kind is None:
            return True
        now_s = machine.monotonic_s()
        next_s, dropped = self._kinds.get(kind, (now_s, 0))
        if now_s < next_s:
            self._kinds[kind] = (next_s, dropped + 1)
            return False
        self._kinds[kind] = (now_s + limits.LOG_PAUSE_S, 0)
        if dropped:
            record.msg = f"{record.msg} ({dropped} more of this kind since the last such line)"
        return True
