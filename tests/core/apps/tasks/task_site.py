"""An app with tasks and workers in a simulated cluster without faults."""

from collections.abc import Callable
from typing import Any

from tests.core.apps.queue_site import Site
from zkv.core.apps.queues.dispatcher import Dispatcher
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.queues.queue import WorkQueue
from zkv.core.apps.queues.settings import Policy, Surroundings
from zkv.core.apps.start import AppStart
from zkv.core.apps.tasks.held import TaskJob
from zkv.core.apps.tasks.jobs import TaskJobs
from zkv.core.apps.tasks.options import TaskOptions
from zkv.core.apps.tasks.source import task_sources
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Pause, Steps
from zkv.core.formats import apps
from zkv.lab.sim.worker import SimWorker

DONE = Ending(Way.DONE)


class TaskSite(Site):
    """`name` is the app of the current test. `runs` has the start and the job of each attempt in its `workers`."""

    def __init__(self) -> None:
        super().__init__()
        self.workers: list[SimWorker] = []
        self.runs: list[tuple[int, TaskJob]] = []
        self.do(AppStart("app", 30, self.client.clock.now_ms, self.rng.random).steps())

    def wall_ms(self) -> int:
        return int(self.client.clock.wall_s() * 1_000)

    def around(self, ahead_ms: int = 0) -> Surroundings:
        around = Surroundings(self.client.clock.now_ms, self.rng.random, self.rng.randbytes)
        return around._replace(wall_ms=lambda: self.wall_ms() + ahead_ms)

    def jobs(self, task: TaskOptions) -> TaskJobs:
        return TaskJobs(self.name, task, self.around())

    def enqueue(self, task: TaskOptions, count: int = 1, **options: Any) -> list[str]:
        puts = [self.start(self.jobs(task).enqueue(b"%d" % number, **options)) for number in range(count)]
        self.finish(*puts)
        return [put.result.id for put in puts]

    def dispatcher(self, *tasks: TaskOptions, lease_s: float = 30, ahead_ms: int = 0) -> Dispatcher[TaskJob]:
        queues, around = [task.queue for task in tasks], self.around(ahead_ms)
        return Dispatcher(task_sources(self.name, tasks, queues, around, host="h", pid=7, slots=3, lease_s=lease_s))

    def claim(self, dispatcher: Dispatcher[Any], idle: int = 100) -> list[Any]:
        """Store the endings, and claim all that `idle` slots can get now."""
        jobs: list[Any] = []
        dispatcher.look_again()
        for _ in range(100):
            if not dispatcher.has_work(idle - len(jobs)):
                return jobs
            exchanged = self.do(dispatcher.exchange(idle - len(jobs)))
            assert exchanged.errors == exchanged.lost == []
            jobs += exchanged.jobs
        raise AssertionError("the dispatcher does not come to rest")

    def work(
        self,
        dispatcher: Dispatcher[Any],
        slots: int = 4,
        run_ms: int = 0,
        end: Callable[[Any], Ending] = lambda _: DONE,
    ) -> SimWorker:
        def run(job: TaskJob) -> Steps[Ending]:
            self.runs.append((self.now_ms, job))
            if run_ms:
                yield Pause(run_ms / 1_000)
            return end(job)

        self.workers.append(SimWorker(dispatcher, slots, run, self.start))
        return self.workers[-1]

    def await_runs(self, count: int, within_ms: int = 20_000) -> None:
        end_ms = self.now_ms + within_ms
        while len(self.runs) < count:
            assert self.now_ms < end_ms, (len(self.runs), [worker.errors[:1] for worker in self.workers])
            self.pass_ms(5)

    def values(self) -> list[int]:
        return [int(job.data) for _, job in self.runs]

    def round_trips(self) -> int:
        return sum(one.round_trips for worker in self.workers for one in worker.operations)

    def as_queue(self) -> WorkQueue[bytes]:
        return WorkQueue("tasks:default", apps.TABLE, "bytes", Policy(1, 1, 0), self.around(), app=self.name)

    def kinds(self) -> set[str]:
        """The kinds of rows that the app has, except the queue's clock, its workers and the marks of tasks with ids."""
        pages = self.do(Scan(apps.TABLE, prefix=apps.app_prefix(self.name)).pages())
        keys = [row[0] for page in pages for row in page.rows if b"when/ids/" not in row[0]]
        return {key.split(b"/")[1][1:].decode() for key in keys} - {"clock", "worker"}
