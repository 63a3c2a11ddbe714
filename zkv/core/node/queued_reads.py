"""Limits the bytes of rows that a node sends in one turn, and keeps the other reads in order for later turns.

Clients take turns, and small reads pass. A read that has waited gets all checks again, and a change of rights ends it.
A client asks for about ASKED_REPLY_BYTES of a table's batches, pages and pieces at a time. Its other large reads wait
in order, but one with less than a quarter of its timeout left lets the others pass. Once a leader's write queue is
full, the client's large writes outside transactions wait in the same way.
"""

from collections import deque
from collections.abc import Callable, Container
from typing import Final, NamedTuple

import msgspec

from zkv import limits
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.shard.commands import EFFECT_NONE, REPLY_LIMIT, ReadGroup, Reason, Rejected
from zkv.core.shard.read_views.messages import ReadPinned
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shares import overflow_left

PAGE_BYTES: Final = 64 * 1024  # what a page counts while it waits, because its size is not known
_RETRY_MS: Final = 5
_BACKLOG_MS: Final = 5  # until a client's backlog is checked again
_GRACE_MS: Final = 250  # after the deadline, because a poll of changes can have a budget of 0
_LINE_BYTES: Final = limits.ASKED_REPLY_BYTES + limits.BATCH_BYTES_MAX  # a client's last read can exceed its limit
_REPLY_BYTES_MIN: Final = 32 * 1024  # that a waiting read counts, which keeps the lines short


class _Read(NamedTuple):
    id: int
    serve: Callable[[int], None]
    deadline_ms: int
    reply_bytes: int
    request_bytes: int


class _Line:
    """The waiting reads of one client, and the sums of their sizes and their expected replies."""

    def __init__(self) -> None:
        self.reads: deque[_Read] = deque()
        self.reply_bytes = 0
        self.request_bytes = 0


class QueuedReads:
    """The reads of one node that wait for a turn with room for their replies (rule 17).

    Each client has a line, and the clients take turns. After `run`, a client that still has a line has no room, so no
    new large read passes a waiting one. A waiting read keeps no row and no result of a check.

    `sent` has the bytes that each client has got in this turn. `backlogged` has the clients with many unread replies.
    """

    def __init__(self, host: MultiRaft[ShardStateMachine], reply: Callable[[ReplyRoute, GroupReply], None]) -> None:
        self.lines: dict[ReplyRoute, _Line] = {}
        self.sent: dict[ReplyRoute, int] = {}
        self.backlogged: Container[bytes] = ()
        self._host = host
        self._reply = reply
        self._sent_to_all = 0
        self._request_bytes = 0
        self._is_serving = False

    def renew(self) -> None:
        """Give all clients the room of a new turn. If reads wait, `run` must follow before any new request."""
        self.sent.clear()
        self._sent_to_all = 0

    def is_full(self, route: ReplyRoute) -> bool:
        """Whether this turn has no room for a further large reply to the client."""
        return (
            self.sent.get(route, 0) >= limits.REPLY_BYTES_PER_TURN_MAX
            or self._sent_to_all >= limits.ALL_REPLY_BYTES_PER_TURN
        )

    def count(self, route: ReplyRoute, size: int) -> None:
        """Count a reply of this turn."""
        self.sent[route] = self.sent.get(route, 0) + size
        self._sent_to_all += size

    def add(self, group: Group, route: ReplyRoute, reply_bytes: int, serve: Callable[[int], None]) -> None:
        """Let a read wait. A later turn calls `serve` with the rest of its budget.

        If too much waits, the client's reads with the latest deadlines are refused. So a repeated read displaces new
        ones, and is not refused for ever.
        """
        line = self.lines.setdefault(route, _Line())
        reply_bytes = min(max(reply_bytes, _REPLY_BYTES_MIN), limits.BATCH_BYTES_MAX)
        request_bytes = _memory_of(group)
        read = _Read(group.id, serve, self._host.now_ms + group.budget_ms, reply_bytes, request_bytes)
        line.reply_bytes += reply_bytes
        line.request_bytes += request_bytes
        self._request_bytes += request_bytes
        self._use_up_room(route)
        if self._is_serving:  # the first of the line is too large for the rest of this turn
            line.reads.appendleft(read)
            return
        line.reads.append(read)
        while line.reads and (line.reply_bytes > _LINE_BYTES or self._exceeds_share(line)):
            last = max(reversed(line.reads), key=_deadline_ms)
            self._remove(line, last)
            self._reply(route, Rejected(last.id, Reason.OVERLOADED, EFFECT_NONE, REPLY_LIMIT, retry_ms=_RETRY_MS))

    def run(self) -> None:
        """Serve the waiting reads for which this turn has room. A client that was served goes behind the others."""
        self._is_serving = True
        for route, line in list(self.lines.items()):
            if self._sent_to_all >= limits.ALL_REPLY_BYTES_PER_TURN:
                break
            self._serve_line(route, line)
            del self.lines[route]
            if line.reads:
                self.lines[route] = line
        self._is_serving = False

    def next_ms(self) -> int:
        """When `run` is due, while there are lines."""
        return self._host.now_ms + (_BACKLOG_MS if all(map(self._is_backlogged, self.lines)) else 1)

    def refuse_all(self, why: str) -> None:
        """Reject the waiting reads, so that their clients repeat them."""
        for route, line in self.lines.items():
            for read in line.reads:
                self._reply(route, Rejected(read.id, Reason.UNAVAILABLE, EFFECT_NONE, why))
        self.lines.clear()
        self._request_bytes = 0

    def _serve_line(self, route: ReplyRoute, line: _Line) -> None:
        if self._is_backlogged(route):
            self._use_up_room(route)
        while line.reads:
            read = line.reads[0]
            left_ms = read.deadline_ms - self._host.now_ms
            is_late = left_ms < -_GRACE_MS
            if self.is_full(route) and not is_late:
                return
            self._remove(line, read)
            if is_late:
                self._reply(route, Rejected(read.id, Reason.TIMEOUT, EFFECT_NONE, "the read waited behind other reads"))
            else:
                read.serve(max(left_ms, 0))

    def _exceeds_share(self, line: _Line) -> bool:
        return overflow_left(line.request_bytes, self._request_bytes, limits.QUEUED_READ_BYTES_MAX) < 0

    def _remove(self, line: _Line, read: _Read) -> None:
        line.reads.remove(read)
        line.reply_bytes -= read.reply_bytes
        line.request_bytes -= read.request_bytes
        self._request_bytes -= read.request_bytes

    def _is_backlogged(self, route: ReplyRoute) -> bool:
        return not route.node and route.origin in self.backlogged

    def _use_up_room(self, route: ReplyRoute) -> None:
        self.sent[route] = max(self.sent.get(route, 0), limits.REPLY_BYTES_PER_TURN_MAX)


def _deadline_ms(read: _Read) -> int:
    return read.deadline_ms


def _memory_of(group: Group) -> int:
    """Estimate the bytes that a waiting request occupies: its content, and the objects for it and for each key."""
    keys = group.keys if isinstance(group, ReadGroup | ReadPinned) else ()
    return len(msgspec.msgpack.encode(group)) + 1024 + 64 * len(keys)
