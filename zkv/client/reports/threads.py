"""Runs the work of a report in another thread, for asyncio and for programs that handle signals."""

import signal
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from contextvars import Context, copy_context
from functools import partial
from queue import Empty, SimpleQueue
from threading import Thread, current_thread, main_thread
from typing import Final

from zkv.client import guards
from zkv.client.reports.deadlines import POLL_S, Deadline

_SIGNALS: Final = (signal.SIGTERM, *signal.Signals)  # the first one most often has a handler
_SIGNALLED: Final = "Query interrupted"
_IDLE_S: Final = 1  # a thread waits so long for further work, because a new one slows a small report by a fifth

type _Inbox = SimpleQueue[Callable[[], None]]
_idle: Final = guards.PerProcess(list[_Inbox])


def started[R](work: Callable[[], R]) -> Future[R]:
    """Begin work in a thread that has no other. As a daemon, that thread does not keep the process alive."""
    outcome: Future[R] = Future()
    outcome.set_running_or_notify_cancel()
    try:
        inbox = _idle().pop()
    except IndexError:
        inbox = SimpleQueue()
        Thread(target=_serve, args=(inbox, _idle()), name="zkv-report", daemon=True, context=Context()).start()
    inbox.put(partial(copy_context().run, _complete, outcome, work))
    return outcome


def _serve(inbox: _Inbox, idle: list[_Inbox]) -> None:
    while True:
        try:
            inbox.get(timeout=_IDLE_S)()
        except Empty:
            with suppress(ValueError):  # a caller has just taken this thread
                return idle.remove(inbox)
        else:
            idle.append(inbox)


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
    done = SimpleQueue[Future[R]]()
    try:
        started(work).add_done_callback(done.put)
        while (outcome := _next(done)) is None:  # a signal that another thread has received does not end the wait
            pass
    except BaseException:
        while deadline.cancel():
            _next(done)
        raise
    return outcome.result()


def _next[T](queue: SimpleQueue[T]) -> T | None:
    try:
        return queue.get(timeout=POLL_S)
    except Empty:
        return None
