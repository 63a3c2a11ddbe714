"""The clients of one gateway whose blocking command, such as BLPOP, waits for a key.

Normally the cluster wakes each of them after a change of its keys. A write through this gateway also wakes the pop that
has waited longest, and later commands on its keys wait for that pop's next attempt. So they cannot take its element,
which matches Redis.
"""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import chain

from zkv.gateway.redis.engine.command_batch import CommandBatch
from zkv.gateway.redis.model.row_store import RowAddress, StoredRow
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import Reply
from zkv.net import machine


class BlockedCommand:
    """A blocking command that waits for a change of the rows in `awaited`.

    `woken` is set when the command must be executed again. CLIENT UNBLOCK instead gives it an `interruption` as its
    reply, and `is_interrupted` says that it has ended with that reply. `deadline` is by the clock of the event loop.
    """

    def __init__(self, batch: CommandBatch, timeout_s: float) -> None:
        self.batch = batch
        self.name = batch.calls[0].command.name
        self.awaited = [*batch.awaited]
        self.deadline = asyncio.get_running_loop().time() + (timeout_s or float("inf"))
        self.woken = asyncio.Event()
        self.ended = asyncio.Event()
        self.interruption: Reply = None
        self.is_interrupted = False


class BlockedClients:
    """All blocked commands of a gateway. It lets the longest waiting pop run before later commands on its keys.

    `by_key` has the commands that wait for each key, oldest first. `ready` has the pops whose key has changed, each
    with an event that is set when its next attempt has ended.
    """

    def __init__(self) -> None:
        self.ready: dict[BlockedCommand, asyncio.Event] = {}
        self.by_key: dict[RowAddress, dict[BlockedCommand, None]] = {}
        self._by_session: dict[int, BlockedCommand] = {}
        self._first_attempts: dict[int, asyncio.Event] = {}  # by session; set when the attempt has ended

    def __len__(self) -> int:
        return len(self._by_session)

    def statistics(self) -> dict[str, int]:
        """Return the fields of INFO. Those "on nokey" count XREADGROUP, which also ends when its key is deleted."""
        streams = [one.awaited for one in self._by_session.values() if one.name == "xreadgroup"]
        return {
            "blocked_clients": len(self),
            "total_blocking_keys": len(self.by_key),
            "total_blocking_keys_on_nokey": len({*chain.from_iterable(streams)}),
        }

    @contextmanager
    def first_attempt(self, session: int) -> Iterator[None]:
        """Mark the first attempt of a session's command, which finds out whether it must wait. `unblock` awaits it."""
        self._first_attempts[session] = asyncio.Event()
        try:
            yield
        finally:
            self._first_attempts.pop(session).set()

    @contextmanager
    def waiting(self, session: int, batch: CommandBatch, timeout_s: float) -> Iterator[BlockedCommand]:
        """Register the command of a session as blocked while the `with` block runs. `timeout_s` 0 means no limit."""
        command = self._by_session[session] = BlockedCommand(batch, timeout_s)
        for key in command.awaited:
            self.by_key.setdefault(key, {})[command] = None
        try:
            yield command
        finally:
            del self._by_session[session]
            for key in command.awaited:
                del self.by_key[key][command]
                if not self.by_key[key]:
                    del self.by_key[key]
            command.woken.clear()
            self.attempted(command)
            command.ended.set()

    def changed(self, written: Mapping[RowAddress, StoredRow | None], batches: Sequence[CommandBatch]) -> None:
        """Wake the oldest waiting pop of each row that `batches` have written and not deleted, and mark it as `ready`.

        Pops among `batches` are skipped, and so are XREAD and XREADGROUP.
        """
        for key in [key for key in written if key in self.by_key and written[key] is not None]:
            pops = (one for one in self.by_key[key] if one.batch not in batches and not one.name.startswith("xread"))
            if (first := next(pops, None)) is not None:
                self.ready.setdefault(first, asyncio.Event())
                first.woken.set()

    def attempted(self, command: BlockedCommand) -> None:
        """After an attempt of a pop in `ready`, remove it from there, so that later commands on its keys can run.

        If the pop was woken again meanwhile, it stays.
        """
        if not command.woken.is_set() and command in self.ready:
            self.ready.pop(command).set()

    async def after_ready(self, batch: CommandBatch) -> None:
        """Wait for the ready pops that use a key of this batch, at most READY_POPS_S."""
        deadline_s = machine.monotonic_s() + limits.READY_POPS_S
        while attempt := next((end for one, end in self.ready.items() if _have_common_keys(one.batch, batch)), None):
            try:
                async with asyncio.timeout(deadline_s - machine.monotonic_s()):
                    await attempt.wait()
            except TimeoutError:
                return

    async def unblock(self, session: int, reply: Reply) -> bool:
        """End the blocked command of a session with this reply, for CLIENT UNBLOCK.

        Returns False if the session had no blocked command, or if the command got its own reply first.
        """
        if session in self._first_attempts:
            await self._first_attempts[session].wait()
        command = self._by_session.get(session)
        if command is not None and command in self.ready:
            await self.ready[command].wait()
        if command is None or command.interruption is not None:
            return False
        command.interruption = reply
        command.woken.set()
        await command.ended.wait()
        return command.is_interrupted


def _have_common_keys(pop: CommandBatch, other: CommandBatch) -> bool:
    return not (pop.keys.keys().isdisjoint(other.keys.keys()) and pop.keys.keys().isdisjoint(other.watched.keys()))
