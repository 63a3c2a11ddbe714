"""Tracks the scripts that run at a gateway, and applies `busy-reply-threshold`.

A script blocks no other client here, so the default is 0 and no command is refused. With a threshold, the clients of a
user get BUSY while one of that user's scripts has run for longer. Programs for Redis expect this before SCRIPT KILL.
"""

import asyncio
from collections.abc import Sequence
from typing import Final, NamedTuple

from zkv.gateway.redis.commands.scripts.worker_handles import Worker
from zkv.gateway.redis.protocol.replies import RedisError
from zkv.net import machine

_WHILE_BUSY: Final = frozenset(("auth", "hello", "quit", "reset", "multi", "discard", "watch", "unwatch"))


class Script(NamedTuple):
    """One run of a script. `call` has the words of FCALL, and is empty if the script is no function."""

    user: str
    call: Sequence[bytes]
    began_s: float
    timer: asyncio.TimerHandle | None


class RunningScripts:
    """The scripts that run now, by worker. `overdue` has those that have run longer than `threshold_ms`."""

    def __init__(self) -> None:
        self.threshold_ms = 0
        self.overdue: dict[Worker, Script] = {}
        self._scripts: dict[Worker, Script] = {}

    def begin(self, worker: Worker, user: str, call: Sequence[bytes]) -> None:
        """Record that a worker has begun a script. It becomes overdue after `threshold_ms`, unless that is 0."""
        timer = None
        if self.threshold_ms:
            timer = asyncio.get_running_loop().call_later(self.threshold_ms / 1_000, self._exceed, worker)
        self._scripts[worker] = Script(user, call, machine.monotonic_s(), timer)

    def _exceed(self, worker: Worker) -> None:
        self.overdue[worker] = self._scripts[worker]

    def end(self, worker: Worker) -> None:
        """Record that the script of a worker has ended."""
        script = self._scripts.pop(worker, None)
        if script is not None and script.timer is not None:
            script.timer.cancel()
            self.overdue.pop(worker, None)

    def function_of(self, user: str) -> Script | None:
        """Return the user's running FCALL that began first, or None if the user runs no function now."""
        return next((one for one in self._scripts.values() if one.user == user and one.call), None)

    def admit(self, command: str, user: str) -> None:
        """Raise BUSY if a script of the user is overdue, unless this command is allowed in that state."""
        kinds = ["function" if one.call else "script" for one in self.overdue.values() if one.user == user]
        if kinds and command not in (*_WHILE_BUSY, "function|stats", *[f"{kind}|kill" for kind in kinds]):
            raise RedisError(f"BUSY Redis is busy running a script. You can only call {kinds[0].upper()} KILL.")
