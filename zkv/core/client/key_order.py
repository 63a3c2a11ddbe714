"""Keeps the order of a pipeline's calls on each key, while its calls on other keys go on.

The router keeps no order: a read passes the writes in flight, and a write passes a large or a repeated one. So a call
gets to the router only when the earlier calls on its keys have ended. Reads of a key overlap, and so do its increments.
"""

from typing import Any, Final, TypeAlias

from zkv.core.client.operations import keys_of
from zkv.core.client.request import READ, WRITE, KeyRequest, LongBatch, Request
from zkv.core.shard.atomic_batch import Append, IncrementWithTtl
from zkv.core.shard.commands import Increment

_ADD: Final = 0  # a use of a key besides READ and WRITE
_Row: TypeAlias = tuple[int, str, bytes]  # the id of a pipeline, a table and a key
Started: TypeAlias = tuple[Request[Any], Any, int, int]  # a request, its token, its deadline and the present time


class Turn:
    """The token with which a pipeline submits a request: its rows, and how it uses them.

    The other fields belong to KeyOrder. `waits` counts the `groups` that are not yet the first of their row.
    """

    __slots__ = ("groups", "request", "rows", "timeout_ms", "token", "use", "waits")

    def __init__(self, request: Request[Any], rows: list[_Row], use: int) -> None:
        self.request = request
        self.rows = rows
        self.use = use
        self.groups: list[_Group] = []
        self.token: object = None
        self.timeout_ms = self.waits = 0


class _Group:
    """The calls on a row that may overlap. `waiting` lists them while an earlier group has calls, and is then None."""

    __slots__ = ("next", "row", "unfinished", "use", "waiting")

    def __init__(self, row: _Row, use: int) -> None:
        self.row = row
        self.use = use
        self.unfinished = 0
        self.waiting: list[Turn] | None = None
        self.next: _Group | None = None


def turn_of(request: KeyRequest[Any], pipeline: int) -> Turn | None:
    """Return the Turn of a pipeline's request, or None if it needs none, because its keys are new or unknown."""
    items = request.rows if isinstance(request, LongBatch) else request.items
    if not items or request.kind > READ or isinstance(items[0], Append):
        return None
    use = _ADD if isinstance(items[0], (Increment, IncrementWithTtl)) else request.kind
    table = request.table
    return Turn(request, [(pipeline, table, key) for key in set(keys_of(request.kind, items))], use)


class KeyOrder:
    """The unfinished calls of a client's pipelines. A call joins the lines of all its rows at once, so none deadlocks.

    The timeout of a call counts from its start, so a long line on one key ends no call. `until_ms` is the latest
    deadline for which a held call has had to wait, or with which it has started.
    """

    def __init__(self) -> None:
        self.turns: dict[object, Turn] = {}  # by the token of the call
        self.until_ms = 0
        self._latest_ms = 0  # the latest deadline of any call
        self._last: dict[_Row, _Group] = {}

    def admit(self, turn: Turn, token: object, deadline_ms: int, submitted_ms: int) -> bool:
        """Add a call, and return whether it may start now. Otherwise `end` returns it later."""
        turn.token, turn.timeout_ms = token, deadline_ms - submitted_ms
        self.turns[token] = turn
        for row in turn.rows:
            group = last = self._last.get(row)
            if group is None or group.use != turn.use or turn.use == WRITE:
                group = self._last[row] = _Group(row, turn.use)
                if last is not None:
                    last.next, group.waiting = group, []
            group.unfinished += 1
            turn.groups.append(group)
            if group.waiting is not None:
                group.waiting.append(turn)
                turn.waits += 1
        if turn.waits:
            self.until_ms = self._latest_ms
            return False
        self._latest_ms = max(self._latest_ms, deadline_ms)
        return True

    def end(self, token: object, now_ms: int) -> list[Started]:
        """Remove a call that has ended, and return the calls that may start now."""
        ended = self.turns.pop(token)
        assert not ended.waits
        started: list[Started] = []
        for group in ended.groups:
            group.unfinished -= 1
            if group.unfinished:
                continue
            following = group.next
            if following is None:
                del self._last[group.row]
                continue
            for turn in following.waiting or []:
                turn.waits -= 1
                if not turn.waits:
                    started.append((turn.request, turn.token, now_ms + turn.timeout_ms, now_ms))
                    self.until_ms = self._latest_ms = max(self._latest_ms, now_ms + turn.timeout_ms)
            following.waiting = None
        return started

    def held(self) -> list[object]:
        """Return the tokens of the calls that have not started."""
        return [token for token, turn in self.turns.items() if turn.waits]
