"""Transactions of the synchronous client."""

import inspect
import time
from collections.abc import Callable, Iterable, Iterator
from types import TracebackType
from typing import TYPE_CHECKING, Final, TypeVar

from zkv.client.runners import run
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
from zkv.net import machine

if TYPE_CHECKING:
    from zkv.client.client import Client

T = TypeVar("T")
PAUSE_S: Final = 0.002  # before the first repetition; it doubles each time
PAUSE_S_MAX: Final = 0.25


class Transaction(TransactionWrites):
    """All of its writes take effect together, and only if nothing that it has read has changed.

    Leaving the `with` block commits; an exception discards the writes. `commit` raises Conflict if a row that was read
    has changed, and ConditionFailed if a condition of the caller does not hold. Both have no effect. A block that
    ends with an exception or after `cancel` raises Conflict if its reads may show different moments.
    """

    def __init__(self, client: "Client", *, timeout_s: float | None = None) -> None:
        super().__init__()
        self._client = client
        self._timeout_s = timeout_s

    def get(self, key: Bytes, *, table: str = "default", check: bool = True) -> bytes | None:
        """Return the value, or None. `check` False: the commit does not depend on this row."""
        return self.mget([key], table=table, check=check)[key_bytes(key)]

    def mget(self, keys: Iterable[Bytes], *, table: str = "default", check: bool = True) -> dict[bytes, bytes | None]:
        """Return key -> value or None."""
        wanted = [key_bytes(key) for key in ops.all_of(keys, "keys")]
        asked = [
            (key, self._client.ask(ops.get_entry(key, table=table), timeout_s=self._timeout_s))
            for key in keys_to_read(self._buffer, table, wanted)
        ]
        for key, future in asked:
            entry = future.result()
            row = ReadValue(entry.value, entry.version) if entry is not None else ReadValue(None, 0)
            self._buffer.row_read(table, key, row, check=check)
        return self._values(table, wanted, check=check)

    def scan(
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
            pages.append(ordered_page(table, self._client.ask(request, timeout_s=self._timeout_s).result()))
            scan.add_page(pages[-1])
        return self._buffer.range_read(table, first, after, pages)

    def commit(self) -> None:
        """Write everything, or raise an error."""
        was_open = not self._buffer.is_finished
        try:
            self._client.ask(self._buffer.commit(), timeout_s=self._timeout_s).result()
        except ZkvError as error:
            if was_open:
                self._buffer.commit_failed(error)
                self._validate(error)
            raise

    def __enter__(self) -> "Transaction":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is None and not self._buffer.is_finished:
            self.commit()
        self.cancel()
        self._validate(error)

    def has_conflict(self) -> bool:
        """Whether something that was read has changed since."""
        try:
            run(self._client.ask, self._buffer.validation(), self._timeout_s)
        except Conflict:
            return True
        return False

    def _validate(self, error: BaseException | None) -> None:
        if self._buffer.needs_validation(error):
            run(self._client.ask, self._buffer.validation(), self._timeout_s)


def transact(client: "Client", run: Callable[[Transaction], T], timeout_s: float) -> T:
    """Call `run` with a new transaction and commit it; repeat both after a Conflict until `timeout_s`."""
    if inspect.isgeneratorfunction(run) or inspect.isasyncgenfunction(run):
        raise InvalidRequest("the function of a transaction cannot be a generator", advice="return a list")
    conflict = Conflict("other writes interfered until the timeout")
    end_s = time.monotonic() + timeout_s
    for pause_s in pauses(lambda: end_s - time.monotonic()):
        time.sleep(pause_s)
        transaction = Transaction(client, timeout_s=max(end_s - time.monotonic(), 0.001))
        try:
            with transaction:
                return _finished(run(transaction))
        except Conflict as error:
            if transaction.may_have_effect:
                raise
            conflict = error
    raise conflict


def _finished(result: T) -> T:
    """The result of a transaction's function. Raises InvalidRequest for a coroutine, whose body has not run."""
    if inspect.iscoroutine(result):
        result.close()
        what = "the synchronous client cannot run an async function in a transaction"
        raise InvalidRequest(what, advice="use a plain function, or a client of `zkv.connect_async`")
    return result


def pauses(left_s: Callable[[], float]) -> Iterator[float]:
    """The pause before each attempt: none before the first, then random ones that double, while time is left."""
    yield 0.0
    pause_s = PAUSE_S
    while left_s() > pause_s:
        yield pause_s * (0.5 + machine.random() / 2)
        pause_s = min(2 * pause_s, PAUSE_S_MAX)
