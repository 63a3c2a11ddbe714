"""A simulated cluster without faults, for tests of work queues."""

from typing import Any

from zkv.core.apps.queues.held_job import HeldJob
from zkv.core.apps.queues.queue import WorkQueue
from zkv.core.apps.queues.settings import Policy, Surroundings
from zkv.core.client.steps import Steps
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.lab.sim.faults.swarm import FAULT_KINDS
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.processes.operation import SimOperation
from zkv.lab.sim.run import Run


class Site:
    """A cluster, a client, and the name of the queue of the current test."""

    def __init__(self) -> None:
        run = Run(1, Plan(quiet=True, clients=1, without=FAULT_KINDS), None)
        for node in run.cluster.nodes:
            node._has_cold_rows = False  # a cold read can stall for over a second
        run.cluster.start()
        run._create_clients()
        run._create_tables()
        self.world, self.client, self.name = run.world, run.clients[0], ""
        self.rng = run.world.rng("test")

    @property
    def now_ms(self) -> int:
        return self.world.now_us // MS

    def queue(
        self, lease_ms: int = 30_000, attempts: int = 3, backoff_ms: int = 0, table: str = "jobs", clock_rate: int = 1
    ) -> WorkQueue[Any]:
        around = Surroundings(lambda: clock_rate * self.client.clock.now_ms(), self.rng.random, self.rng.randbytes)
        around = around._replace(wall_ms=lambda: self.now_ms)
        return WorkQueue(self.name, table, "json", Policy(lease_ms, attempts, backoff_ms), around)

    def start(self, steps: Steps[Any]) -> SimOperation:
        return SimOperation(self.world, self.client, steps, lambda: 5_000)

    def finish(self, *operations: SimOperation) -> None:
        end_us = self.world.now_us + 100 * SECOND
        while any(operation.is_running for operation in operations):
            assert self.world.now_us < end_us
            self.world.run(self.world.now_us + MS)

    def do(self, steps: Steps[Any]) -> Any:
        operation = self.start(steps)
        self.finish(operation)
        return operation.result

    def pass_ms(self, time_ms: int) -> None:
        self.world.run(self.world.now_us + time_ms * MS)

    def put(self, queue: WorkQueue[Any], values: range, delay_s: float = 0) -> None:
        self.finish(*[self.start(queue.put(value, delay_s, None)) for value in values])

    def held(self, queue: WorkQueue[Any]) -> HeldJob:
        self.put(queue, range(1))
        job: HeldJob = self.do(queue.claim(0))
        return job
