"""Flushes the log in a separate thread, so that the event loop does not wait for the disk.

The loop submits an encoded batch and continues. `fileno` becomes readable when the flush has finished; the loop polls
it with its sockets. The loop keeps at most one batch in flight and collects later entries for the next one.
`InlineFlusher` has the same interface and flushes in `submit`.

Measured with two cores and ext4 on a virtio disk. Each batch has 64 entries of 130 bytes. The loop computes for 0.2 ms
and then polls. The times run from `submit` until the loop sees the end of the flush; they vary by a third.

    variant                               flushes/s   p50 / p99 in ms
    inline                                2,400       0.36 / 1.1   (blocks the loop for 0.15 ms per flush)
    thread, switch interval 5 ms             44       0.51 / 750   (Python's default)
    thread, switch interval 1 ms            850       0.53 / 13
    thread, switch interval 0.2 ms        1,450       0.60 / 4.2
    thread, switch interval 0.02 ms         720       0.45 / 6.6
    kernel AIO fdatasync, no thread         310       4.0  / 7.5   (its kernel worker waits for the loop's core)
    separate process                      2,200       0.24 / 8.0

With an idle loop, all variants take 0.11-0.19 / 0.4-1.5 ms. With the default interval, a thread that waits for the GIL
starves: each socket call releases the GIL for a moment, which restarts the 5 ms. Hence SWITCH_INTERVAL_S.

A shared disk stalls for 20 to 150 ms every few seconds. An inline flush would then also delay reads, which need no
disk. With several active clients, the thread therefore flushes while the loop waits for it, for at most WAIT_S. That
costs 45 us of processor time and 0.1 ms per flush (three processes at once), but a stall delays only writes. A
client that sends only a few requests a second does not count as active, so a stall can delay its reads.

Bulk writes and their compactions can stall a disk for seconds, which would cost a blocked loop its leaderships. So the
thread also flushes for CALM_AFTER_S after each sign of a busy disk: a large batch, a checkpoint or a stalled flush.
"""

import sys
import threading
import time
from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Protocol

from zkv.core.latency_histogram import RecentLatencies
from zkv.errors import StorageError
from zkv.net.wakeup import WakeupEvent
from zkv.storage.errors import FlushFailed
from zkv.storage.log import Log

SWITCH_INTERVAL_S = 0.0002  # how long the flush thread waits before it requests the GIL; see above
INLINE_BELOW_S = 0.001
WAIT_S = 0.002
CALM_AFTER_S = 30.0
STALL_S = 0.05
LARGE_BATCH_BYTES = 64 * 1024
_AVERAGED_FLUSHES = 16


class Flush(Protocol):
    """Interface of both flushers. Each call returns a ticket, numbered from 1. Calls finish in order."""

    latencies: RecentLatencies  # the durations of the log's writes
    has_other_clients: bool  # several clients are active, so a stalled flush must not block the loop

    def submit(self, payload: bytes) -> int:
        """Start to write and flush one encoded batch (`Log.encode`), and return its ticket for `done`."""
        ...

    def submit_checkpoint(self, payload: bytes) -> int:
        """Start to write a checkpoint with one encoded batch (`Log.checkpoint`), and return its ticket for `done`."""
        ...

    def fileno(self) -> int:
        """Return a file descriptor that is readable if a call has finished since the last `done`; see `signal`."""
        ...

    def signal(self) -> None:
        """Make `fileno` readable if a flush inside `submit` has finished. Call this before waiting for `fileno`.

        Such a flush does not signal by itself, because the owner usually calls `done` before it waits.
        """
        ...

    def done(self) -> int:
        """Return the highest ticket that is on disk. Raises the error of a failed call: DiskFull, FlushFailed."""
        ...

    def close(self) -> None:
        """Finish all submitted calls and release everything but the log. Raises the error of a failed call."""
        ...


class InlineFlusher:
    """Flushes in `submit`, which blocks the loop."""

    def __init__(self, log: Log) -> None:
        self.latencies = RecentLatencies()
        self.has_other_clients = False  # ignored
        self._log = log
        self._wakeup = WakeupEvent()
        self._submitted = 0
        self._done = 0
        self._error: StorageError | None = None

    def submit(self, payload: bytes) -> int:
        return self._run(self._log.write, payload)

    def submit_checkpoint(self, payload: bytes) -> int:
        return self._run(self._log.checkpoint, payload)

    def fileno(self) -> int:
        return self._wakeup.fileno()

    def signal(self) -> None:
        """Do nothing, because each call has set the event already."""

    def done(self) -> int:
        self._wakeup.clear()
        if self._error is not None:
            error, self._error = self._error, None
            raise error
        return self._done

    def close(self) -> None:
        self._wakeup.close()
        if self._error is not None:
            raise self._error

    def _run(self, job: Callable[[bytes], None], payload: bytes) -> int:
        self._submitted += 1
        if self._error is None:
            started_s = time.perf_counter()
            try:
                job(payload)
                self._done = self._submitted
                if job == self._log.write:
                    self.latencies.total.add(time.perf_counter() - started_s)
            except StorageError as error:
                self._error = error
        self._wakeup.set()
        return self._submitted


class Flusher:
    """Flushes in a separate thread, which needs the GIL only between file calls.

    If recent flushes took less than `inline_below_s` and none is in flight, `submit` flushes in the calling thread.
    Such a flush is cheaper than a thread switch, above all at p99 (see the module docstring). With 0 the thread always
    flushes. With `has_other_clients` or a busy disk, the thread flushes and `submit` waits for at most WAIT_S.

    After a failed call, `done` raises its error. Calls submitted after the failed one are dropped, since the log must
    have no gaps. After DiskFull the owner submits them again, beginning with the failed one.
    """

    def __init__(
        self, log: Log, *, inline_below_s: float = 0.0, clock: Callable[[], float] = time.perf_counter
    ) -> None:
        self.latencies = RecentLatencies()
        self.has_other_clients = False
        self._log = log
        self._inline_below_s = inline_below_s
        self._clock = clock
        self._wakeup = WakeupEvent()
        self._wakeup_is_set = False
        self._wakeup_lock = threading.Lock()  # the event and its flag change together
        self._needs_signal = False  # a flush in `submit` has ended since the last `done`
        self._jobs: SimpleQueue[tuple[Callable[[bytes], None], bytes, int, bool] | None] = SimpleQueue()
        self._awaited: SimpleQueue[int] = SimpleQueue()  # finished tickets for which `submit` waits or has waited
        self._waits_for = 0  # the ticket for which `submit` waits now; its end needs no wakeup
        self._submitted = 0
        self._done = 0
        self._cost_s = 0.0
        self._busy_until_s = 0.0  # 0: the disk is calm
        self._error: StorageError | None = None
        self._dropped_up_to = 0  # calls up to this ticket are not executed
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        self._thread = threading.Thread(target=self._run, name="flush", daemon=True)
        self._thread.start()

    @property
    def cost_s(self) -> float:
        """The average duration of recent flushes, in seconds. Each counts for at most twice `inline_below_s`."""
        return self._cost_s

    def submit(self, payload: bytes) -> int:
        return self._submit(self._log.write, payload)

    def submit_checkpoint(self, payload: bytes) -> int:
        return self._submit(self._log.checkpoint, payload, is_long=True)

    def fileno(self) -> int:
        return self._wakeup.fileno()

    def signal(self) -> None:
        if self._needs_signal:
            self._needs_signal = False
            self._wake()

    def done(self) -> int:
        self._needs_signal = False
        if self._wakeup_is_set:
            with self._wakeup_lock:
                self._wakeup_is_set = False
                self._wakeup.clear()
        if self._error is not None:
            error = self._error
            self._dropped_up_to = self._submitted
            self._error = None
            raise error
        return self._done

    def close(self) -> None:
        self._jobs.put(None)
        self._thread.join()
        self._wakeup.close()
        if self._error is not None:
            raise self._error

    def _submit(self, job: Callable[[bytes], None], payload: bytes, *, is_long: bool = False) -> int:
        idle = self._done == self._submitted  # the thread does not use the log
        self._submitted += 1
        is_short = idle and not is_long and self._cost_s < self._inline_below_s
        if is_long or len(payload) >= LARGE_BATCH_BYTES:
            self._busy_until_s = self._clock() + CALM_AFTER_S
        if is_short and not self.has_other_clients and not (self._busy_until_s and self._is_disk_busy()):
            self._needs_signal = True
            self._execute(job, payload, self._submitted)
        elif is_short:
            self._run_and_wait(job, payload, self._submitted)
        else:
            self._jobs.put((job, payload, self._submitted, False))
        return self._submitted

    def _is_disk_busy(self) -> bool:
        if self._clock() >= self._busy_until_s:
            self._busy_until_s = 0.0
        return bool(self._busy_until_s)

    def _run_and_wait(self, job: Callable[[bytes], None], payload: bytes, ticket: int) -> None:
        self._waits_for = ticket
        self._jobs.put((job, payload, ticket, True))
        try:
            while self._awaited.get(timeout=WAIT_S) < ticket:
                continue  # an earlier ticket: its wait has timed out
        except Empty:
            pass  # the loop polls `fileno`
        # The thread stores its result before it reads `_waits_for`. Here the order is the reverse, so one side signals.
        self._waits_for = 0
        if self._done == ticket or self._error is not None:
            self._needs_signal = True

    def _run(self) -> None:
        while (call := self._jobs.get()) is not None:
            job, payload, ticket, is_awaited = call
            if self._error is None and ticket > self._dropped_up_to:
                self._execute_and_wake(job, payload, ticket)
            if is_awaited:
                self._awaited.put(ticket)

    def _execute_and_wake(self, job: Callable[[bytes], None], payload: bytes, ticket: int) -> None:
        try:
            self._execute(job, payload, ticket)
        finally:
            if ticket != self._waits_for:
                self._wake()

    def _execute(self, job: Callable[[bytes], None], payload: bytes, ticket: int) -> None:
        started_s = self._clock()
        try:
            job(payload)
            if job == self._log.write:
                took_s = self._clock() - started_s
                self.latencies.total.add(took_s)
                if took_s >= STALL_S:
                    self._busy_until_s = started_s + took_s + CALM_AFTER_S
                cost_s = min(took_s, 2 * self._inline_below_s)  # limit the weight of one stall
                self._cost_s += (cost_s - self._cost_s) / _AVERAGED_FLUSHES
            self._done = ticket
        except StorageError as error:
            self._error = error
        except OSError as error:
            self._error = FlushFailed(str(error))
        except BaseException as error:  # a bug: report it, or the batch would stay in flight for ever
            self._error = FlushFailed(f"{type(error).__name__}: {error}")
            raise

    def _wake(self) -> None:
        with self._wakeup_lock:
            self._wakeup_is_set = True
            self._wakeup.set()
