"""Runs the work of a report in another thread, for asyncio and for programs that handle signals."""

import signal
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import copy_context
from threading import Thread, current_thread, main_thread
from typing import Final

from zkv.client.reports.deadlines import POLL_S, Deadline

_SIGNALS: Final = tuple(signal.Signals)
_SIGNALLED: Final = "Query interrupted"


def thread_for[R](work: Callable[[], R]) -> tuple[Thread, Future[R]]:
    """Return a thread to start, and its outcome. As a daemon, it does not keep the process alive."""
    outcome: Future[R] = Future()
    outcome.set_running_or_notify_cancel()
    return Thread(target=copy_context().run, args=(_complete, outcome, work), name="zkv-report", daemon=True), outcome


def _complete[R](outcome: Future[R], work: Callable[[], R]) -> None:
    try:
        outcome.set_result(work())
    except BaseException as error:
        outcome.set_exception(error)


def keeping_signals[R](work: Callable[[], R], deadline: Deadline) -> R:
    """Run work that calls DuckDB. If the handler of a signal raises, the work ends, and the caller gets that exception.

    In the main thread, DuckDB runs the handlers itself, and replaces each of their exceptions by the same RuntimeError.
    So it runs there only if no handler but that of Ctrl-C can be the cause.
    """
    if current_thread() is main_thread() and _has_own_handlers():
        return _in_thread(work, deadline)
    try:
        return work()
    except RuntimeError as error:
        if error.args == (_SIGNALLED,):
            raise KeyboardInterrupt from None
        raise


def _has_own_handlers() -> bool:
    return any(one is not signal.default_int_handler for one in filter(callable, map(signal.getsignal, _SIGNALS)))


def _in_thread[R](work: Callable[[], R], deadline: Deadline) -> R:
    thread, outcome = thread_for(work)
    try:
        thread.start()
        while thread.is_alive():
            thread.join(POLL_S)  # a signal that another thread has received does not end the wait
    except BaseException:
        while deadline.cancel():
            thread.join(POLL_S)
        raise
    return outcome.result()
