"""The runners of a worker. They are started when jobs wait for them, and dismissed when they have been idle."""

import asyncio
import os
import sys
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from zkv.core.apps.queues.endings import Ending, Way, ending_after_exit
from zkv.errors import StartError
from zkv.worker.log import LOG, log_failure
from zkv.worker.program import Program
from zkv.worker.runner_process import RunnerProcess, Work
from zkv.worker.settings import Settings

_PATIENCE_S: Final = 0.05  # a job waits this long for a busy runner, before a further one is started
_IDLE_S: Final = 60.0
_FAILED_STARTS_MAX: Final = 3  # in a row; a single one can come from a kill or a brief lack of memory
_SUSPECTS_MAX: Final = 8  # coroutines that run alone at a time
_CULPRITS_MAX: Final = 100  # jobs of which the worker remembers that they have ended a process


@dataclass
class _Kind:
    """Runners that each take `slots` jobs at a time, and the jobs that wait for one of them."""

    is_async: bool
    slots: int
    runners_max: int
    idle_s: float = _IDLE_S
    runners_min: int = 0
    failed_starts: int = 0
    runners: list[RunnerProcess] = field(default_factory=list)
    waiting: deque[Work] = field(default_factory=deque)


class Pool:
    """Runs claimed jobs, and calls `finish` once for each. `busy` counts those for which it has not done so yet.

    It calls `wake` after each change. `failure` is set if runners cannot start.
    """

    def __init__(
        self, settings: Settings, program: Program, finish: Callable[[Any, Ending], None], wake: Callable[[], None]
    ) -> None:
        self.busy = 0
        self.failure: StartError | None = None
        self._settings = settings
        self._program = program
        self._finish = finish
        self._wake = wake
        self._loop = asyncio.get_running_loop()
        self._coroutines = _Kind(is_async=True, slots=program.concurrency, runners_max=1)
        self._functions = _Kind(is_async=False, slots=1, runners_max=program.concurrency)
        self._suspects = _Kind(is_async=True, slots=1, runners_max=_SUSPECTS_MAX, idle_s=0)
        self._kinds = self._coroutines, self._functions, self._suspects
        has_coroutines = any(callee.is_async for callee in program.callees.values())
        (self._coroutines if has_coroutines else self._functions).runners_min = 1 if program.callees else 0
        self._culprits = deque[str](maxlen=_CULPRITS_MAX)
        self._timer: asyncio.TimerHandle | None = None
        self._is_stopping = False

    @property
    def runners(self) -> list[RunnerProcess]:
        """The runners that have not exited."""
        return [runner for kind in self._kinds for runner in kind.runners]

    @property
    def idle_slots(self) -> int:
        """The number of jobs to claim. It is 0 until a runner has shown that it can start."""
        if self._is_stopping or not any(runner.has_started for runner in self.runners):
            return 0
        return self._program.concurrency - self.busy

    def add(self, jobs: list[Any]) -> None:
        """Run these jobs, or give them back during a stop."""
        self.busy += len(jobs)
        now_s = self._loop.time()
        for job in jobs:
            callee = self._program.callee_of(job)
            kind = self._functions
            if callee.is_async:
                kind = self._suspects if job.record.id in self._culprits else self._coroutines
            kind.waiting.append(Work(job, callee, now_s))
        self.advance()

    def advance(self) -> None:
        """Pass waiting jobs to runners, and start and dismiss runners."""
        for kind in self._kinds:
            if self._is_stopping:
                self._wind_down(kind)
            else:
                self._assign(kind)
                self._grow(kind)
                self._shrink(kind)

    def stop(self) -> None:
        """Begin no further job. Each runner exits after its last one."""
        self._is_stopping = True
        self._changed()

    def interrupt(self) -> None:
        """Kill the runners, and give their jobs back."""
        for runner in self.runners:
            if runner.running:
                runner.interrupt()

    def revoke(self, job: Any) -> None:
        """End a job that another worker has taken, unless it has ended."""
        self._loop.call_soon(self._revoke, job)

    def _revoke(self, job: Any) -> None:
        for kind in self._kinds:
            for work in [work for work in kind.waiting if work.job is job]:
                kind.waiting.remove(work)
                self._end_revoked(work)
            for runner in kind.runners:
                runner.revoke(job)
        self._changed()

    def reap(self) -> None:
        """Handle the exits of child processes."""
        for kind in self._kinds:
            for runner in [runner for runner in kind.runners if runner.has_exited()]:
                self._on_exit(kind, runner)
        if os.getpid() == 1:
            _reap_orphans({runner.pid for runner in self.runners})
        self._changed()

    def _changed(self) -> None:
        self.advance()
        self._wake()

    def _assign(self, kind: _Kind) -> None:
        """The first runners get the jobs, so that the last ones become idle if they are not needed."""
        for runner in kind.runners:
            count = min(kind.slots - len(runner.running), len(kind.waiting))
            if count and runner.has_started and not runner.is_ending and not runner.has_exited():
                runner.send([kind.waiting.popleft() for _ in range(count)])

    def _grow(self, kind: _Kind) -> None:
        """Start runners for the waiting jobs. Their number at most doubles, because each start is an import."""
        wanted = kind.runners_min
        if kind.waiting:
            started = sum(runner.has_started for runner in kind.runners)
            wanted = 1
            if started and self._has_passed(kind.waiting[0].claimed_s + _PATIENCE_S):
                wanted = started + min(len(kind.waiting), max(started, os.cpu_count() or 1))
        while len(kind.runners) < min(wanted, kind.runners_max) and self.failure is None:
            try:
                kind.runners.append(
                    RunnerProcess(self._settings, partial(self._on_reports, kind), is_async=kind.is_async)
                )
            except OSError as error:
                self._on_failed_start(kind, error)

    def _shrink(self, kind: _Kind) -> None:
        for runner in kind.runners[kind.runners_min :]:
            is_idle = runner.has_started and not runner.running and not runner.is_ending
            if is_idle and self._has_passed(runner.used_s + kind.idle_s):
                runner.dismiss()

    def _wind_down(self, kind: _Kind) -> None:
        while kind.waiting:
            self._end(kind.waiting.popleft(), Ending(Way.RELEASED))
        for runner in kind.runners:
            if not runner.has_started:  # it can be waiting for the cluster
                runner.interrupt()
            elif not runner.running and not runner.is_ending:
                runner.dismiss()

    def _has_passed(self, time_s: float) -> bool:
        """Whether this time has come. If not, `advance` runs again by then."""
        if time_s <= self._loop.time():
            return True
        if self._timer is None or time_s < self._timer.when():
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._loop.call_at(time_s, self._on_timer)
        return False

    def _on_timer(self) -> None:
        self._timer = None
        self._changed()

    def _on_reports(self, kind: _Kind, reports: list[tuple[Work, Ending]]) -> None:
        if not reports:
            kind.failed_starts = 0
        for work, ending in reports:
            if work.is_revoked:
                self._end_revoked(work)
            else:
                self._end(work, ending)
        self._changed()

    def _on_exit(self, kind: _Kind, runner: RunnerProcess) -> None:
        left = runner.close()
        kind.runners.remove(runner)
        cause = runner.cause()
        if not runner.has_started and cause is not None:
            self._on_failed_start(kind, cause)
        ending = ending_after_exit(cause, len(left))
        if left and ending is None:
            LOG.warning(
                "%d jobs run again, each alone, because one of them has ended their process: %s", len(left), cause
            )
        for work in left:
            if work.is_revoked:
                self._end_revoked(work)
            elif ending is None:
                self._suspects.waiting.append(work)
            else:
                self._end_without_report(work, ending)

    def _end_revoked(self, work: Work) -> None:
        cause = "this worker has lost its lease, and another one has taken the job"
        LOG.warning("job %s of %s was ended: %s", work.job.record.reference, work.callee.title, cause)
        self._end(work, Ending(Way.COMMITTED))

    def _end_without_report(self, work: Work, ending: Ending) -> None:
        record = work.job.record
        if ending.way is Way.RELEASED:
            LOG.info("job %s of %s is given back", record.reference, work.callee.title)
        else:
            log_failure(f"job {record.reference} of {work.callee.title}", record.attempts, ending.error)
            self._culprits.append(record.id)
        self._end(work, ending)

    def _on_failed_start(self, kind: _Kind, cause: Exception) -> None:
        kind.failed_starts += 1
        if kind.failed_starts >= _FAILED_STARTS_MAX:
            self.failure = StartError(f"no job can run: {cause} at its start", advice="see its output")

    def _end(self, work: Work, ending: Ending) -> None:
        self.busy -= 1
        self._finish(work.job, ending)


def _reap_orphans(runners: set[int]) -> None:
    """Collect the exits of the programs that jobs have left, which process 1 of a container inherits."""
    if sys.platform == "linux":
        with suppress(ChildProcessError):
            while (
                child := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            ) and child.si_pid not in runners:
                os.waitpid(child.si_pid, 0)
