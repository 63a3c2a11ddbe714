"""The client of a handler. It uses only the tables that were opened, and only while the caller has the right."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, Final

from zkv.client.aio import AsyncClient
from zkv.core.access.rules import CLUSTER, Right
from zkv.core.client.changefeeds.changefeed import ChangesRequest
from zkv.core.client.durations import Duration, optional_seconds
from zkv.core.client.operations import Receipt, VersionedValue
from zkv.core.client.request import READ, WRITE, AdminRequest, CommitRequest, KeyRequest, NewUploadId, Request
from zkv.core.client.transactions.reservation import ReleaseCall, ReserveCall
from zkv.core.client.transactions.snapshot_requests import SnapshotRequest
from zkv.core.protocol.messages import CreateTable, DropTable
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.errors import ZkvError
from zkv.gateway.access.caller import Caller
from zkv.gateway.http import limits
from zkv.gateway.http.reply_budget import Budget
from zkv.limits import VALUE_BYTES_MAX

Use = tuple[Right, str]  # a right, and the table on which it is needed
_LEAST_S: Final = 0.001
_FIRST_READS: Final = 32  # this many reads can be in flight until the size of a value is known
_IN_FLIGHT_BYTES: Final = 8 * 1024 * 1024  # nodes send about 1 MiB in a turn, and further reads must be repeated
READ_KEYS_MAX: Final = _IN_FLIGHT_BYTES // VALUE_BYTES_MAX  # a request for so many keys fits with any values


def uses_in(read: Iterable[str], written: Iterable[str]) -> list[Use]:
    """Pair each read table with the right READ, and each written table with WRITE.

    Callers pass each table name once, because building a pair for each operation would stall other clients.
    """
    return [*[(Right.READ, table) for table in read], *[(Right.WRITE, table) for table in written]]


def uses_of(request: Request[object]) -> Sequence[Use]:
    """Return the pairs of a right and a table that a request to the cluster needs.

    An unknown kind of request needs ADMIN on the whole cluster.
    """
    match request:
        case KeyRequest():
            return [(Right.WRITE if request.kind == WRITE else Right.READ, request.table)]
        case CommitRequest():
            read = {table: None for table, one in request.items if type(one) is CheckVersion}
            return uses_in(read, {table: None for table, one in request.items if type(one) is not CheckVersion})
        case ReserveCall():
            read = {table: None for table, _ in request.read} | {table: None for table, _, _ in request.ranges}
            return uses_in(read, {table: None for table, _ in request.written})
        case ChangesRequest():
            return [(Right.READ, request.feed.table)]
        case NewUploadId() | ReleaseCall() | AdminRequest(command=None) | SnapshotRequest(tables=("",)):  # no rows
            return []
        case AdminRequest(command=CreateTable(name=name) | DropTable(name=name)):
            return [(Right.ADMIN, name)]
        case _:
            return [(Right.ADMIN, CLUSTER)]


class CallerClient(AsyncClient):
    """The client that an HTTP handler gets. It checks the user's rights, and limits the memory of reads.

    It sends its requests through the gateway's `client`. `check` raises ZkvError if the user may not use the tables
    now. Each request is checked before it is sent, and a read is checked again when its result arrives. `caller`
    audits the requests that have passed.

    The values of reads that are in flight together count in `budget`. Once that is exceeded, queued reads fail without
    being sent. A read never loads a large value; its result has only the value's header.

    A read of several keys must have receipts and at most READ_KEYS_MAX keys. Each key counts as one read, and a value
    that exceeds the budget is replaced by the error.
    """

    def __init__(
        self,
        client: AsyncClient,
        check: Callable[[Sequence[Use]], None],
        budget: Budget,
        caller: Caller,
    ) -> None:
        self._timeout_ms, self._io = client._timeout_ms, client._io
        self._client = client
        self._check = check
        self._caller = caller
        self._budget = budget
        self._loop = asyncio.get_running_loop()
        self._queued: deque[tuple[Request[Any], float, asyncio.Future[Any]]] = deque()  # with their deadlines
        self._sent: dict[asyncio.Future[Any], int] = {}  # with their numbers of keys
        self._sent_keys = 0
        self._largest = -1  # the size of the largest value so far; -1 until a result has arrived

    def ask[T](self, request: Request[T], *, timeout_s: Duration | None = None) -> "asyncio.Future[T]":
        """Check the user's rights, send the request, and return its future. A refusal fails that future.

        A read is queued while too many other reads are in flight.
        """
        uses, timeout_s = uses_of(request), optional_seconds(timeout_s, "timeout_s")
        request.keeps_headers = True
        if isinstance(request, ChangesRequest):
            request.feed.headers = True
        if not uses:
            return self._client.ask(request, timeout_s=timeout_s)
        try:
            self._check(uses)
        except ZkvError as error:
            return _failed(self._loop.create_future(), error)
        self._caller.note_request(request)
        if any(right is not Right.READ for right, _ in uses):
            return self._caller.audited(request, self._client.ask(request, timeout_s=timeout_s))
        if not self._sent:
            self._budget.release()
        result: asyncio.Future[T] = self._loop.create_future()
        if not self._queued and self._has_room(request):
            self._send(request, timeout_s, result)
        else:
            self._queued.append((request, self._loop.time() + (timeout_s or self._timeout_ms / 1_000), result))
        return result

    def cancel_reads(self) -> None:
        """Cancel the reads in flight and drop the queued ones, because the HTTP request has ended."""
        self._queued.clear()
        self._sent_keys = 0
        while self._sent:
            self._sent.popitem()[0].cancel()

    async def close(self) -> None:
        """Cancel this client's reads. The connections of the gateway's shared client stay open."""
        self.cancel_reads()

    def _has_room(self, request: Request[Any]) -> bool:
        fitting = _FIRST_READS if self._largest < 0 else _IN_FLIGHT_BYTES // (self._largest or 1)
        return not self._sent or self._sent_keys + _key_count(request) <= min(fitting, limits.READS_IN_FLIGHT)

    def _send[T](self, request: Request[T], timeout_s: float | None, result: "asyncio.Future[T]") -> None:
        sent = self._client.ask(request, timeout_s=timeout_s)
        self._sent[sent] = count = _key_count(request)
        self._sent_keys += count
        sent.add_done_callback(partial(self._arrived, result))

    def _arrived(self, result: "asyncio.Future[Any]", sent: "asyncio.Future[Any]") -> None:
        error = None if sent.cancelled() else sent.exception()
        if sent not in self._sent:
            result.cancel()
            return
        self._sent_keys -= self._sent.pop(sent)
        if not result.done() and isinstance(error, ZkvError) and error.results:
            error = self._refusal(error.results) or error
        if not result.done() and (error := error or self._refusal(sent.result())):
            _failed(result, error)
        elif not result.done():
            result.set_result(sent.result())
        while self._queued and self._has_room(self._queued[0][0]):
            request, deadline_s, waiting = self._queued.popleft()
            if waiting.done():
                continue
            if refusal := self._budget.excess():
                _failed(waiting, refusal)
            else:
                self._send(request, max(deadline_s - self._loop.time(), _LEAST_S), waiting)

    def _refusal(self, outcome: object) -> ZkvError | None:
        """Count a read's value in the budget, and return the error that must replace the result, or None.

        There is an error if the user has lost a right meanwhile, or if the result has a value and the budget is
        exceeded.
        """
        try:
            self._check(())
        except ZkvError as denial:
            return denial
        if not isinstance(outcome, dict):
            return self._count(outcome)
        for key, one in outcome.items():
            if error := self._count(one):
                outcome[key] = error
        return None

    def _count(self, outcome: object) -> ZkvError | None:
        value = outcome[0] if isinstance(outcome, (VersionedValue, Receipt)) else None
        self._largest = max(self._largest, len(value) if isinstance(value, bytes) else 0)
        if not isinstance(value, bytes):
            return None
        if error := self._budget.excess():
            return error
        self._budget.add(len(value))
        return self._budget.excess()


def _key_count(request: Request[object]) -> int:
    return len(request.items) if isinstance(request, KeyRequest) and request.kind == READ else 1


def _failed[T](future: "asyncio.Future[T]", error: BaseException) -> "asyncio.Future[T]":
    future.set_exception(error)
    future.exception()  # a caller that stops at the first error leaves no line in the log for the others
    return future
