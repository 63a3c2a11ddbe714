"""A client that reads and writes continuously, as an application would, and records the latency of each request."""

import random
import threading
import time
from types import TracebackType
from typing import NamedTuple, Self

import zkv
from zkv.errors import ZkvError

COUNTER = b"tour:visits"
_PAUSE_S = 0.002  # some hundred requests per second: most of the CPU time is left to the cluster


class RequestRecord(NamedTuple):
    """One request. Times are in seconds."""

    completed_s: float  # since the start of the measurement
    latency_s: float
    succeeded: bool


class BackgroundLoad:
    """Context manager with a thread that gets, puts and increments. A put writes the value that the key already has."""

    def __init__(self, client: zkv.Client, table: str, rows: dict[bytes, bytes], started: float) -> None:
        self.requests: list[RequestRecord] = []
        self.wrong: list[bytes] = []  # keys that were read with a wrong value
        self.increments = 0  # acknowledged
        self.unknown = 0  # increments with an unknown outcome
        self._client = client
        self._table = table
        self._rows = rows
        self._keys = list(rows)
        self._started = started
        self._rng = random.Random(7)
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="background-load", daemon=True)

    @property
    def failed(self) -> int:
        """The number of failed requests."""
        return sum(not request.succeeded for request in self.requests)

    @property
    def longest_s(self) -> float:
        """The highest latency."""
        return max((request.latency_s for request in self.requests), default=0.0)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stopping.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._stopping.wait(_PAUSE_S):
            begin = time.monotonic()
            succeeded = self._request(self._rng.choice(("get", "put", "increment")), self._rng.choice(self._keys))
            end = time.monotonic()
            self.requests.append(RequestRecord(end - self._started, end - begin, succeeded))

    def _request(self, verb: str, key: bytes) -> bool:
        """Send one get, put or increment, and return whether it ended without an error.

        A get with a wrong value is noted in `wrong`. Increments are counted in `increments`, or in `unknown` if their
        effect is unknown.
        """
        try:
            match verb:
                case "get":
                    if self._client.get(key, table=self._table) != self._rows[key]:
                        self.wrong.append(key)
                case "put":
                    self._client.put(key, self._rows[key], table=self._table)
                case _:
                    self._client.increment(COUNTER, table=self._table)
                    self.increments += 1
        except ZkvError as error:
            self.unknown += verb == "increment" and error.effect == "unknown"
            return False
        return True
