"""The time by which a store decides that a document has expired. A client of an app passes that of the cluster."""

from collections.abc import Callable
from typing import Protocol

from zkv.documents.environment import Environment
from zkv.documents.store.layout.requests import Steps


class TimeOfDay(Protocol):
    """Gives the milliseconds since 1970."""

    def known_ms(self) -> int | None:
        """Return the time, or None if `read_ms` must send a request for it."""
        ...

    def read_ms(self) -> Steps[int]:
        """Return the time, after a request if one is due. Raises ZkvError if the time stays unknown."""
        ...


class EnvironmentTime:
    """The `TimeOfDay` of a process whose environment has the right time, as that of a gateway does."""

    def __init__(self, environment: Callable[[], Environment]) -> None:
        self._environment = environment

    def known_ms(self) -> int:
        """Return the time of the environment."""
        return self._environment().now_ms

    def read_ms(self) -> Steps[int]:
        """Return the time of the environment, without a request."""
        yield from ()
        return self.known_ms()


class FixedTime:
    """The `TimeOfDay` of a transaction or a pipeline. It keeps the first time that it gets from another one."""

    __slots__ = ("_ms", "_time")

    def __init__(self, time: TimeOfDay) -> None:
        self._time = time
        self._ms: int | None = None

    def known_ms(self) -> int | None:
        """Return the time, or None if `read_ms` must send a request for it."""
        if self._ms is None:
            self._ms = self._time.known_ms()
        return self._ms

    def read_ms(self) -> Steps[int]:
        """Return the same time at each call."""
        if self._ms is None:
            now_ms = yield from self._time.read_ms()
            self._ms = self._ms or now_ms  # the queries of a join run side by side
        return self._ms
