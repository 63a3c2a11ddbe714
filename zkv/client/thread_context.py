"""Tells whether a thread only has the context variables of the code that has started it."""

import sys
import threading
from contextvars import ContextVar
from typing import Final

THREADS_INHERIT: Final = bool(getattr(sys.flags, "thread_inherit_context", False))  # as in free-threaded Python
_probe: Final = ContextVar[object]("zkv.thread.probe")


def is_context_of_thread() -> bool:
    """Whether the code runs in the context with which its thread began. In a pool, that is of the first caller."""
    token = _probe.set(mark := object())
    found = getattr(threading.current_thread(), "_context", None) or {}
    is_own = found.get(_probe) is mark
    _probe.reset(token)
    return is_own
