"""Logs one warning for each shape of a query that reads far more documents than it returns."""

import logging
import sys
from collections.abc import Iterator
from types import FrameType
from typing import Final

from zkv.core.control_characters import escaped
from zkv.documents.slow_queries import SlowQuery

_SHAPES_MAX: Final = 1_000  # further ones are not logged, so a program that generates shapes cannot flood its log
_BELOW_CALLER: Final = ("zkv.client.", "zkv.core.", "zkv.documents.")
_MIGRATIONS: Final = ("zkv.client.migrations", "zkv.documents.migrations")  # they are meant to read all documents
_logged: Final[dict[int, object]] = {}  # by the hash of a collection and a shape


def log_slow_query(query: SlowQuery) -> None:
    """Log the query with its caller's line, unless this process has logged its shape or zkv itself has sent it."""
    logger = logging.getLogger("zkv.queries")
    if len(_logged) >= _SHAPES_MAX or not logger.isEnabledFor(logging.WARNING) or (caller := _caller()) is None:
        return
    shape, this_call = query.shape, object()
    if _logged.setdefault(hash((query.collection, shape)), this_call) is this_call:  # only one thread stores its own
        advice = f"no copy answers it, because {query.lacks_copy}; {query.advice}" if query.lacks_copy else query.advice
        parts = (caller, query.collection, f"{query.read:,}", f"{query.returned:,}", shape, advice)
        logger.warning("%s: %s read %s documents to return %s for %s; %s", *map(escaped, parts))


def _caller() -> str | None:
    """Return the file and line of the program's call, or None if the caller is a part of zkv."""
    for frame in _frames():
        module = str(frame.f_globals.get("__name__"))
        if module.startswith(_MIGRATIONS):
            return None
        if module.startswith("asyncio.") and module != "asyncio.tasks":  # the frames of the event loop begin here
            break
        if not module.startswith((*_BELOW_CALLER, "asyncio.")):
            return None if module.startswith("zkv.") else f"{frame.f_code.co_filename}:{frame.f_lineno}"
    return "a task of asyncio"


def _frames() -> Iterator[FrameType]:
    """Yield the stack from its top. The asyncio client computes in a greenlet, whose parent has the caller."""
    from greenlet import getcurrent

    parent = getcurrent().parent
    for top in (sys._getframe(), None if parent is None else parent.gr_frame):
        frame = top
        while frame is not None:
            yield frame
            frame = frame.f_back
