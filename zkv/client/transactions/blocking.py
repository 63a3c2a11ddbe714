"""Transactions of the synchronous client. The rules are in `zkv.core.client.transactions`."""

import inspect
import sys
import time
from collections.abc import Callable, Iterable
from threading import get_ident
from types import TracebackType
from typing import Any, Protocol, Self

from zkv.client import guards
from zkv.client.runners import Ask, run
from zkv.client.tracing import TracedCall, is_on
from zkv.client.transactions import same_cluster
from zkv.client.transactions.open_blocks import OPEN_BLOCKS
from zkv.client.transactions.plain_writes import BlockRun, FunctionRun, refuse_nested
from zkv.core.client.durations import Duration, seconds
from zkv.core.client.operations import Bytes
from zkv.core.client.steps import Steps
from zkv.core.client.transactions import reserved_attempt
from zkv.core.client.transactions.hot_rows import HotRows, kind_of_function
from zkv.core.client.transactions.reservation import Reservation
from zkv.core.client.transactions.retry_rules import Attempts
from zkv.core.client.transactions.transaction import TransactionBuffer, commit_in_task_error, scan_range
from zkv.core.client.transactions.writes import TransactionWrites
from zkv.errors import InvalidRequest
from zkv.net import machine


class _Run(Protocol):
    def __call__[T](self, ask: Ask, steps: Steps[T], timeout_s: Duration | None = None) -> T: ...


class Transaction(TransactionWrites):
    """A transaction: its writes take effect together, and only if nothing that it has read has changed.

    Leaving the `with` block commits, and an exception discards the writes. Reads return the transaction's own writes.
    If the block ends with an exception or after `cancel`, it still checks its reads, and raises Conflict if they may be
    inconsistent with each other. Plain reads and writes in the block follow the rules of `Client.transact`.
    """

    _is_attempt = False  # of `transact`, which covers its function itself
    _block: BlockRun | None = None

    def __init__(self, ask: Ask, *, timeout_s: Duration | None = None) -> None:
        refuse_nested(self, ask)
        super().__init__()
        self._ask = guards.in_this_process(ask)
        self._admitted: list[same_cluster.AnyAsk] = [ask]
        self._timeout_s = timeout_s
        self._is_traced = is_on()
        self._run: _Run = run  # for steps that can include documents, which replace it when they join

    def get(self, key: Bytes, *, table: str = "default", check: bool = True) -> bytes | None:
        """Return the value with this transaction's own writes applied, or None if there is no row.

        The commit raises Conflict if the row has changed since, unless `check` is False.
        """
        steps = self._buffer.get(table, key, check=check)
        if self._is_traced:
            steps = TracedCall("get", collection=table).around(steps)
        return run(self._ask, steps, self._timeout_s)

    def mget(self, keys: Iterable[Bytes], *, table: str = "default", check: bool = True) -> dict[bytes, bytes | None]:
        """Read several rows at once, as `get` does, and return key -> value or None."""
        steps = self._buffer.mget(table, keys, check=check)
        if self._is_traced:
            steps = TracedCall("mget", collection=table).around(steps)
        return run(self._ask, steps, self._timeout_s)

    def scan(
        self,
        start: Bytes | None = None,
        end: Bytes | None = None,
        prefix: Bytes | None = None,
        *,
        table: str = "default",
    ) -> list[tuple[bytes, bytes]]:
        """Return all rows (key, value) with start <= key < end and the prefix. The commit fails if one has changed.

        Raises InvalidRequest unless the table is a range table.
        """
        steps = self._buffer.scan(table, *scan_range(start, end, prefix))
        if self._is_traced:
            steps = TracedCall("scan", collection=table).around(steps)
        return run(self._ask, steps, self._timeout_s)

    def commit(self) -> None:
        """Apply all writes of the transaction, or raise an error.

        Conflict means that a row that was read has changed, or that another transaction uses the same rows.
        ConditionFailed means that a condition does not hold. After either error, nothing was written.
        """
        refuse_nested(self, self._admitted[0])
        steps = self._buffer.run_commit()
        if self._is_traced:
            steps = TracedCall("commit").around(steps)
        self._run(self._ask, steps, self._timeout_s)

    def has_conflict(self) -> bool:
        """Ask the cluster whether something that was read has changed since."""
        steps = self._buffer.has_conflict()
        if self._is_traced:
            steps = TracedCall("has_conflict").around(steps)
        return self._run(self._ask, steps, self._timeout_s)

    def _admit(self, ask: same_cluster.AnyAsk) -> None:
        if ask in self._admitted:
            return
        if not same_cluster.compare_at_once(self._admitted[0], ask):
            same_cluster.compare_blocking(self._admitted[0], ask)
        self._admitted.append(ask)

    def __enter__(self) -> Self:
        if self._buffer.is_of_running_task:
            raise commit_in_task_error()
        if not self._is_attempt and self._block is None:
            self._block = BlockRun(self, self._admitted[0], sys._getframe(1))
        OPEN_BLOCKS[self] = get_ident(), guards.current_process()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        OPEN_BLOCKS.pop(self, None)
        if (block := self._block) is not None:
            self._block = None
            block.leave()
            block.end()
        steps = self._buffer.leave(error)
        if self._is_traced and not self._buffer.is_finished:
            steps = TracedCall("commit" if error is None else "rollback").around(steps)
        self._run(self._ask, steps, self._timeout_s)


def transact[T](
    ask: Ask,
    function: Callable[[Transaction], T],
    timeout_s: Duration,
    hot: HotRows | None = None,
    *,
    _in_span: bool = False,
) -> T:
    """Call the function with a new transaction and commit it; repeat both after a Conflict until `timeout_s`."""
    if is_on() and not _in_span:
        with TracedCall("transact").parent_span():
            return transact(ask, function, timeout_s, hot, _in_span=True)
    attempts = attempts_of(function, timeout_s)
    last: TransactionBuffer | None = None
    for pause_s in attempts.pauses():
        if pause_s:
            time.sleep(pause_s)
        transaction, reservation = Transaction(ask, timeout_s=attempts.left_s), attempts.reservation()
        buffer = transaction._buffer
        buffer.gives_way = transaction._is_attempt = True
        buffer.may_assume = last is None
        if last is None and hot is not None and hot.by_kind:
            reads = hot.of(kind_of_function(function), machine.monotonic_s())
            reservation = reserved_attempt.begin_first(buffer, reads, attempts)
        with attempts.repeating(buffer.is_conflict):
            if reservation is not None:
                return _reserving(transaction, function, last, reservation, attempts, hot=hot)
            with transaction, FunctionRun(transaction, ask):
                return finished(function(transaction))
        attempts.owes_attempt = buffer.has_assumed or (last is None and reservation is not None)
        last = buffer
    raise attempts.conflict


def _reserving[T](
    transaction: Transaction,
    function: Callable[[Transaction], T],
    last: TransactionBuffer | None,
    reservation: Reservation,
    attempts: Attempts,
    *,
    hot: HotRows | None,
) -> T:
    has_conflict = False
    try:
        with transaction:
            if last is not None:
                steps = reserved_attempt.begin(transaction._buffer, last, reservation, attempts)
                run(transaction._ask, steps, transaction._timeout_s)
            with FunctionRun(transaction, transaction._admitted[0]):
                return finished(function(transaction))
    except Exception as error:
        has_conflict = transaction._buffer.is_conflict(error)
        raise
    finally:
        transaction._run(transaction._ask, reserved_attempt.end(transaction._buffer, reservation))
        if hot is not None:
            kind, now_s = kind_of_function(function), machine.monotonic_s()
            reserved_attempt.learn(hot, kind, transaction._buffer, last, now_s, has_conflict=has_conflict)


def attempts_of(function: Callable[..., Any], timeout_s: Duration) -> Attempts:
    """Check the function of a transaction, and return its retry schedule."""
    require_no_generator(function)
    return Attempts(seconds(timeout_s, "timeout_s"), machine.monotonic_s, machine.random)


def require_no_generator(function: Callable[..., Any]) -> None:
    """Raise InvalidRequest if the function of a transaction is a generator, whose body would not run."""
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise InvalidRequest("the function of a transaction cannot be a generator", advice="return a list")


def finished[T](result: T) -> T:
    """Return what a transaction's function has returned. Raises InvalidRequest for an awaitable, which has not run."""
    if inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        what = "the synchronous client cannot run an async function in a transaction"
        raise InvalidRequest(what, advice="use a plain function, or a client of `zkv.connect_async`")
    return result
