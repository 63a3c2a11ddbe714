"""Transactions of the asyncio client."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Iterable
from types import TracebackType
from typing import TYPE_CHECKING, TypeVar

from zkv.client.runners import run_async
from zkv.client.transaction import pauses
from zkv.core.client import operations as ops
from zkv.core.client.operations import Bytes, key_bytes
from zkv.core.client.scan import Scan, ScanPage
from zkv.core.client.transactions.transaction import (
    ReadValue,
    keys_to_read,
    ordered_page,
    scan_range,
)
from zkv.core.client.transactions.writes import TransactionWrites
from zkv.errors import Conflict, InvalidRequest, ZkvError

if TYPE_CHECKING:
    from zkv.client.aio import AsyncClient

T = TypeVar("T")


class AsyncTransaction(TransactionWrites):
    """See `zkv.client.transaction.Transaction`. Reads and `commit` are coroutines, writes are plain calls."""

    def __init__(self, client: "AsyncClient", *, timeout_s: float | None = None) -> None:
        super().__init__()
        self._client = client
        self._timeout_s = timeout_s

    async def get(self, key: Bytes, *, table: str = "default", check: bool = True) -> bytes | None:
        """Return the value, or None. `check` False: the commit does not depend on this row."""
        return (await self.mget([key], table=table, check=check))[key_bytes(key)]

    async def mget(
        self, keys: Iterable[Bytes], *, table: str = "default", check: bool = True
    ) -> dict[bytes, bytes | None]:
        """Return key -> value or None."""
        wanted = [key_bytes(key) for key in ops.all_of(keys, "keys")]
        asked = [
            (key, self._client.ask(ops.get_entry(key, table=table), timeout_s=self._timeout_s))
            for key in keys_to_read(self._buffer, table, wanted)
        ]
        for key, future in asked:
            entry = await future
            row = ReadValue(entry.value, entry.version) if entry is not None else ReadValue(None, 0)
            self._buffer.row_read(table, key, row, check=check)
        return self._values(table, wanted, check=check)

    async def scan(
        self,
        start: Bytes | None = None,
        end: Bytes | None = None,
        prefix: Bytes | None = None,
        *,
        table: str = "default",
    ) -> list[tuple[bytes, bytes]]:
        """Return all rows (key, value) of a range of a range table. The commit fails if a row of it has changed."""
        first, after = scan_range(start, end, prefix)
        scan, pages = Scan(table, start=first, end=after), list[ScanPage]()
        while (request := scan.next_request()) is not None:
            pages.append(ordered_page(table, await self._client.ask(request, timeout_s=self._timeout_s)))
            scan.add_page(pages[-1])
        return self._buffer.range_read(table, first, after, pages)

    async def commit(self) -> None:
        """Write everything, or raise an error."""
        was_open = not self._buffer.is_finished
        try:
            await self._client.ask(self._buffer.commit(), timeout_s=self._timeout_s)
        except ZkvError as error:
            if was_open:
                self._buffer.commit_failed(error)
                await self._validate(error)
            raise

    async def __aenter__(self) -> "AsyncTransaction":
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is None and not self._buffer.is_finished:
            await self.commit()
        self.cancel()
        await self._validate(error)

    async def has_conflict(self) -> bool:
        """Whether something that was read has changed since."""
        try:
            await run_async(self._client.ask, self._buffer.validation(), self._timeout_s)
        except Conflict:
            return True
        return False

    async def _validate(self, error: BaseException | None) -> None:
        if self._buffer.needs_validation(error):
            await run_async(self._client.ask, self._buffer.validation(), self._timeout_s)


async def transact(client: "AsyncClient", run: Callable[[AsyncTransaction], Awaitable[T]], timeout_s: float) -> T:
    """See `zkv.client.transaction.transact`."""
    loop = asyncio.get_running_loop()
    conflict = Conflict("other writes interfered until the timeout")
    end_s = loop.time() + timeout_s
    for pause_s in pauses(lambda: end_s - loop.time()):
        await asyncio.sleep(pause_s)
        transaction = AsyncTransaction(client, timeout_s=max(end_s - loop.time(), 0.001))
        try:
            async with transaction:
                return await _awaitable(run(transaction))
        except Conflict as error:
            if transaction.may_have_effect:
                raise
            conflict = error
    raise conflict


def _awaitable(result: Awaitable[T]) -> Awaitable[T]:
    if not inspect.isawaitable(result):
        what = "the asyncio client needs an async function for a transaction"
        raise InvalidRequest(what, advice="define it with `async def`")
    return result
