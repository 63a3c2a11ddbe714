"""The processes of a run with gateways: the gateways, and the program of their clients."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from zkv.lab.loads.driver import Refused
from zkv.lab.loads.load import Load, WrongReply
from zkv.lab.sim.environment.world import SECOND, InvariantViolation, World
from zkv.lab.sim.gateways.drivers import SimDriver
from zkv.lab.sim.gateways.gateway import SimGateway
from zkv.lab.sim.gateways.program import Program
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.report import Report

_STEP_US = 300 * SECOND  # longer than any wait of a load


class GatewayProcesses:
    """Creates `count` gateways and the process of their clients, and runs coroutines in the latter.

    `new_process` creates a simulated process with a native client. `protocols` and `has_modes` go to each `SimGateway`.
    """

    def __init__(
        self,
        world: World,
        report: Report,
        new_process: Callable[[str], SimClient],
        count: int,
        protocols: Sequence[str],
        *,
        has_modes: bool = False,
    ) -> None:
        self._world = world
        self._report = report
        self.gateways = [
            SimGateway(new_process(f"gateway{number}"), report.fail, protocols, has_modes=has_modes)
            for number in range(1, count + 1)
        ]
        self.program = Program(new_process("loads"), report.fail)
        self.driver = SimDriver(self.program, self.gateways, world.rng("drivers"))

    def wait_until_serving(self) -> None:
        """Run the world until all gateways accept connections. Raises InvariantViolation."""
        if not self._world.run(self._world.now_us + _STEP_US, self._all_serve):
            raise InvariantViolation("the gateways have not started")

    def _all_serve(self) -> bool:
        return all(gateway.is_serving for gateway in self.gateways)

    def begin[T](self, coroutine: Coroutine[Any, Any, T]) -> "asyncio.Task[T]":
        """Start a task in the program of the clients."""
        return self.program.loop.create_task(coroutine)

    def complete[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the program of the clients, and return its result when it has ended."""
        return self.wait_for(self.begin(coroutine))

    def wait_for[T](self, task: "asyncio.Task[T]") -> T:
        """Run the world until the task has ended, and return its result.

        Raises InvariantViolation after 300 simulated seconds, or if the task has raised WrongReply or Refused.
        """
        if not task.done() and not self._world.run(self._world.now_us + _STEP_US, task.done):
            raise InvariantViolation(f"the loads of the gateways have not ended within {_STEP_US // SECOND} s")
        try:
            return task.result()
        except (WrongReply, Refused) as error:
            raise InvariantViolation(str(error)) from error

    def report_unhandled_errors(self) -> None:
        """Let the finished tasks of all processes report the exceptions that no caller has retrieved."""
        for program in (*self.gateways, self.program):
            program.loop.forget_finished()

    def end(self, loads: Sequence[Load]) -> None:
        """End all processes, and add the outcomes of the loads to the report."""
        for program in (*self.gateways, self.program):
            program.kill()
        for load in loads:
            self._report.outcomes |= {f"{load.name} {outcome}": count for outcome, count in load.counts.items()}
