"""Refuses a plain write while the function of a transaction runs, because each repetition would apply it again.

A client checks each request that a caller gives it. An operation of several steps is checked before its first one,
by `refuse_plain_write`, and its runner then sends all steps as `own_writes`. So a read can create an index, and a lock
or a cached result can be stored.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

from zkv.client import guards
from zkv.client.own_writes import RUNS as RUNS
from zkv.client.transactions.same_cluster import AnyAsk, is_same
from zkv.core.client.request import WRITE, AdminRequest, CommitRequest, KeyRequest, Request
from zkv.core.protocol.messages import DropTable
from zkv.errors import InvalidRequest

_OUTSIDE: Final = "`with zkv.outside_transaction():`"


class FunctionRun:
    """The block in which the function of `transaction` runs. Its tasks inherit it, but only until it ends."""

    __slots__ = ("_has_ended", "_process", "_token", "ask", "transaction")

    def __init__(self, transaction: object, ask: AnyAsk) -> None:
        self.transaction = transaction
        self.ask = ask
        self._process = guards.current_process()
        self._has_ended = False

    def __enter__(self) -> None:
        outer = RUNS.get()
        self._token = RUNS.set((*running_functions(), self) if outer else (self,))

    def __exit__(self, *_: object) -> None:
        self.end()
        self.leave()

    def leave(self) -> None:
        """Stop covering the code that has entered the block. Its tasks stay covered until `end`."""
        with suppress(ValueError):  # the garbage collector closes a coroutine in any context
            RUNS.reset(self._token)

    def end(self) -> None:
        """Stop covering any code."""
        self._has_ended, self.transaction = True, None  # a task or a callback can keep the context for long

    @property
    def covers_caller(self) -> bool:
        """Whether it lasts, and the caller is no forked child, in which it would never end."""
        return not self._has_ended and not self._process.is_forked_child


def running_functions() -> list[FunctionRun]:
    """Return the functions of transactions to which the running code belongs. `outside_transaction` hides them."""
    return [run for run in RUNS.get() if run.covers_caller]


@contextmanager
def outside_transaction() -> Iterator[None]:
    """Allow plain writes inside the function of a transaction: `with zkv.outside_transaction(): log.insert_one(line)`.

    Such a write takes effect at once, stays after a rollback, and is made again if the function is repeated. The block
    also covers the tasks that it starts. Coroutines use the same `with`, and await the write inside it.
    """
    token = RUNS.set(())
    try:
        yield
    finally:
        with suppress(ValueError):  # as in FunctionRun
            RUNS.reset(token)


def refuse_plain_write(ask: AnyAsk) -> None:
    """Raise InvalidRequest if the function of a transaction runs in the cluster of `ask`."""
    if RUNS.get() and _run_in_cluster_of(ask) is not None:
        what = "a write in the function of a transaction is no part of it, and each repetition would apply it again"
        raise InvalidRequest(what, advice=f"make it through `within(txn)`, or on purpose inside {_OUTSIDE}")


def refuse_if_write(request: Request[Any], ask: AnyAsk) -> None:
    """Call `refuse_plain_write` for a request that changes rows."""
    if (
        (isinstance(request, KeyRequest) and request.kind == WRITE)
        or isinstance(request, CommitRequest)
        or (isinstance(request, AdminRequest) and isinstance(request.command, DropTable))
    ):
        refuse_plain_write(ask)


def refuse_nested(transaction: object, ask: AnyAsk) -> None:
    """Raise InvalidRequest if the function of another transaction runs in the cluster of `ask`."""
    if RUNS.get() and (run := _run_in_cluster_of(ask)) is not None and run.transaction is not transaction:
        what = "transactions cannot be nested: the inner one would commit on its own, and again at each repetition"
        raise InvalidRequest(what, advice=f"pass on `txn` and use `within(txn)`, or begin it inside {_OUTSIDE}")


def _run_in_cluster_of(ask: AnyAsk) -> FunctionRun | None:
    return next((run for run in running_functions() if is_same(run.ask, ask)), None)
