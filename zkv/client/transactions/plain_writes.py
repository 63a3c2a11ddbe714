"""Refuses a plain write in the function or block of a transaction, because a rollback would not undo it.

A client checks each request that a caller gives it. An operation of several steps is checked before its first one,
by `refuse_plain_write`, and its runner then sends all steps as `own_writes`. So a read can create an index, and a lock
or a cached result can be stored.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import TYPE_CHECKING, Any, Final

from zkv.client import guards
from zkv.client.own_writes import RUNS as RUNS
from zkv.client.tenants.frames import frames_of_task, owning_generator
from zkv.client.transactions.log_handlers import keep_handlers_outside
from zkv.client.transactions.same_cluster import AnyAsk, is_same
from zkv.core.client.request import WRITE, AdminRequest, CommitRequest, KeyRequest, Request
from zkv.core.protocol.messages import DropTable
from zkv.errors import InvalidRequest

if TYPE_CHECKING:  # a client without transactions does not load them
    from zkv.core.client.transactions.writes import TransactionWrites

OUTSIDE: Final = "`with zkv.outside_transaction():`"
keep_handlers_outside()


class FunctionRun:
    """The block in which the function of `transaction` runs. Its tasks inherit it, but only until it ends."""

    __slots__ = ("_process", "_token", "ask", "transaction")

    def __init__(self, transaction: Any, ask: AnyAsk) -> None:
        self.transaction = transaction
        self.ask = ask
        self._process = guards.current_process()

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
        self.transaction = None  # a task or a callback can keep the context for long

    @property
    def covers_caller(self) -> bool:
        """Whether it lasts, and the caller is no forked child, in which it would never end."""
        return self.transaction is not None and not self._process.is_forked_child


class BlockRun(FunctionRun):
    """The `with` block of a transaction, which `frame` enters. Nothing repeats it, so `commit` and `cancel` end it.

    A generator shares its context with its consumer. So its block covers only the code that the generator calls.
    """

    __slots__ = ("_generator", "_runs")

    def __init__(self, transaction: "TransactionWrites", ask: AnyAsk, frame: FrameType) -> None:
        runs: tuple[FunctionRun, ...] = (self,)
        if RUNS.get():
            refuse_nested(transaction, ask)
            runs = (*running_functions(), self)
        self.transaction, self.ask, self._process = transaction, ask, guards.current_process()
        self._generator = owning_generator(frame)
        self._runs, self._token = runs, RUNS.set(runs)  # `leave` empties the first

    def leave(self) -> None:
        """Stop covering the code of the block. The tasks that it has covered so far stay covered until `end`."""
        if self._generator is not None or self.transaction._buffer.is_finished:
            self.transaction = self._generator = None
        runs, self._runs = self._runs, ()
        if RUNS.get() is runs:
            try:
                RUNS.reset(self._token)
            except ValueError:  # it ends in a copy of its context
                pass
            else:
                return
        RUNS.set(tuple(run for run in RUNS.get() if run is not self))  # the blocks of generators end in any order

    @property
    def covers_caller(self) -> bool:
        """Whether it lasts, and the caller belongs to it."""
        transaction = self.transaction  # another thread can end it
        if not super().covers_caller or (self._runs and transaction._buffer.is_finished):
            return False
        return self._generator is None or self._generator in frames_of_task()


def running_functions() -> list[FunctionRun]:
    """Return the functions and blocks of transactions to which the running code belongs."""
    return [run for run in RUNS.get() if run.covers_caller]


@contextmanager
def outside_transaction() -> Iterator[None]:
    """Allow plain writes and reads inside a transaction: `with zkv.outside_transaction(): log.insert_one(line)`.

    Such a write takes effect at once, stays after a rollback, and is made again if the function is repeated. The commit
    does not check such a read. The block also covers the tasks that it starts. Coroutines use the same `with`, and
    await the call inside it.
    """
    token = RUNS.set(())
    try:
        yield
    finally:
        with suppress(ValueError):  # as in FunctionRun
            RUNS.reset(token)


def refuse_plain_write(ask: AnyAsk) -> None:
    """Raise InvalidRequest if the caller is inside a transaction in the cluster of `ask`."""
    if RUNS.get() and _run_in_cluster_of(ask) is not None:
        what = "a plain write is no part of the transaction: a rollback would keep it, and a repetition apply it again"
        raise InvalidRequest(what, advice=f"make it through `within(txn)`, or on purpose inside {OUTSIDE}")


def refuse_if_write(request: Request[Any], ask: AnyAsk) -> None:
    """Call `refuse_plain_write` for a request that changes rows."""
    if (
        (isinstance(request, KeyRequest) and request.kind == WRITE)
        or isinstance(request, CommitRequest)
        or (isinstance(request, AdminRequest) and isinstance(request.command, DropTable))
    ):
        refuse_plain_write(ask)


def refuse_nested(transaction: object, ask: AnyAsk) -> None:
    """Raise InvalidRequest if the caller is inside another transaction in the cluster of `ask`."""
    if RUNS.get() and (run := _run_in_cluster_of(ask)) is not None and run.transaction is not transaction:
        what = "transactions cannot be nested: the inner one would commit on its own, even if the outer one fails"
        raise InvalidRequest(what, advice=f"pass on `txn` and use `within(txn)`, or begin it inside {OUTSIDE}")


def _run_in_cluster_of(ask: AnyAsk) -> FunctionRun | None:
    return next((run for run in running_functions() if is_same(run.ask, ask)), None)
