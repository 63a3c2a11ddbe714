"""Decides which blocked commands run again after a change of a key, and keeps the key's one wait at the nodes.

The commands that want the same of a key form a line. If one of them finds nothing at a version of the key, the others
would find nothing either. So a change calls only the first command, and further ones only after that has ended.
"""

import asyncio
from collections.abc import Hashable
from itertools import islice, takewhile
from typing import Protocol

from zkv.errors import ZkvError
from zkv.gateway.redis.engine.command_batch import CommandBatch
from zkv.gateway.redis.model.row_store import RowAddress, Rows
from zkv.gateway.redis.protocol import limits


class Waiter(Protocol):
    """A blocked command, as its lines see it."""

    batch: CommandBatch

    @property
    def has_read(self) -> bool:
        """See BlockedCommand.has_read."""

    def call(self) -> None:
        """Let the command begin a new attempt. It then reports `found_nothing` to its lines, or leaves them."""


class Line:
    """The commands that wait for the same `want` of one key, in the order of their arrival.

    `version` is one at which the key has nothing for them, or None after a change. Between two steps of the event loop,
    one of these holds, so that no change is missed:
    - `version` is the one for which the key waits at the nodes
    - `version` is None, and a called command has not yet reported or left
    """

    def __init__(self, key: "AwaitedKey", want: Hashable) -> None:
        self.key = key
        self.want = want
        self.waiters: dict[Waiter, None] = {}
        self.version: int | None = None
        self._called: dict[Waiter, None] = {}
        self._served = 0  # the called commands that have left since one found nothing
        self._timer: asyncio.TimerHandle | None = None

    def changed(self) -> None:
        """Call the first command, also if it has begun an attempt: that can have read the key before the change."""
        self.version = None
        if self._called:
            next(iter(self._called)).call()
        else:
            self._call_next()

    def found_nothing(self, waiter: Waiter, version: int, due_s: float) -> None:
        """Note the result of an attempt. For `due_s`, see Blocked."""
        self._called.pop(waiter, None)
        self._set_timer(due_s)
        self.wait_at(version)

    def wait_at(self, version: int) -> None:
        """Call no further command until the key has another version than this, which has nothing for the line."""
        self.version, self._served = version, 0
        self.key.wait_at(version)

    def leave(self, waiter: Waiter) -> None:
        """Remove a command that has ended in any way. If the key can have more, call the next commands."""
        del self.waiters[waiter]
        self._served += self.version is None and waiter in self._called
        self._called.pop(waiter, None)
        if not self.waiters:
            self._set_timer(0)
            self.key.remove(self)
        elif self.version is None and not self._called:
            self._call_next()

    def _call_next(self) -> None:
        """Call as many commands as were served, so that many new elements need few commits; at least one.

        Only commands with the same keys keep their order in the executor. Readers take nothing away, so all of them
        follow the first.
        """
        first = next(iter(self.waiters)).batch
        if self._served and not first.writes:
            self._called = {**self.waiters}
        else:
            alike = takewhile(lambda one: one.batch.keys == first.keys, self.waiters)
            self._called = dict.fromkeys(islice(alike, max(self._served, 1)))
        for waiter in self._called:
            waiter.call()

    def _set_timer(self, due_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(due_s, self.changed) if due_s else None


class AwaitedKey:
    """The lines of one key by their want, and the request that waits at the nodes for all of them."""

    def __init__(self, rows: Rows, address: RowAddress) -> None:
        self.address = address
        self.lines: dict[Hashable, Line] = {}
        self._rows = rows
        self._version: int | None = None  # that of the request
        self._request: asyncio.Task[None] | None = None
        self._request_s = 0.0

    def join(self, waiter: Waiter, want: Hashable, timeout_s: float) -> Line:
        """Put a command at the end of its line, and return the line."""
        if want not in self.lines:
            self.lines[want] = Line(self, want)
        self.lines[want].waiters[waiter] = None
        # A node keeps a cancelled request until its time-out, so short waits get short requests.
        self._request_s = min(max(self._request_s, 2 * timeout_s), limits.KEY_WAIT_S)
        return self.lines[want]

    def remove(self, line: Line) -> None:
        """Forget an empty line. The request ends with the last line."""
        del self.lines[line.want]
        if not self.lines and self._request is not None:
            self._request.cancel()

    def wait_at(self, version: int) -> None:
        """Wait until the key has another version. If this one is outdated, the nodes reply at once."""
        if version != self._version:
            if self._request is not None:
                self._request.cancel()
            self._request = asyncio.get_running_loop().create_task(self._wait(version))
            self._set_version(version)

    def _set_version(self, version: int | None) -> None:
        self._version = version
        for line in self.lines.values():
            if line.version not in (None, version):
                line.changed()

    async def _wait(self, version: int) -> None:
        """A time-out calls the lines too, because an element can be due for redelivery without a change of the key."""
        try:
            await self._rows.wait(self.address, version, self._request_s)
        except ZkvError:
            await asyncio.sleep(limits.KEY_WAIT_PAUSE_S)
        self._request = None
        self._set_version(None)
