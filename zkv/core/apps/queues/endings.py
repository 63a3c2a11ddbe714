"""The ways in which an attempt of a job ends. `ending_of` decides among them, for workers and for `with job:`."""

import inspect
from collections.abc import Sequence
from contextlib import suppress
from enum import IntEnum
from typing import NamedTuple

from zkv import limits
from zkv.core.apps.queues.settings import delay_ms
from zkv.core.client.durations import Duration, seconds
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.errors import InvalidRequest


class Way(IntEnum):
    """What happens to a job after an attempt."""

    DONE = 0  # it is acknowledged
    RETRY = 1  # it runs again after the backoff, or becomes a dead letter if that was its last attempt
    DEAD = 2  # it becomes a dead letter, even with attempts left
    POSTPONED = 3  # it runs again after `delay_ms`, and the attempt does not count
    RELEASED = 4  # it is free at once, and the attempt does not count
    COMMITTED = 5  # its own code has finished it, or another worker has taken it, so nothing is left to write


class Ending(NamedTuple):
    """The end of one attempt. `result` is the encoded result of a job that is DONE; None stores none."""

    way: Way
    error: str = ""
    traceback: str = ""
    result: bytes | None = None
    delay_ms: int = 0


class Postpone(Exception):
    """A job raises this to run again after `delay_s`. The attempt does not count. A negative delay means now."""

    def __init__(self, delay_s: Duration) -> None:
        super().__init__(delay_s)
        self._delay_ms = delay_ms(max(seconds(delay_s, "delay_s"), 0))


def ending_of(
    error: BaseException | None,
    *,
    result: bytes | None = None,
    final: tuple[type[BaseException], ...] = (),
    unawaited: Sequence[str] = (),
    transaction: TransactionBuffer | None = None,
) -> Ending:
    """Decide how a job ends whose code has raised `error`, or has run to its end if that is None.

    - `final`: the errors after which a further attempt is useless.
    - `unawaited`: the asyncio calls that the code has begun, and has not awaited.
    - `transaction`: the last one that acknowledges the job.
    """
    if error is not None:
        causes = _causes(error)
        delays = [cause._delay_ms for cause in causes if isinstance(cause, Postpone)]
        if len(delays) == len(causes):
            return Ending(Way.POSTPONED, delay_ms=max(delays))
        is_final = any(isinstance(one, final) for one in (error, *causes))
        return Ending(Way.DEAD if is_final else Way.RETRY, error_text(error))
    if unawaited:
        return Ending(Way.RETRY, f"`{unawaited[0]}` was not awaited before the end of the job")
    if transaction is None:
        return Ending(Way.DONE, result=result)
    if transaction.may_have_effect or not transaction.is_finished:
        return Ending(Way.COMMITTED)
    return Ending(Way.RETRY, "the transaction that acknowledges the job was not committed")


def ending_after_exit(cause: Exception | None, jobs: int) -> Ending | None:
    """Decide how a job ends whose process has exited while it ran this number of jobs.

    `cause` is None if the worker has killed the process in order to stop. The result is None if another job can have
    caused the exit. The job then repeats its attempt in a process of its own.
    """
    if cause is None:
        return Ending(Way.RELEASED)
    return ending_of(cause) if jobs == 1 else None


def require_has_run(returned: object) -> None:
    """Raise InvalidRequest if a job's function has returned work that is still to be done."""
    if returned is None:
        return
    if inspect.isgenerator(returned) or inspect.isasyncgen(returned):
        raise InvalidRequest("the function returned a generator that has not run", advice="remove its `yield`")
    if inspect.isawaitable(returned):
        if inspect.iscoroutine(returned):
            returned.close()
        advice = "define the function and its decorators by `async def`, and let each await what it calls"
        raise InvalidRequest("the function returned an awaitable that has not run", advice=advice)


def error_text(error: BaseException) -> str:
    """Return the class and message of an error, or of each one in a group, as text that can be stored."""
    text = "; ".join(map(_described, _causes(error)))
    return text[: limits.QUEUE_ERROR_CHARACTERS_MAX].encode(errors="backslashreplace").decode()


def _described(error: BaseException) -> str:
    with suppress(Exception):  # its `__str__` is the user's code
        return f"{type(error).__name__}: {error}"
    return type(error).__name__


def _causes(error: BaseException) -> list[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        return [cause for inner in error.exceptions for cause in _causes(inner)]
    return [error]
