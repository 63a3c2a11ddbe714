"""The loop of `zkv worker` around a `Dispatcher`, on a simulated client."""

from collections.abc import Callable
from typing import Any

from zkv.core.apps.queues.dispatcher import Dispatcher
from zkv.core.apps.queues.endings import Ending
from zkv.core.client.steps import Pause, Steps
from zkv.errors import ZkvError
from zkv.lab.sim.processes.operation import SimOperation


class SimWorker:
    """Runs up to `slots` jobs at a time by `run`. `start` begins an operation, as in `SimOperation`.

    `errors` has those of the exchanges and the upkeep, and `lost` those of endings that were not stored.
    """

    def __init__(
        self,
        dispatcher: Dispatcher[Any],
        slots: int,
        run: Callable[[Any], Steps[Ending]],
        start: Callable[[Steps[object]], SimOperation],
    ) -> None:
        self.errors: list[ZkvError] = []
        self.lost: list[ZkvError] = []
        self.operations: list[SimOperation] = []
        self._dispatcher = dispatcher
        self._idle = slots
        self._run = run
        self._start = start
        self._is_exchanging = False
        for steps in dispatcher.upkeep(lambda queue, error: self.errors.append(error)):
            self._begin(steps)
        self._wake()

    def kill(self) -> None:
        """End the worker at once. Its requests in flight can still take effect."""
        for operation in self.operations:
            operation.kill()

    def _begin(self, steps: Steps[None]) -> None:
        self.operations.append(self._start(steps))

    def _wake(self) -> None:
        if not self._is_exchanging:
            self._is_exchanging = True
            self._begin(self._exchanges())

    def _exchanges(self) -> Steps[None]:
        yield Pause(0)  # jobs that end at the same moment share an exchange
        while self._dispatcher.has_work(self._idle):
            exchanged = yield from self._dispatcher.exchange(self._idle)
            self._idle -= len(exchanged.jobs)
            assert self._idle >= 0
            for job in exchanged.jobs:
                self._begin(self._attempt(job))
            for watch in self._dispatcher.watches():
                self._begin(self._watch(watch))
            self.lost += [error for _, error in exchanged.lost]
            self.errors += [error for _, error in exchanged.errors]
            if exchanged.errors:
                yield Pause(0.1)
        self._is_exchanging = False

    def _attempt(self, job: object) -> Steps[None]:
        ending = yield from self._run(job)
        self._dispatcher.finish(job, ending)
        self._idle += 1
        self._wake()

    def _watch(self, watch: Steps[None]) -> Steps[None]:
        yield from watch
        self._wake()
