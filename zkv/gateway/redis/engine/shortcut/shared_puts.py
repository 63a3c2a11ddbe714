"""Sends the single SETs of many connections as one request, which costs the gateway and each replica far less.

SETs that arrive while a request is under way wait for its first result, and then share the next request. Each SET still
has its own outcome, and gets it without waiting for the other shards.

A log entry costs the replicas as much as dozens of rows. So with many callers, the next request also waits briefly for
those that were just answered. Otherwise the callers would stay in two or more groups, each with an entry of its own.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

from zkv.client.io.async_io import Call
from zkv.core.client.operations import items_bytes
from zkv.core.client.request import WRITE, ReplyInfo, SharedBatch
from zkv.core.client.sending.frame_gate import HOLD_MS
from zkv.core.shard.commands import MAJORITY
from zkv.errors import ZkvError
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.protocol import limits

SHARED_ROW_BYTES_MAX: Final = 4 * 1024
_ROWS_MAX: Final = 256  # of one request
_MANY: Final = 16  # callers
_RETURN_S: Final = 0.002  # the longest wait for the next SETs of callers that were answered

Ended = Callable[[object], None]  # gets the new version, 0 if that is unknown, or a ZkvError


class _Batch:
    """The puts of one request. `callers` has those of each key that has no outcome yet; the last one gave its row."""

    def __init__(self) -> None:
        self.rows: dict[bytes, bytes] = {}
        self.callers: dict[bytes, list[Ended]] = {}

    def answer(self, outcomes: Mapping[bytes, object]) -> int:
        """Call the callers of these keys, unless they were called before, and return their number."""
        count = 0
        for key, outcome in [*outcomes.items()]:
            callers = self.callers.pop(key, None)
            if callers is not None:
                count += len(callers)
                last = callers.pop()
                for overwritten in callers:  # the version is not that of its row, which must not be cached (rule 40)
                    overwritten(0 if type(outcome) is int else outcome)
                last(outcome)
        return count


class SharedPuts:
    """Collects puts of metadata rows without conditions. `is_useful` says that the last request had several callers."""

    def __init__(self, call: Call) -> None:
        self.is_useful = False
        self._call = call
        self._waiting: dict[str, _Batch] = {}  # by table
        self._count = 0  # of the waiting callers
        self._expected = 0  # the `_count` at which all answered callers are back; 0: none is awaited
        self._next: asyncio.Handle | None = None  # the scheduled call of `_send`

    def put(self, table: str, key: bytes, row: bytes, ended: Ended) -> None:
        """Write a row with the next request. `ended` is called later, once."""
        batch = self._waiting.get(table)
        if batch is None:
            batch = self._waiting[table] = _Batch()
        batch.rows[key] = row
        batch.callers.setdefault(key, []).append(ended)
        self._count += 1
        if self._count in (self._expected, _ROWS_MAX):
            self._send()
        elif self._next is None:
            self._next = asyncio.get_running_loop().call_soon(self._send)

    def _send(self) -> None:
        if self._next is not None:
            self._next.cancel()
            self._next = None
        self._expected = 0
        if not self._waiting:
            return
        waiting, self._waiting = self._waiting, {}
        self.is_useful, self._count = self._count > 1, 0
        self._send_after(HOLD_MS / 1_000)  # a shard can be unavailable
        for table, batch in waiting.items():
            self._start(table, batch)

    def _send_after(self, seconds: float) -> None:
        if self._next is not None:
            self._next.cancel()
        self._next = asyncio.get_running_loop().call_later(seconds, self._send)

    def _start(self, table: str, batch: _Batch) -> None:
        puts, loop = tuple(r.put_all_metadata(batch.rows, r.now_ms())), asyncio.get_running_loop()
        request: SharedBatch[object] = SharedBatch(WRITE, table, MAJORITY, puts, _raw, items_bytes(puts), single=False)
        request.on_progress = partial(loop.call_soon, self._answer, batch, request.results)
        try:
            self._call(request, int(limits.REQUEST_S * 1_000), partial(self._answer, batch))
        except ZkvError as error:  # the client was closed
            loop.call_soon(self._answer, batch, error)

    def _answer(self, batch: _Batch, outcome: object) -> None:
        if isinstance(outcome, ZkvError):
            outcome = outcome.results or dict.fromkeys(batch.rows, outcome)
        assert isinstance(outcome, dict)
        answered = batch.answer(outcome)
        if self._expected or not answered:
            self._expected += answered
        elif self._count + answered < _MANY:
            self._send()
        else:
            self._expected = self._count + answered
            self._send_after(_RETURN_S)


def _raw(results: Sequence[object], reply: ReplyInfo) -> Sequence[object]:
    return results
