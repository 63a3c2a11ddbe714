"""Limits the processor time of snapshots: after a turn that handled some, they pause.

The pause grows with the time for which the turn waited for a processor, since that shows competing work. On an idle
machine, snapshots take at least half of a node's time. The pause is bounded, so that large shards move fast.
"""

import math
import os
import time
from pathlib import Path
from typing import Final

from zkv.core.multiraft.snapshots import SnapshotStreams
from zkv.core.shard.state_machine import ShardStateMachine

_DELAY_FACTOR: Final = 8  # a pause is as long as the turn, plus the processor wait times this
PAUSE_S_MAX: Final = 0.002  # about half of a turn that sends limits.SNAPSHOT_TURN_BYTES
_SCHEDSTAT: Final = Path("/proc/thread-self/schedstat")


class RunQueueDelay:
    """Measures how long the thread that created it has waited for a processor.

    Only Linux reports that. Elsewhere the value includes waits for sockets and the disk.
    """

    def __init__(self) -> None:
        self._file = os.open(_SCHEDSTAT, os.O_RDONLY | os.O_CLOEXEC) if _SCHEDSTAT.exists() else None

    def total_s(self) -> float:
        """Return the seconds for which the thread has waited for a processor, counted from an arbitrary start."""
        if self._file is None:
            return time.perf_counter() - time.thread_time()
        return int(os.pread(self._file, 100, 0).split()[1]) / 1e9

    def close(self) -> None:
        """Close the file."""
        if self._file is not None:
            os.close(self._file)


class SnapshotThrottle:
    """Decides in which turns the snapshots of one node pause."""

    def __init__(self, snapshots: SnapshotStreams[ShardStateMachine], run_queue: RunQueueDelay) -> None:
        self._snapshots = snapshots
        self._run_queue = run_queue
        self._paused_until_s = 0.0
        self._turn_started_s = self._delay_before_s = 0.0

    def begin(self) -> bool:
        """Note that a turn begins, and return whether the work on snapshots must pause in it."""
        self._turn_started_s = 0.0
        if not self._snapshots.busy:
            return False
        self._turn_started_s, self._delay_before_s = time.perf_counter(), self._run_queue.total_s()
        return self._turn_started_s < self._paused_until_s

    def end(self) -> None:
        """Note that the turn has ended. If it has worked on snapshots, that work pauses for at most PAUSE_S_MAX."""
        if self._snapshots.worked and self._turn_started_s:
            now_s = time.perf_counter()
            delay_s = self._run_queue.total_s() - self._delay_before_s
            self._paused_until_s = now_s + min(now_s - self._turn_started_s + _DELAY_FACTOR * delay_s, PAUSE_S_MAX)
        self._snapshots.worked = False

    def poll_timeout_ms(self, limit_ms: int) -> int:
        """Return the longest wait for the next message: `limit_ms`, or less if a pause of snapshots ends sooner."""
        if not self._snapshots.busy:
            return limit_ms
        left_ms = math.ceil((self._paused_until_s - time.perf_counter()) * 1_000)
        return min(left_ms, limit_ms) if left_ms > 0 else limit_ms
