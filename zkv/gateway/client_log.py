"""Writes the log lines that clients can cause, at a limited rate so that clients cannot fill a disk.

Each line has a kind. A gateway writes at most one line of each kind in a minute (`server.repeated_lines`).
"""

import logging
from pathlib import Path
from typing import Final

from zkv.errors import ZkvError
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
