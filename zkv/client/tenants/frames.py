"""Finds the code to which a `with` block belongs, and the generators that are running, for `context`."""

import sys
from collections.abc import Iterator
from inspect import CO_ASYNC_GENERATOR, CO_COROUTINE, CO_GENERATOR
from types import FrameType
from typing import Final

_GENERATOR: Final = CO_GENERATOR | CO_ASYNC_GENERATOR
_ASYNC: Final = CO_COROUTINE | CO_ASYNC_GENERATOR
# These functions enter or leave a block for their caller. The last two are those of an ExitStack.
_FOR_CALLER: Final = ("__enter__", "__aenter__", "__exit__", "__aexit__", "enter_context", "enter_async_context")
_THREAD_POOLS: Final = ("concurrent.futures.thread", "anyio._backends._asyncio")
_RUN_FIXTURES: Final = ("_pytest.fixtures", "pytest_asyncio.plugin")


def owning_generator(frame: FrameType) -> FrameType | None:
    """Return the generator to which a block belongs that this frame enters or leaves, or None if it is no generator."""
    if not frame.f_code.co_flags & _GENERATOR and frame.f_code.co_name not in _FOR_CALLER:
        return None  # the usual case, for speed
    owner = _owner(frame)
    return owner if owner is not None and owner.f_code.co_flags & _GENERATOR else None


def is_for_thread_pool(frame: FrameType) -> bool:
    """Whether a pool's thread only enters this block, for code that then runs elsewhere, as FastAPI lets it."""
    owner = _owner(frame)
    return owner is not None and owner.f_globals.get("__name__") in _THREAD_POOLS


def _owner(frame: FrameType | None) -> FrameType | None:
    """Find the code that a block is meant to cover. The one yield of a `contextmanager` or a fixture passes it on."""
    while frame is not None:
        caller = frame.f_back
        if frame.f_code.co_flags & _GENERATOR:
            if caller is not None and caller.f_globals.get("__name__") in _RUN_FIXTURES:
                return None
            if caller is None or caller.f_code.co_name not in _FOR_CALLER:
                return frame
        elif frame.f_code.co_name not in _FOR_CALLER:
            return frame
        frame = caller
    return None


def frames_of_task() -> Iterator[FrameType]:
    """Yield the frames of the stack from the innermost on, but not those of an event loop and of the loop's caller."""
    frame: FrameType | None = sys._getframe(1)
    is_awaited = False
    while frame is not None:
        flags = frame.f_code.co_flags
        if is_awaited and not flags & (_ASYNC | CO_GENERATOR):
            return
        yield frame
        is_awaited, frame = bool(flags & _ASYNC), frame.f_back
