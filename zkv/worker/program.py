"""The user's code as the supervisor and the runners see it. It is an app's tasks, or a function for some queues."""

from collections.abc import Mapping, Sequence
from typing import Any, Protocol

from zkv.client.aio import AsyncClient
from zkv.core.apps.queues.source import Source
from zkv.worker.attempt import Attempt


class Callee(Protocol):
    """A function that runs jobs. `name` is the same in all processes, and `title` names it in the log.

    If it `acknowledges`, the runner can finish a job in the cluster before it reports the ending.
    """

    name: str
    title: str
    is_async: bool
    acknowledges: bool
    time_limit_s: float | None

    def lend(self, job: Any) -> bytes:
        """Return what a runner needs of a claimed job."""

    def take_back(self, job: Any) -> None:
        """Note that no runner has the job any longer."""

    def attempt(self, claim: bytes) -> Attempt:
        """Return the attempt for a result of `lend`. This runs none of the user's code."""


class Program(Protocol):
    """All that one worker runs. `queues` has the names in their order of priority.

    `app_name` names the app whose upkeep the worker does, or is empty.
    """

    app_name: str
    queues: Sequence[str]
    concurrency: int

    @property
    def callees(self) -> Mapping[str, Callee]:
        """The functions by their names."""

    def sources(self) -> Sequence[Source[Any]]:
        """Return the queues for a Dispatcher."""

    def callee_of(self, job: Any) -> Callee:
        """Return the function that runs a claimed job."""

    def connect(self) -> object:
        """Connect the client of plain functions. Raises ZkvError."""

    async def connect_async(self) -> AsyncClient:
        """Connect the client of this event loop, and return it. Raises ZkvError."""
