"""Limits the reply bytes that a client has asked for. Further large reads wait in the client, in order.

A read waits as a whole, before it is divided among the shards. So under overload no shard works for a batch that
another shard would answer too late. The size of a reply is estimated from earlier reads of about as many rows.

Large writes of a table have a line of their own, but only from a node's refusal until that line is empty. So they keep
their order among small writes unless the cluster is overloaded.
"""

from bisect import insort
from collections import deque
from collections.abc import Sequence
from typing import Final, cast

from zkv import limits
from zkv.core.client.attempts import NEVER, SubRequest
from zkv.core.client.request import PIECE, READ, SCAN, WRITE, InnerToken, KeyRequest
from zkv.core.client.scan import ScanWindow
from zkv.core.client.sending.shard_queue import submitted_ms
from zkv.core.shard.commands import Page

_SMALL_BYTES: Final = 32 * 1024  # a smaller reply neither waits nor counts
_UNKNOWN_ROW_BYTES: Final = 1024
_ROW_BYTES_MIN: Final = 512  # small rows cost time too
_SAMPLED_ROWS: Final = 16  # of a page
_ESTIMATES_MAX: Final = 4_096
_LAST_SHARE: Final = 4  # a read with less than a quarter of its time left lets the others pass
_SWEEP_MS: Final = 10

_Shape = tuple[str, int, int]  # the table, the kind, and the binary digits of the number of rows


class _Line:
    """The large reads or writes of one table. `late` has waiting ones that would probably miss their deadlines.

    `refused` has the waiting writes that have sequence numbers. They wait only for other numbered writes, because
    they can fill the session's window, and a new write then gets no numbers until they have ended.
    """

    def __init__(self) -> None:
        self.asked: dict[SubRequest, int] = {}  # with their bytes
        self.asked_bytes = 0
        self.waiting: deque[SubRequest] = deque()
        self.late: list[SubRequest] = []
        self.refused: list[SubRequest] = []

    def ask(self, part: SubRequest, size: int) -> None:
        self.asked[part] = size
        self.asked_bytes += size

    def release(self, request: KeyRequest[object]) -> None:
        for part in [part for part in self.asked if part.request is request]:
            self.asked_bytes -= self.asked.pop(part)

    def release_ended(self) -> None:
        for part in [part for part in self.asked if _has_ended(part)]:
            self.asked_bytes -= self.asked.pop(part)

    def extend_deadlines(self, now_ms: int) -> None:
        """Let a read with `awaits_transfer` wait as long as an earlier such read, whose reply may be arriving."""
        asked = [part.request for part in self.asked]
        for part in (*self.late, *self.waiting):
            own = part.request
            if own.awaits_transfer and own.deadline_ms <= now_ms:
                earlier = [one for one in asked if one.awaits_transfer and one.submitted_ms <= own.submitted_ms]
                own.deadline_ms = max([one.deadline_ms for one in (own, *earlier)])

    def can_advance(self) -> bool:
        if self.refused:
            numbered = [size for part, size in self.asked.items() if part.first and not part.done]
            return sum(numbered) < limits.ASKED_REPLY_BYTES
        return self.asked_bytes < limits.ASKED_REPLY_BYTES and bool(self.waiting or self.late)

    def take_next(self, now_ms: int) -> SubRequest:
        """Remove the oldest read with enough time left. In strict order, a long line would make every read too late."""
        if self.refused:
            return self.refused.pop(0)
        while self.waiting:
            part = self.waiting.popleft()
            request = part.request
            if _LAST_SHARE * (request.deadline_ms - now_ms) >= request.deadline_ms - request.submitted_ms:
                return part
            self.late.append(part)
        return self.late.pop()


class ByteWindow:
    """Admits the large requests of a client. `lines` has those in progress, by table and by whether they write."""

    def __init__(self) -> None:
        self.lines: dict[tuple[str, bool], _Line] = {}
        self._estimates: dict[_Shape, int] = {}
        self._sweep_at_ms = NEVER

    def holds(self, part: SubRequest) -> bool:
        """Take the only part of a new request. Return False if it may be sent now; otherwise `due` returns it."""
        request = part.request
        size = self._expected_bytes(part)
        if size < _SMALL_BYTES:
            return False
        line = self.lines.get(_line_of(request))
        if line is None:
            if request.kind == WRITE:
                return False
            line = self.lines[_line_of(request)] = _Line()
        if line.asked_bytes < limits.ASKED_REPLY_BYTES and not (line.waiting or line.refused):
            line.ask(part, size)
            return False
        part.detail = "the request has waited behind other large requests of this client"
        line.waiting.append(part)
        self._sweep_at_ms = min(self._sweep_at_ms, request.deadline_ms)
        return True

    def holds_refused(self, part: SubRequest) -> bool:
        """Take a large write that an overloaded node has refused, unless it has had its turn. Return True if so.

        The steps of transactions do not wait here, because the writes before them can wait for their locks.
        """
        request = part.request
        if request.kind != WRITE or part.size < _SMALL_BYTES or isinstance(request.token, InnerToken):
            return False
        line = self.lines.setdefault(_line_of(request), _Line())
        if any(one.request is request for one in line.asked):
            return False
        insort(line.refused, part, key=submitted_ms)
        self._sweep_at_ms = min(self._sweep_at_ms, request.deadline_ms)
        return True

    def release(self, request: KeyRequest[object]) -> None:
        """Stop counting a request whose reply is not about to come, so that a failed shard delays no other."""
        line = self.lines.get(_line_of(request))
        if line is not None:
            line.release(request)

    def due(self, now_ms: int) -> list[SubRequest]:
        """Remove and return the waiting parts that may be sent now, and those whose deadline has passed."""
        parts = self._take_expired(now_ms) if now_ms >= self._sweep_at_ms else []
        for name, line in list(self.lines.items()):
            line.release_ended()
            while line.can_advance():
                part = line.take_next(now_ms)
                line.ask(part, self._expected_bytes(part))
                parts.append(part)
            if not line.asked:
                del self.lines[name]
        return parts

    def next_ms(self) -> int:
        """When `due` must be called next, while there are lines."""
        for line in self.lines.values():
            if line.waiting or line.late or line.refused:
                line.release_ended()
                if line.can_advance():
                    return 0
        return self._sweep_at_ms

    def note_rows(self, request: KeyRequest[object], rows: Sequence[bytes | None]) -> None:
        """Learn from the rows that one shard has returned for a batch."""
        row_bytes = sum(map(len, filter(None, rows))) // len(rows)
        self._note(request, max(row_bytes, _ROW_BYTES_MIN) * len(request.items))

    def note_page(self, request: KeyRequest[object], page: Page) -> None:
        """Learn from a page of a scan."""
        step = len(page.rows) // _SAMPLED_ROWS + 1
        size = step * sum([len(value) for _, _, value in page.rows[::step] if isinstance(value, bytes)])
        self._note(request, max(size, _ROW_BYTES_MIN * len(page.rows)))

    def _note(self, request: KeyRequest[object], size: int) -> None:
        if len(self._estimates) >= _ESTIMATES_MAX:
            self._estimates.clear()
        shape = _shape_of(request)
        self._estimates[shape] = (3 * self._estimates.get(shape, size) + size) // 4

    def _expected_bytes(self, part: SubRequest) -> int:
        request = part.request
        if request.kind == WRITE:
            return part.size
        if request.kind == PIECE:
            return limits.PIECE_BYTES
        if request.kind == SCAN or (request.kind == READ and len(request.items) > 1):
            size = self._estimates.get(_shape_of(request), _rows_of(request) * _UNKNOWN_ROW_BYTES)
            return min(size, limits.BATCH_BYTES_MAX)  # so that one huge batch does not stop all other reads
        return 0

    def _take_expired(self, now_ms: int) -> list[SubRequest]:
        parts: list[SubRequest] = []
        for line in self.lines.values():
            line.extend_deadlines(now_ms)
            parts += [*line.refused, *line.late, *line.waiting]
            line.refused = [part for part in line.refused if part.request.deadline_ms > now_ms]
            line.late = [part for part in line.late if part.request.deadline_ms > now_ms]
            line.waiting = deque([part for part in line.waiting if part.request.deadline_ms > now_ms])
        deadlines = [part.request.deadline_ms for part in parts if part.request.deadline_ms > now_ms]
        self._sweep_at_ms = max(min(deadlines), now_ms + _SWEEP_MS) if deadlines else NEVER
        return [part for part in parts if part.request.deadline_ms <= now_ms]


def _has_ended(part: SubRequest) -> bool:
    """Whether an admitted part has its result. A new batch is also `done` when the parts for its shards replace it."""
    request = part.request
    if request.single or (request.is_atomic and not request.is_separate) or (request.kind == WRITE and part.tries):
        return part.done
    return not request.remaining


def _line_of(request: KeyRequest[object]) -> tuple[str, bool]:
    return request.table, request.kind == WRITE


def _rows_of(request: KeyRequest[object]) -> int:
    return cast(ScanWindow, request.items[0]).limit if request.kind == SCAN else len(request.items)


def _shape_of(request: KeyRequest[object]) -> _Shape:
    return request.table, request.kind, _rows_of(request).bit_length()
