"""Keeps a new thread from inheriting the blocks of its creator, in a Python whose threads copy the context.

A pool's thread would keep the blocks of its first caller. Later, nothing tells a copy of that thread's context, as
`asyncio.run` makes, from one that the caller has passed on purpose, as `asyncio.to_thread` does.
"""

import sys
import threading
from collections.abc import Callable
from contextvars import ContextVar
from functools import wraps
from typing import Any

Start = Callable[[threading.Thread], None]


def keep_from_threads(blocks: ContextVar[tuple[Any, ...]]) -> None:
    """Let this variable be empty in each new thread."""
    if getattr(sys.flags, "thread_inherit_context", False):  # as in free-threaded Python
        start = without(blocks, threading.Thread.start)
        threading.Thread.start = start  # type: ignore[method-assign,assignment]  # no hook runs at a thread's start


def without(blocks: ContextVar[tuple[Any, ...]], start: Start) -> Start:
    """Wrap `Thread.start`, so that the variable is empty while it copies the context."""

    @wraps(start)
    def start_without_blocks(thread: threading.Thread) -> None:
        token = blocks.set(())
        try:
            start(thread)
        finally:
            blocks.reset(token)

    return start_without_blocks
