"""Lets Ctrl-C and SIGTERM end work that Python does not interrupt: a call into a library, or work in another thread."""

import errno
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

_CHECK_S: Final = 0.1
_conditions: Final[list[Callable[[], bool]]] = []  # of the whole process, as signals are


@contextmanager
def interrupted_when(condition: Callable[[], bool]) -> Iterator[None]:
    """Make `check_interruption` raise in every thread while this block runs and `condition()` is true."""
    _conditions.append(condition)
    try:
        yield
    finally:
        _conditions.remove(condition)


def check_interruption() -> None:
    """Raise KeyboardInterrupt if the condition of a running `interrupted_when` block, in any thread, is true."""
    if any(condition() for condition in _conditions):
        raise KeyboardInterrupt


def call_interruptibly[T](call: Callable[[], T], waiting: Callable[[float], None] = lambda waited_s: None) -> T:
    """Run a blocking call in another thread, so that the caller can be interrupted. Returns the call's result.

    An OSError of the call is raised here, and any other exception becomes an OSError. Several times a second, `waiting`
    is called with the seconds so far. After a KeyboardInterrupt, the call continues in its thread, which does not delay
    the exit of the process.
    """
    results: list[T] = []
    errors: list[OSError] = []

    def run() -> None:
        try:
            results.append(call())
        except OSError as error:
            errors.append(error)

    check_interruption()
    began_s, thread = time.monotonic(), threading.Thread(target=run, name="zkv-storage", daemon=True)
    thread.start()
    thread.join(_CHECK_S)
    while thread.is_alive():
        check_interruption()
        waiting(time.monotonic() - began_s)
        thread.join(_CHECK_S)
    if not results:
        raise errors.pop() if errors else OSError(errno.EIO, "the library of the storage has failed")
    return results.pop()
