"""Requests that return stored rows by key, and count their replies."""

from typing import Any

from zkv.budget import Charge
from zkv.core.client.large_values.reads import with_headers
from zkv.core.client.request import LINEARIZABLE, READ, KeyRequest, ReplyInfo
from zkv.core.shard.commands import OPERATION_BYTES
from zkv.gateway.redis.model.tables import table_name
from zkv.gateway.redis.model.used_rows import ROW_BYTES
from zkv.gateway.redis.protocol import limits
from zkv.limits import SMALL_WORK_BYTES
from zkv.net import machine


class RowReader:
    """Makes requests that read stored rows by key. `replies` counts their replies; only one reply shows one moment."""

    def __init__(self, level: int = LINEARIZABLE) -> None:
        self._level = level
        self.replies = 0

    def request(self, database: int, keys: tuple[bytes, ...]) -> KeyRequest[dict[bytes, bytes | None]]:
        """Build a request, not yet sent, that reads these rows of a database. Its replies count in `replies`."""
        size = sum(map(len, keys)) + OPERATION_BYTES * len(keys)
        return with_headers(KeyRequest(READ, table_name(database), self._level, keys, self._count, size, single=False))

    def _count(self, rows: Any, reply: ReplyInfo) -> Any:
        self.replies += 1
        return rows


class LimitedReader(RowReader):
    """A reader that ends its requests when their rows exceed the limit of an execution or the memory budget.

    Then `is_full` is set. The requests of a large load time out only after REQUEST_S without a reply to any of them,
    and not while a reply is arriving.
    """

    def __init__(self, level: int) -> None:
        super().__init__(level)
        self.size = 0
        self.is_full = False
        self._charge = Charge()
        self._began_s = machine.monotonic_s()
        self._requests: list[KeyRequest[dict[bytes, bytes | None]]] = []

    def request(self, database: int, keys: tuple[bytes, ...]) -> KeyRequest[dict[bytes, bytes | None]]:
        """Build a request for these rows, and remember it, so that it can be ended when the rows exceed the limit."""
        self._requests.append(super().request(database, keys))
        self._requests[-1].awaits_transfer = True
        return self._requests[-1]

    def close(self) -> None:
        """Release the memory and end all requests, after the load has ended or was cancelled."""
        self._charge.set(0)
        self._end_requests()

    def _end_requests(self) -> None:
        self.is_full = True
        while self._requests:
            request = self._requests.pop()
            request.awaits_transfer = False
            request.deadline_ms = request.submitted_ms  # its other parts are not sent again

    def _count(self, rows: Any, reply: ReplyInfo) -> Any:
        self.replies += 1
        self.size += sum([len(row) for row in rows if isinstance(row, bytes)]) + ROW_BYTES * len(rows)
        if self.size > SMALL_WORK_BYTES or self.is_full:
            if self.is_full or self.size > limits.EXECUTION_BYTES_MAX or not self._charge.fits(self.size):
                self._end_requests()
                return [None] * len(rows)
            self._charge.set(self.size)
            total_ms = int((machine.monotonic_s() - self._began_s + limits.REQUEST_S) * 1_000)
            for request in self._requests:
                if request.remaining and request.deadline_ms:  # it is in progress
                    request.deadline_ms = self._requests[0].submitted_ms + total_ms
        return rows
