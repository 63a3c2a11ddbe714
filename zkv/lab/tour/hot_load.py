"""A read load in which most requests go to a few hot keys. It remembers the keys of recent replies."""

import random
import threading
import time
from collections import deque
from types import TracebackType
from typing import Final, Self

import zkv
from zkv.client.future import ResultFuture
from zkv.client.pipeline import Pipeline
from zkv.errors import ZkvError

HOT_SHARE: Final = 0.9  # share of the requests to the hot keys
KEPT_S: Final = 10.0  # how long answered keys are kept
_THREADS = 2
_BATCH = 32  # requests of a thread before it waits for all of them
_PAUSE_S = 0.03  # limits the load to about 2,000 gets per second, because the nodes run on the same machine


class HotKeyLoad:
    """Context manager with threads that read rows."""

    def __init__(self, client: zkv.Client, table: str, rows: dict[bytes, bytes], hot_keys: list[bytes]) -> None:
        self.requests = 0
        self.failed = 0
        self.wrong = 0  # rows that were read with a wrong value
        self._client = client
        self._table = table
        self._rows = rows
        self._keys = list(rows)
        self._hot_keys = hot_keys
        self._answered: deque[tuple[float, list[bytes]]] = deque()
        self._lock = threading.Lock()
        self._stopping = threading.Event()
        self._threads = [threading.Thread(target=self._run, args=(seed,), daemon=True) for seed in range(_THREADS)]

    def answered(self, since: float) -> list[bytes]:
        """Return the key of each correct read after `since` (`time.monotonic`), within the last KEPT_S seconds."""
        with self._lock:
            return [key for at, keys in self._answered if at > since for key in keys]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join()

    def _run(self, seed: int) -> None:
        rng = random.Random(seed)
        with self._client.pipeline() as pipeline:
            while not self._stopping.wait(_PAUSE_S):
                keys = [rng.choice(self._hot_keys if rng.random() < HOT_SHARE else self._keys) for _ in range(_BATCH)]
                self._record(keys, self._get(pipeline, keys))

    def _get(self, pipeline: Pipeline, keys: list[bytes]) -> list[bytes | ZkvError | None]:
        futures = [pipeline.get(key, table=self._table) for key in keys]
        return [_outcome(future) for future in futures]

    def _record(self, keys: list[bytes], answers: list[bytes | ZkvError | None]) -> None:
        now = time.monotonic()
        correct = [key for key, answer in zip(keys, answers, strict=True) if answer == self._rows[key]]
        failed = sum(isinstance(answer, ZkvError) for answer in answers)
        with self._lock:
            self.requests += len(keys)
            self.failed += failed
            self.wrong += len(keys) - len(correct) - failed
            self._answered.append((now, correct))
            while self._answered[0][0] < now - KEPT_S:
                self._answered.popleft()


def _outcome(future: ResultFuture[bytes | None]) -> bytes | ZkvError | None:
    try:
        return future.result()
    except ZkvError as error:
        return error
