"""The tasks of the app in a crossed run: producers, waiters and a schedule, with workers that stall and are killed.

A transactional job increments a row of another key group, so its commit has two phases while the app is split.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from zkv.core.apps.queues.dispatcher import Dispatcher
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.held import TaskJob
from zkv.core.apps.tasks.jobs import TaskJobs
from zkv.core.apps.tasks.options import task_options
from zkv.core.apps.tasks.source import task_sources
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Pause, Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import apps
from zkv.core.shard.commands import Increment
from zkv.errors import Conflict, LeaseLost, QuotaExceeded, ZkvError
from zkv.lab.sim.crossed.scene import Scene
from zkv.lab.sim.processes.operation import SimOperation
from zkv.lab.sim.worker import SimWorker

_APP: Final = "shop"
_EFFECTS: Final = apps.app_prefix(_APP) + b"x.effects/."
_options: Final = partial(task_options, max_attempts=1_000, backoff_s=0.001)
_TASKS: Final = {
    "book": _options("book"),
    "serial": _options("serial", concurrency=1),
    "paced": _options("paced", concurrency=2, rate="4/s"),  # it never has a transaction
    "credit": _options("credit", unique="once"),  # it has no result
    "publish": _options("publish", unique="waiting"),
    "tick": _options("tick", cron="*/2 * * * * *"),
}
_TICK_MS: Final = 2_000
_LEASE_MS: Final = 900
_BURST: Final = 4  # jobs of one task; the producer awaits them before it enqueues further ones


class AppTasks:
    """Runs from its construction until `check`."""

    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self._rng = rng = scene.world.rng("tasks")
        self._client = scene.testbed.new_program("tasks")
        clock = self._client.clock
        self._around = Surroundings(
            clock.now_ms, rng.random, rng.randbytes, rng.choice([2, 100]), wall_ms=lambda: int(clock.wall_s() * 1_000)
        )
        self._rows = TaskRows(_APP, "default")
        self._jobs = {name: TaskJobs(_APP, options, self._around) for name, options in _TASKS.items()}
        self._is_stopping = False
        self._attempts: list[TaskJob] = []
        self._states: dict[bytes, str] = {}  # that the waiters have seen, by the data of the job
        self._workers = [self._new_worker(list(_TASKS)), self._new_worker(rng.sample(list(_TASKS), 3))]
        self._killed: list[SimWorker] = []
        self._effects_allowed: dict[bytes, tuple[int, ...]] = {}  # by the data of a job with `unique`
        self._edits = self._published = 0  # the last edit, and the last one before the start of an attempt
        self._producers = [self._start(steps) for steps in (self._produce(), self._credit(), self._edit())]
        self._start(self._kill_workers())

    def _start(self, steps: Steps[object]) -> SimOperation:
        return SimOperation(self._scene.world, self._client, steps, self._deadline_ms, self._stall_ms)

    def _deadline_ms(self) -> int:
        return self._scene.lengthened_ms(self._rng.choice([200, 2_000]))

    def _stall_ms(self) -> int:
        return self._rng.choice([30, 30, 30, _LEASE_MS]) if self._rng.random() < 0.05 and not self._is_stopping else 0

    def _new_worker(self, names: list[str]) -> SimWorker:
        known, lease_s = [_TASKS[name] for name in names], self._scene.lengthened_ms(_LEASE_MS) / 1_000
        sources = task_sources(_APP, known, ["default"], self._around, host="tasks", pid=1, slots=3, lease_s=lease_s)
        return SimWorker(Dispatcher(sources), 3, self._run, self._start)

    def _kill_workers(self) -> Steps[None]:
        while not self._is_stopping:
            self._killed.append(self._workers.pop(self._rng.randrange(2)))
            self._killed[-1].kill()
            self._workers.append(self._new_worker(list(_TASKS)))
            yield Pause(self._scene.lengthened_ms(self._rng.randrange(4_000)) / 1_000)

    def _produce(self) -> Steps[None]:
        while not self._is_stopping:
            task = self._rng.choice(["book", "serial", "paced"])
            jobs, names = self._jobs[task], [f"{task} {len(self._states) + place:05}" for place in range(_BURST)]
            for name in names:
                _, is_certain = yield from _persist(partial(self._enqueue, task, name))
                if is_certain and self._rng.random() < 0.2:  # a late request could enqueue a cancelled id again
                    yield from _persist(partial(jobs.cancel, name))
            for name in names:
                status = yield from jobs.wait(name, None)
                self._states[name.encode()] = status.state
                if status.state != "cancelled" and status.result != name.encode():
                    self._scene.report.fail(f"the waiter of job {name} got {status}")

    def _credit(self) -> Steps[None]:
        """Queue each id again after its job has ended, as a repeated webhook does."""
        while not self._is_stopping:
            name = f"credit {len(self._effects_allowed)}"
            self._effects_allowed[name.encode()] = (1,)
            for _ in range(2):
                yield from _persist(partial(self._enqueue, "credit", name))
                yield from self._jobs["credit"].wait(name, None)
            yield Pause(1)

    def _edit(self) -> Steps[None]:
        """Queue one id after each edit. Its last job must begin after the last edit, and only new jobs may run."""
        while not self._is_stopping:
            for _ in range(self._rng.randint(1, _BURST)):
                yield Pause(self._rng.choice([0, 0.05, 0.2, 0.5]))
                self._edits += 1
                name = f"publish {self._edits}"
                is_new, is_certain = yield from _persist(partial(self._enqueue, "publish", name, "page"))
                if is_certain:  # a repeated call can queue a job each time
                    self._effects_allowed[name.encode()] = (0, 1) if is_new else (0,)
            yield from self._jobs["publish"].wait("page", None)
            if self._published != self._edits:
                self._scene.report.fail(f"no job has begun after edit {self._edits}, but after {self._published}")

    def _enqueue(self, task: str, name: str, job_id: str = "") -> Steps[bool]:
        transaction = TransactionBuffer() if self._rng.random() < 0.4 else None
        delay_s = 0 if task == "serial" else self._rng.choice([0, 0, 0.1])
        jobs = self._jobs[task]
        job = yield from jobs.enqueue(name.encode(), id=job_id or name, delay_s=delay_s, transaction=transaction)
        if transaction is not None:
            transaction.write(apps.TABLE, Increment(_EFFECTS, 1))
            yield from transaction.run_commit()
        return job.is_new

    def _run(self, job: TaskJob) -> Steps[Ending]:
        self._attempts.append(job)
        task, rng = job.record.task, self._rng
        if task == "publish":
            self._published = self._edits
        yield Pause(rng.choice([0, 0.05, 0.2]))
        if rng.random() < 0.2:
            return Ending(rng.choice([Way.RETRY, Way.POSTPONED, Way.RELEASED]), delay_ms=rng.choice([0, 50]))
        try:
            yield from self._check_concurrency(task)
            if task == "paced" or (task == "publish" and rng.random() < 0.5):
                return Ending(Way.DONE, result=job.data)
            transaction = TransactionBuffer()
            transaction.write(apps.TABLE, Increment(_EFFECTS + (job.data or job.record.id.encode()), 1))
            if task == "publish":
                yield from self._jobs[task].read_follow_up(job, transaction)
            self._jobs[task].acknowledge(job, None if task == "credit" else job.data or None, transaction)
            yield from transaction.run_commit()
        except ZkvError as error:
            if not is_caused_by_faults(error):
                raise
            return Ending(Way.POSTPONED, delay_ms=200)
        return Ending(Way.COMMITTED)

    def _check_concurrency(self, task: str) -> Steps[None]:
        if (limit := _TASKS[task].concurrency) is not None:
            front = yield from self._rows.front(self._rows.held, 100)
            if sum([self._rows.record(row).task == task for row in front.rows]) > limit:
                self._scene.report.fail(f"workers hold more than {limit} jobs of task {task}")

    def stop(self) -> None:
        """Begin no further burst, stall or kill."""
        self._is_stopping = True

    def check(self) -> None:
        """Wait for the last waiter and for the job of a recent tick. Then add each failure to the run's report."""
        scene, recent = self._scene, self._around.wall_ms() // _TICK_MS
        scene.wait("the wait for the jobs of tasks", lambda: not any(one.is_running for one in self._producers))
        scene.wait("the wait for a tick", lambda: max(self._ticks().values(), default=0) >= recent)
        for worker in self._workers:
            worker.kill()
        pages, _ = scene.complete("the read of effects", _persist(lambda: Scan(apps.TABLE, prefix=_EFFECTS).pages()))
        effects = {key.removeprefix(_EFFECTS): int(value) for page in pages for key, _, value in page.rows}
        for failure in self._failures(effects):
            scene.report.fail(failure)

    def _ticks(self) -> dict[str, int]:
        """The number of each job's tick, by the job's id. Only the first attempt has the time of the tick."""
        ticks: dict[str, int] = {}
        for job in self._attempts:
            if job.record.task == "tick":
                ticks.setdefault(job.record.id, (job.record.ready_ms or 0) // _TICK_MS)
        return ticks

    def _failures(self, effects: dict[bytes, int]) -> Iterator[str]:
        for name, state in self._states.items():
            if effects.get(name, 0) != (state == "done" and not name.startswith(b"paced")):
                yield f"the job {name!r} is {state}, and has taken effect {effects.get(name, 0)} times"
        for name, allowed in self._effects_allowed.items():
            if effects.get(name, 0) not in allowed:
                yield f"the unique job {name!r} has taken effect {effects.get(name, 0)} times"
        ticks = self._ticks()
        yield from [
            f"the job of a tick has taken effect twice: {one}" for one in ticks if effects.get(one.encode(), 0) > 1
        ]
        yield from [f"tick {tick} has {count} jobs" for tick, count in Counter(ticks.values()).items() if count > 1]
        serial = [job.data for job in sorted(self._attempts, key=lambda job: job.token) if job.record.task == "serial"]
        if serial != sorted(serial):
            yield f"the jobs with a concurrency of 1 were claimed in the order {serial}"
        for worker in (*self._killed, *self._workers):
            yield from [f"a worker has met {error!r}" for error in worker.errors if not is_caused_by_faults(error)]
            yield from [
                f"an ending was refused: {error!r}" for error in worker.lost if not isinstance(error, LeaseLost)
            ]


def _persist[T](attempt: Callable[[], Steps[T]]) -> Steps[tuple[T, bool]]:
    """Repeat an operation until it succeeds. Return its result, and whether the first attempt did."""
    is_first = True
    while True:
        try:
            return (yield from attempt()), is_first
        except ZkvError as error:
            if not is_caused_by_faults(error):
                raise
        is_first = False
        yield Pause(0.2)


def is_caused_by_faults(error: ZkvError) -> bool:
    """Whether the events of a crossed run explain this error."""
    return is_temporary(error) or isinstance(error, Conflict | LeaseLost | QuotaExceeded)
