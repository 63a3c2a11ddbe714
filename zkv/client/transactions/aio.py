"""Transactions of the asyncio client. See `blocking`."""

import asyncio
import inspect
import sys
from collections.abc import Awaitable, Callable, Iterable
from types import TracebackType
from typing import Self

from zkv.client import guards
from zkv.client.runners import AsyncAsk, run_async
from zkv.client.shared_methods import twin_of
from zkv.client.tracing import TracedCall, is_on
from zkv.client.transactions import same_cluster
from zkv.client.transactions.blocking import Transaction, attempts_of
from zkv.client.transactions.open_blocks import OPEN_BLOCKS
from zkv.client.transactions.plain_writes import BlockRun, FunctionRun, refuse_nested
from zkv.core.client.durations import Duration
from zkv.core.client.operations import Bytes
from zkv.core.client.request import Request
from zkv.core.client.transactions import reserved_attempt
from zkv.core.client.transactions.hot_rows import HotRows, kind_of_function
from zkv.core.client.transactions.reservation import Reservation
from zkv.core.client.transactions.retry_rules import Attempts
from zkv.core.client.transactions.transaction import TransactionBuffer, commit_in_task_error, scan_range
from zkv.core.client.transactions.writes import TransactionWrites
from zkv.errors import InvalidRequest
from zkv.net import machine


@twin_of(Transaction)
class AsyncTransaction(TransactionWrites):
    """A Transaction for asyncio. Reads and `commit` are awaited. Writes are only buffered, and are not awaited."""

    _is_attempt = False  # of `transact`, which covers its function itself
    _block: BlockRun | None = None

    def __init__(self, ask: AsyncAsk, *, timeout_s: Duration | None = None) -> None:
        refuse_nested(self, ask)
        super().__init__()
        self._ask = guards.in_this_process(ask)
        self._admitted: list[same_cluster.AnyAsk] = [ask]
        self._timeout_s = timeout_s
        self._is_traced = is_on()
        self._run = run_async  # for steps that can include documents, which replace it when they join

    async def get(self, key: Bytes, *, table: str = "default", check: bool = True) -> bytes | None:
        steps = self._buffer.get(table, key, check=check)
        if self._is_traced:
            steps = TracedCall("get", collection=table).around(steps)
        return await run_async(self._ask, steps, self._timeout_s)

    async def mget(
        self, keys: Iterable[Bytes], *, table: str = "default", check: bool = True
    ) -> dict[bytes, bytes | None]:
        steps = self._buffer.mget(table, keys, check=check)
        if self._is_traced:
            steps = TracedCall("mget", collection=table).around(steps)
        return await run_async(self._ask, steps, self._timeout_s)

    async def scan(
        self,
        start: Bytes | None = None,
        end: Bytes | None = None,
        prefix: Bytes | None = None,
        *,
        table: str = "default",
    ) -> list[tuple[bytes, bytes]]:
        steps = self._buffer.scan(table, *scan_range(start, end, prefix))
        if self._is_traced:
            steps = TracedCall("scan", collection=table).around(steps)
        return await run_async(self._ask, steps, self._timeout_s)

    async def commit(self) -> None:
        refuse_nested(self, self._admitted[0])
        steps = self._buffer.run_commit()
        if self._is_traced:
            steps = TracedCall("commit").around(steps)
        await self._run(self._ask, steps, self._timeout_s)

    async def has_conflict(self) -> bool:
        steps = self._buffer.has_conflict()
        if self._is_traced:
            steps = TracedCall("has_conflict").around(steps)
        return await self._run(self._ask, steps, self._timeout_s)

    def _admit(self, ask: same_cluster.AnyAsk) -> None:
        """This cannot wait for a client to connect. In that case, the transaction's later requests make the check."""
        if ask in self._admitted:
            return
        own, unchecked = self._admitted[0], self._ask

        async def checked[T](request: Request[T], *, timeout_s: Duration | None = None) -> T:
            await same_cluster.compare(own, ask)
            return await unchecked(request, timeout_s=timeout_s)

        if not same_cluster.compare_at_once(own, ask):
            self._ask = checked
        self._admitted.append(ask)

    async def __aenter__(self) -> Self:
        if self._buffer.is_of_running_task:
            raise commit_in_task_error()
        if not self._is_attempt and self._block is None:
            self._block = BlockRun(self, self._admitted[0], sys._getframe(1))
        OPEN_BLOCKS[self] = asyncio.current_task(), guards.current_process()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        OPEN_BLOCKS.pop(self, None)
        if (block := self._block) is not None:
            self._block = None
            block.leave()
        try:
            steps = self._buffer.leave(error)
            if self._is_traced and not self._buffer.is_finished:
                steps = TracedCall("commit" if error is None else "rollback").around(steps)
            await self._run(self._ask, steps, self._timeout_s)
        finally:
            if block is not None:
                block.end()  # a task that the block has started often first runs during the commit


async def transact[T](
    ask: AsyncAsk, function: Callable[[AsyncTransaction], Awaitable[T]], timeout_s: Duration, hot: HotRows | None = None
) -> T:
    """Await the function with a new transaction and commit it. After a Conflict, repeat both until `timeout_s`."""
    run = FunctionRun(None, ask)
    try:
        if is_on():
            with TracedCall("transact").parent_span():
                return await _repeat(ask, function, timeout_s, hot, run)
        return await _repeat(ask, function, timeout_s, hot, run)
    finally:
        run.end()  # a task that the function has started often first runs during the commit


async def _repeat[T](
    ask: AsyncAsk,
    function: Callable[[AsyncTransaction], Awaitable[T]],
    timeout_s: Duration,
    hot: HotRows | None,
    run: FunctionRun,
) -> T:
    attempts = attempts_of(function, timeout_s)
    last: TransactionBuffer | None = None
    for pause_s in attempts.pauses():
        await asyncio.sleep(pause_s)
        transaction, reservation = AsyncTransaction(ask, timeout_s=attempts.left_s), attempts.reservation()
        buffer = transaction._buffer
        buffer.gives_way = transaction._is_attempt = True
        buffer.may_assume = last is None
        if last is None and hot is not None and hot.by_kind:
            reads = hot.of(kind_of_function(function), machine.monotonic_s())
            reservation = reserved_attempt.begin_first(buffer, reads, attempts)
        with attempts.repeating(buffer.is_conflict):
            if reservation is not None:
                return await _reserving(transaction, function, last, reservation, attempts, hot=hot, run=run)
            async with transaction:
                return await _call(function, transaction, run)
        attempts.owes_attempt = buffer.has_assumed or (last is None and reservation is not None)
        last = buffer
    raise attempts.conflict


async def _reserving[T](
    transaction: AsyncTransaction,
    function: Callable[[AsyncTransaction], Awaitable[T]],
    last: TransactionBuffer | None,
    reservation: Reservation,
    attempts: Attempts,
    *,
    hot: HotRows | None,
    run: FunctionRun,
) -> T:
    has_conflict = False
    try:
        async with transaction:
            if last is not None:
                steps = reserved_attempt.begin(transaction._buffer, last, reservation, attempts)
                await run_async(transaction._ask, steps, transaction._timeout_s)
            return await _call(function, transaction, run)
    except Exception as error:
        has_conflict = transaction._buffer.is_conflict(error)
        raise
    finally:
        await transaction._run(transaction._ask, reserved_attempt.end(transaction._buffer, reservation))
        if hot is not None:
            kind, now_s = kind_of_function(function), machine.monotonic_s()
            reserved_attempt.learn(hot, kind, transaction._buffer, last, now_s, has_conflict=has_conflict)


async def _call[T](
    function: Callable[[AsyncTransaction], Awaitable[T]], transaction: AsyncTransaction, run: FunctionRun
) -> T:
    run.transaction = transaction
    run.__enter__()
    try:
        return await awaitable(function(transaction))
    finally:
        run.leave()


def awaitable[T](result: Awaitable[T]) -> Awaitable[T]:
    """Return what a transaction's function has returned. Raises InvalidRequest if it cannot be awaited."""
    if not inspect.isawaitable(result):
        what = "the asyncio client needs an async function for a transaction"
        raise InvalidRequest(what, advice="define it with `async def`")
    return result
