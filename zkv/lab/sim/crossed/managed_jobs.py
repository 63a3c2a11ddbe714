"""The crossed load of dated jobs that are cancelled, replaced and paused, while each new worker has other limits.

The transactions that queue, cancel or run a job also count that in a *ledger*. It is in the table of the queue, so a
restore takes both back to one moment. In the end, each queued job must have run or have been cancelled, exactly once.

The load adds wrong clocks and restores of the queue. No job may start early or in a pause.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from random import Random
from typing import Final

from zkv import limits
from zkv.core.apps.queues.dispatcher import Dispatcher
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.queues.rows import is_clock, shifted_row
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks import pauses
from zkv.core.apps.tasks.held import TaskJob
from zkv.core.apps.tasks.jobs import TaskJobs
from zkv.core.apps.tasks.options import task_options
from zkv.core.apps.tasks.source import task_sources
from zkv.core.apps.tasks.stored_job import StoredJob
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.read_views.ranges import take_snapshot
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import apps
from zkv.core.shard.atomic_batch import CheckVersion, PutWithTtl, RaiseVersion
from zkv.core.shard.commands import Increment, Put
from zkv.errors import NoSuchTable, SnapshotGone, ZkvError
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place, Shard
from zkv.lab.sim.crossed.restores import restore_rows
from zkv.lab.sim.crossed.scene import Event, Moment, Scene, Table
from zkv.lab.sim.crossed.tasks import is_caused_by_faults
from zkv.lab.sim.processes.operation import SimOperation
from zkv.lab.sim.worker import SimWorker

MANAGED_JOBS: Final = "managed jobs"
_APP: Final = "desk"
_ROWS: Final = TaskRows(_APP, "default")
_LEDGER: Final = apps.app_prefix(_APP) + b"x.ledger/"
_QUEUED, _RAN, _CANCELLED, _LAST = (_LEDGER + kind for kind in (b".queued ", b".ran ", b".cancelled ", b".last "))
_PLACES: Final = (Place(apps.TABLE),)
_options: Final = partial(task_options, "remind", max_attempts=1_000, backoff_s=0.001)
_RELEASES: Final = (_options(), _options(), _options(concurrency=1), _options(concurrency=2, rate="8/s"))
_LEASE_MS: Final = 900
_DAY_S: Final = 86_400
_EARLY_MS: Final = 100  # monotonic clocks drift between two comparisons


class ManagedJobs:
    """It implements `scene.Load`. The data of a job is its date and a number."""

    def __init__(self, scene: Scene, uses: Sequence[str]) -> None:
        del uses
        self._scene = scene
        self._rng = rng = scene.world.rng(MANAGED_JOBS)
        self._client = scene.testbed.new_program("jobs")
        clock = self._client.clock
        sizes = rng.choice([2, 100]), rng.choice([1, 200])
        self._around = Surroundings(
            clock.now_ms, rng.random, rng.randbytes, *sizes, wall_ms=lambda: int(clock.wall_s() * 1_000)
        )
        self._producers = [TaskJobs(_APP, options, self._around) for options in _RELEASES]
        self._is_stopping = False
        self._is_restoring = False
        self._loops: list[SimOperation] = []
        self._workers: list[SimWorker] = []  # the last two are alive
        self._hurried: set[bytes | None] = set()  # the jobs for which `run_now` was called
        self._claims: list[int] = []  # their versions
        self._pauses: list[range] = []  # the versions during each

    @property
    def events(self) -> Mapping[str, Event]:
        """The events that need the clients' clock, or the rows of the queue."""
        return {matrix.WRONG_CLOCK: self._skew_clock, matrix.RESTORE: self._restore}

    def prepare(self) -> None:
        """Create the table, which a split divides between the queue and the ledger."""
        creation = partial(admin.create_table, apps.TABLE, partitioner="range", delimiter="/")
        self._scene.tables[apps.TABLE] = Table(creation, [_LEDGER], excluded=(matrix.DROP, matrix.EVICTION))
        self._scene.complete("the creation of the table", self._scene.create_table(apps.TABLE, self._rng))

    def start(self) -> None:
        """Start two producers, the deployments and an operator."""
        steps = (self._change_jobs, 200), (self._change_jobs, 200), (self._deploy, 2_000), (self._pause, 3_000)
        self._loops = [self._start(self._repeat(step, pause_ms)) for step, pause_ms in steps]

    def stop(self) -> None:
        """Begin no further change."""
        self._is_stopping = True

    def check(self) -> None:
        """Wait for the last job, and check the ledger."""
        scene = self._scene
        scene.wait("the last change of jobs", lambda: not any(loop.is_running for loop in self._loops))
        rows = {key: value for key, _, value in scene.complete("the wait for the last job", self._final_rows())}
        for job in sorted({key.partition(b" ")[2] for key in rows if key.startswith((_QUEUED, _RAN, _CANCELLED))}):
            queued, ran, cancelled = (int(rows.get(kind + job, 0)) for kind in (_QUEUED, _RAN, _CANCELLED))
            if queued != 1 or ran + cancelled != 1:
                scene.report.fail(f"the ledger of job {job!r} has {queued=}, {ran=} and {cancelled=}")
        for name, kind in (("ran", _RAN), ("cancelled", _CANCELLED)):
            scene.report.outcomes[f"jobs {name}"] = sum([key.startswith(kind) for key in rows])
        if any(claim in pause for pause in self._pauses for claim in self._claims):
            scene.report.fail("a job was claimed in a paused queue")
        for worker in self._workers:
            worker.kill()
            for error in (*worker.errors, *worker.lost):
                if not _is_expected(error):
                    scene.report.fail(f"a worker has met {error!r}")

    def end(self) -> None:
        """The load holds nothing."""

    def _start(self, steps: Steps[object]) -> SimOperation:
        return SimOperation(self._scene.world, self._client, steps, self._deadline_ms, self._stall_ms)

    def _deadline_ms(self) -> int:
        return self._scene.lengthened_ms(self._rng.choice([200, 2_000]))

    def _stall_ms(self) -> int:
        return self._rng.choice([30, 30, 30, _LEASE_MS]) if self._rng.random() < 0.03 and not self._is_stopping else 0

    def _true_ms(self) -> int:
        return int(self._scene.world.wall_s() * 1_000)

    def _repeat(self, step: Callable[[], Steps[None]], pause_ms: int) -> Steps[None]:
        while not self._is_stopping:
            with _despite_faults():
                yield from step()
            yield Pause(self._rng.randrange(pause_ms) / 1_000)

    def _change_jobs(self) -> Steps[None]:
        transaction = TransactionBuffer()
        with self._scene.coverage.using(MANAGED_JOBS, _PLACES):
            for _ in range(self._rng.randint(1, 3)):
                yield from self._change_job(str(self._rng.randrange(8)), transaction)
            if self._rng.random() < 0.8:
                yield from transaction.run_commit()
                self._scene.on_moment(Moment.ACKNOWLEDGED, _PLACES)

    def _change_job(self, job_id: str, transaction: TransactionBuffer) -> Steps[None]:
        """Perhaps cancel or hurry the job with this id. Then queue another one, if the id is free."""
        rng, last_key = self._rng, _LAST + job_id.encode()
        stored = StoredJob(_ROWS, _RELEASES[0].job_id(job_id), transaction)
        last = yield from transaction.get(apps.TABLE, last_key, check=True)
        if rng.random() < 0.1:
            self._hurried.add(last)
            yield from stored.run_now(self._around.wall_ms())
        elif rng.random() < 0.3 and (yield from stored.cancel()):
            transaction.write(apps.TABLE, Increment(_CANCELLED + (last or b""), 1))
        at_ms = rng.choice([None, *[self._true_ms() + wait_ms for wait_ms in (-100, 300, 1_000, 4_000)]])
        data, jobs = b"%d %d" % (at_ms or 0, self._scene.now_ns()), rng.choice(self._producers)
        if (
            yield from jobs.enqueue(data, key=rng.choice("ab"), id=job_id, at_ms=at_ms, transaction=transaction)
        ).is_new:
            transaction.write(apps.TABLE, Put(last_key, data))
            transaction.write(apps.TABLE, Increment(_QUEUED + data, 1))

    def _deploy(self) -> Steps[None]:
        """Kill the older worker, and start one of any release."""
        for worker in self._workers[-2:-1]:
            worker.kill()
        known, lease_s = [self._rng.choice(_RELEASES)], self._scene.lengthened_ms(_LEASE_MS) / 1_000
        sources = task_sources(_APP, known, ["default"], self._around, host="jobs", pid=1, slots=3, lease_s=lease_s)
        self._workers.append(SimWorker(Dispatcher(sources), 3, self._run, self._start))
        yield Pause(lease_s / 2)

    def _pause(self) -> Steps[None]:
        with _despite_faults():
            yield from pauses.pause(_ROWS)
            pause = yield from result_of(ops.get_entry(_ROWS.pause_key, table=apps.TABLE))
            yield Pause(self._rng.choice([0.1, 0.5]))
            if pause is not None:
                results = yield _ROWS.batch(CheckVersion(_ROWS.pause_key, pause.version), Put(_ROWS.order_key, b""))
                self._pauses += [range(pause.version, results[1])] if results else []
        yield from pauses.resume(_ROWS)

    def _run(self, job: TaskJob) -> Steps[Ending]:
        self._claims.append(job.token)
        early_ms = int(job.data.split()[0]) - self._true_ms()
        if early_ms > _EARLY_MS and job.data not in self._hurried:
            self._scene.report.fail(f"the job {job.data!r} has started {early_ms} ms before its date")
        yield Pause(self._rng.choice([0, 0.05, 0.2]))
        if self._rng.random() < 0.2:
            return Ending(self._rng.choice([Way.RETRY, Way.RELEASED]))
        with _despite_faults():
            transaction = TransactionBuffer()
            transaction.write(apps.TABLE, Increment(_RAN + job.data, 1))
            self._producers[0].acknowledge(job, None, transaction)
            yield from transaction.run_commit()
            return Ending(Way.COMMITTED)
        return Ending(Way.POSTPONED, delay_ms=200)

    def _final_rows(self) -> Steps[list[ScanRow]]:
        while True:
            with _despite_faults():
                yield from pauses.resume(_ROWS)
                rows = yield from _backup()
                if not any(key.startswith(_ROWS.body_key("")) for key, _, _ in rows):
                    return rows
            yield Pause(0.5)

    def _skew_clock(self, scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
        """Set the clock of the clients or of one server wrong for a while, unless one is wrong already."""
        servers = scene.cluster.servers()
        if any(process.clock.ahead_s for process in (self._client, *servers)):
            return
        clock = self._client.clock if rng.random() < 0.7 else rng.choice(servers).clock
        with scene.coverage.occurring(matrix.WRONG_CLOCK, [shard]) as occurrence:
            clock.ahead_s = rng.choice([60, _DAY_S, -_DAY_S])
            yield Pause(rng.choice([0.5, 2]))
            clock.ahead_s, occurrence.took_effect = 0, True

    def _restore(self, scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
        """Take a backup, and soon restore it under the running workers. Its estimates of dates can be a day off."""
        if self._is_restoring:
            return
        self._is_restoring = True
        with _despite_faults():
            saved = yield from _backup()
            queue_ms, error_ms = (yield from _ROWS.read_now_ms()), rng.choice([0, 1_000, -1_000]) * _DAY_S
            writes = [_restored(key, value, queue_ms, error_ms) for key, _, value in saved]
            version = max([version for _, version, _ in saved], default=0) + 2**32
            yield Pause(rng.choice([0, 0.5]))
            yield from restore_rows(scene, shard.table, [RaiseVersion(_LEDGER, version), *writes], rng)
        self._is_restoring = False


def _backup() -> Steps[list[ScanRow]]:
    snapshot = yield from take_snapshot(apps.TABLE)
    rows = yield from snapshot.pages(apps.app_prefix(_APP)).all()
    yield from snapshot.close()
    return rows


def _restored(key: bytes, value: bytes, queue_ms: int, error_ms: int) -> Put | PutWithTtl:
    if is_clock(key):
        return PutWithTtl(key, value, limits.TTL_MS_MAX - queue_ms)
    if key.startswith(_ROWS.workers.start):
        return PutWithTtl(key, value, _LEASE_MS)
    if _ROWS.dated(key) or _ROWS.dated(_ROWS.timed.start + value):
        return Put(*shifted_row(key, value, error_ms))
    return Put(key, value)


def _is_expected(error: ZkvError) -> bool:
    return is_caused_by_faults(error) or isinstance(error, NoSuchTable | SnapshotGone)


@contextmanager
def _despite_faults() -> Iterator[None]:
    try:
        yield
    except ZkvError as error:
        if not _is_expected(error):
            raise
