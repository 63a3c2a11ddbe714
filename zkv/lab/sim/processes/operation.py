"""Runs an operation of several requests (`Steps`) on a simulated client, as the runners of the real clients do."""

from collections.abc import Callable
from functools import partial
from typing import Any

from zkv.core.client.request import Request
from zkv.core.client.steps import Pause, Steps, TimeLimited, Together, Unawaited
from zkv.errors import ZkvError
from zkv.lab.sim.environment.world import MS, World
from zkv.lab.sim.processes.client import SimClient


class SimOperation:
    """One running operation. `requests` counts what it has sent. An error that it does not handle ends the run.

    `deadline_ms` gives the deadline of each request. `stall_ms` gives the time between a result and the next step; None
    ends the operation there, as if its process had died.
    """

    def __init__(
        self,
        world: World,
        client: SimClient,
        steps: Steps[object],
        deadline_ms: Callable[[], int],
        stall_ms: Callable[[], int | None] = lambda: 0,
    ) -> None:
        self.is_running = True
        self.result: object = None
        self.requests = 0
        self.round_trips = 0
        self._world = world
        self._client = client
        self._steps = steps
        self._deadline_ms = deadline_ms
        self._stall_ms = stall_ms
        self._resume(None)

    def kill(self) -> None:
        """End the operation between two steps, as if its process had died."""
        self.is_running = False
        self._steps.close()

    def _resume(self, answer: object) -> None:
        if not self.is_running:
            return
        try:
            step = self._steps.throw(answer) if isinstance(answer, ZkvError) else self._steps.send(answer)
        except StopIteration as end:
            self.is_running, self.result = False, end.value
            return
        self.round_trips += not isinstance(step, Pause | Unawaited)
        if isinstance(step, Pause):
            self._world.after(int(step.pause_s * 1_000 * MS), partial(self._answered, None))
        elif isinstance(step, TimeLimited):
            limit_ms = max(int(step.timeout_s * 1_000), 1)
            self._send_step(step.request, lambda: limit_ms)
        elif isinstance(step, Unawaited):
            self._send(step.request, self._deadline_ms(), lambda answer: None)
            self._answered(None)
        else:
            self._send_step(step, self._deadline_ms)

    def _send_step(self, step: Request[Any], deadline_ms: Callable[[], int]) -> None:
        if not isinstance(step, Together):
            self._send(step, deadline_ms(), self._answered)
            return
        answers: dict[int, object] = {}

        def add(place: int, answer: object) -> None:
            answers[place] = answer
            if len(answers) == len(step.requests):
                self._answered([answers[index] for index in sorted(answers)])

        for place, request in enumerate(step.requests):
            self._send(request, deadline_ms(), partial(add, place))

    def _send(self, request: Request[Any], deadline_ms: int, on_result: Callable[[object], None]) -> None:
        self.requests += 1
        self._client.send_admin(request, deadline_ms, on_result)

    def _answered(self, answer: object) -> None:
        stall_ms = self._stall_ms()
        if stall_ms is None:
            self.kill()
        else:
            self._world.after(stall_ms * MS, partial(self._resume, answer))
