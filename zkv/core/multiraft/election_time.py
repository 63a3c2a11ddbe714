"""Changes the election timeout of a process without breaking what its voters have promised (rule 78)."""

from functools import partial
from typing import Final

import msgspec

from zkv.core.multiraft.interfaces import StateMachine
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.protocol.election_time import ELECTION_MS_MAX
from zkv.core.raft.leader_lease import NEVER_MS

ELECTION_ROW: Final = b"h"  # the wanted timeout, and the one in use
LOST_ELECTION_ROW: Final = msgspec.msgpack.encode((0, ELECTION_MS_MAX))


class ElectionTime[M: StateMachine]:
    """Sets `election_ms` and `promise_ms` of the host's `Timing`.

    Invariant: no promise that still runs is longer than `election_ms`, or than the timeout after a restart.
    """

    def __init__(self, host: MultiRaft[M]) -> None:
        self._host = host
        self._timing = host.timing
        self.wanted_ms = host.timing.election_ms_min
        self._writes = 0
        self._waited_ms = 0  # since `wanted_ms` has changed, without pauses of the process
        self._last_run_ms = NEVER_MS

    def load(self) -> None:
        """Continue with the timeout of the last process. Call it before the replicas are loaded."""
        stored, timing = self._host.rows.get(ELECTION_ROW), self._timing
        if stored is not None:
            wanted_ms, used_ms = msgspec.msgpack.decode(stored, type=tuple[int, int])
            self.wanted_ms = max(wanted_ms, timing.election_ms_min)
            self._use(max(used_ms, self.wanted_ms))

    def change(self, election_ms: int) -> None:
        """Begin to use this timeout. A longer one applies at once, and a shorter one when `run` allows it."""
        timing = self._timing
        wanted_ms = max(election_ms, timing.election_ms_min)
        if wanted_ms != self.wanted_ms:
            self.wanted_ms, self._waited_ms, self._last_run_ms = wanted_ms, 0, self._host.now_ms
            self._use(max(wanted_ms, timing.election_ms))

    def run(self) -> None:
        """Shorten the timeout once all longer promises have ended. A pause may be a jump of the clock (rule 9)."""
        if self.wanted_ms == self._timing.election_ms:
            return
        elapsed_ms, self._last_run_ms = self._host.now_ms - self._last_run_ms, self._host.now_ms
        if elapsed_ms <= self._host.pause_ms:
            self._waited_ms += elapsed_ms
        if self._waited_ms >= self._timing.election_ms:
            self._use(self.wanted_ms)

    def _use(self, election_ms: int) -> None:
        """Make all replicas wait so long, and store that. Promises get shorter at once, and longer after the flush."""
        host, timing = self._host, self._timing
        timing.election_ms, timing.promise_ms = election_ms, min(timing.promise_ms, self.wanted_ms)
        for hosted in host.hosted.values():
            hosted.replica.election_timer.draw_timeout()
        self._writes += 1
        host.effects.changes[ELECTION_ROW] = msgspec.msgpack.encode((self.wanted_ms, election_ms))
        host.lifecycle.after_engine_flush(partial(self._flushed, self._writes))

    def _flushed(self, write: int) -> None:
        if write == self._writes:
            self._timing.promise_ms = self.wanted_ms if self.wanted_ms > self._timing.election_ms_min else 0
