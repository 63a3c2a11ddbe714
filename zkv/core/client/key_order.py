"""Keeps the order of a pipeline's calls on each key, while its calls on other keys go on.

The router keeps no order: a read passes the writes in flight, and a write passes a large or a repeated one. So a call
gets to the router only when the earlier calls on its keys have ended. Reads of a key overlap, and so do its increments.
"""

from collections.abc import Container
from typing import Any, Final, TypeAlias

from zkv.core.client.operations import keys_of
from zkv.core.client.request import READ, WRITE, KeyRequest, LongBatch, Request
from zkv.core.client.results import Finished
from zkv.core.shard.atomic_batch import Append, IncrementWithTtl
from zkv.core.shard.commands import Increment
from zkv.errors import Timeout, Unavailable

_ADD: Final = 0  # a use of a key besides READ and WRITE
_UNANSWERED: Final = "not sent, because an earlier call of the pipeline on its key got no answer"
_INTERRUPTED: Final = "not sent, because the wait for the pipeline was interrupted"
_Row: TypeAlias = tuple[int, str, bytes]  # the id of a Caller, a table and a key
Started: TypeAlias = tuple[Request[Any], Any, int, int]  # a request, its token, its deadline and the present time


class Caller:
    """One pipeline. Its thread sets `has_left` when it no longer waits, and then none of its held calls is sent.

    Before it submits its first Turn, it sets `started`: a Turn and the token for each call that went without one.
    """

    __slots__ = ("has_left", "started")

    def __init__(self) -> None:
        self.has_left = False
        self.started: list[tuple[Turn, object]] = []


class Turn:
    """The token with which a pipeline submits a request: its rows, and how it uses them.

    The other fields belong to KeyOrder. `waits` counts the `groups` that are not yet the first of their row.
    """

    __slots__ = ("caller", "follows_failure", "groups", "request", "rows", "timeout_ms", "token", "use", "waits")

    def __init__(self, request: KeyRequest[Any], caller: Caller, rows: list[_Row], use: int) -> None:
        self.request = request
        self.caller = caller
        self.rows = rows
        self.use = use
        self.groups: list[_Group] = []
        self.token: object = None
        self.timeout_ms = self.waits = 0
        self.follows_failure = False

    def not_sent(self, reason: str) -> Unavailable:
        """Return the error of a call that ends before its start."""
        error = Unavailable(reason)
        if not self.request.single:
            error.results = dict.fromkeys([key for _, _, key in self.rows], Unavailable(reason))
        return error


class _Group:
    """The calls on a row that may overlap. `waiting` lists them while an earlier group has calls, and is then None."""

    __slots__ = ("has_failed", "next", "row", "unfinished", "use", "waiting")

    def __init__(self, row: _Row, use: int) -> None:
        self.row = row
        self.use = use
        self.unfinished = 0
        self.has_failed = False
        self.waiting: list[Turn] | None = None
        self.next: _Group | None = None


def turn_of(request: KeyRequest[Any], caller: Caller) -> Turn | None:
    """Return the Turn of a pipeline's request, or None if it needs none, because its keys are new or unknown."""
    items = request.rows if isinstance(request, LongBatch) else request.items
    if not items or request.kind > READ or isinstance(items[0], Append):
        return None
    use = _ADD if isinstance(items[0], (Increment, IncrementWithTtl)) else request.kind
    owner, table = id(caller), request.table
    return Turn(request, caller, [(owner, table, key) for key in set(keys_of(request.kind, items))], use)


class KeyOrder:
    """The unfinished calls of a client's pipelines. A call joins the lines of all its rows at once, so none deadlocks.

    The timeout of a call counts from its start, so a long line on one key ends no call. A call without an answer ends
    those that wait behind it: it can still take effect after them, and an outage would cost each a whole timeout.
    `until_ms` is the latest deadline for which a held call has had to wait, or with which it has started.
    """

    def __init__(self) -> None:
        self.turns: dict[object, Turn] = {}  # by the token of the call
        self.until_ms = 0
        self._latest_ms = 0  # the latest deadline of any call
        self._last: dict[_Row, _Group] = {}

    def adopt(self, caller: Caller, running: Container[object]) -> None:
        """Add the calls that a pipeline has `started` without a Turn, if they still run. They share no key."""
        started, caller.started = caller.started, []
        for turn, token in started:
            if token in running:
                may_run = self.admit(turn, token, turn.request.deadline_ms, 0)
                assert may_run

    def admit(self, turn: Turn, token: object, deadline_ms: int, submitted_ms: int) -> bool:
        """Add a call, and return whether it may start now. Otherwise `end` starts or ends it later."""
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

    def end(self, ended: list[Finished], now_ms: int) -> list[Started]:
        """Remove the calls that have `ended`, and return those that start now. Those that never will join `ended`."""
        started: list[Started] = []
        for token, outcome in ended:
            if token not in self.turns:
                continue
            for turn in self._remove(self.turns.pop(token), has_failed=isinstance(outcome, (Timeout, Unavailable))):
                if turn.caller.has_left or turn.follows_failure:
                    ended.append((turn.token, turn.not_sent(_INTERRUPTED if turn.caller.has_left else _UNANSWERED)))
                else:
                    started.append((turn.request, turn.token, now_ms + turn.timeout_ms, now_ms))
                    self.until_ms = self._latest_ms = max(self._latest_ms, now_ms + turn.timeout_ms)
        return started

    def abandon(self, reason: str) -> list[Finished]:
        """Forget all calls, and return the errors of those that have not started."""
        turns, self.turns, self._last = self.turns, {}, {}
        return [(token, turn.not_sent(reason)) for token, turn in turns.items() if turn.waits]

    def _remove(self, ended: Turn, *, has_failed: bool) -> list[Turn]:
        """Take a call from its lines, and return the calls that no longer wait."""
        assert not ended.waits
        free: list[Turn] = []
        for group in ended.groups:
            group.unfinished -= 1
            group.has_failed = group.has_failed or has_failed
            if group.unfinished:
                continue
            following = group.next
            if following is None:
                del self._last[group.row]
                continue
            for turn in following.waiting or []:
                turn.waits -= 1
                turn.follows_failure = turn.follows_failure or group.has_failed
                if not turn.waits:
                    free.append(turn)
            following.waiting = None
        return free
