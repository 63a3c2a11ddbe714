"""The running servers of a store, and what they use for an operation."""

import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import Final

import psutil

HOST: Final = "127.0.0.1"
Statistics = dict[str, float]


class Store(ABC):
    """Three servers on this machine. Clients connect to `address`."""

    address: str
    pids: Sequence[int]

    @abstractmethod
    def __init__(self, stack: ExitStack) -> None:
        """Start the servers, and wait until all are ready. They end with the stack."""

    def settle(self) -> None:
        """Reach the state that a long load would lead to."""
        return

    def counters(self) -> Statistics:
        """Return the sums so far of what only this kind of store counts."""
        return {}


class Meter:
    """Measures a store, this process and the `workers`, from its creation on."""

    def __init__(self, store: Store, workers: Sequence[int] = ()) -> None:
        self._store = store
        self._workers = workers
        self._before = self._sums()
        self._began_s = time.monotonic()

    def per_operation(self, count: int) -> Statistics:
        """Return the rate of `count` operations, and the increase of each counter for one of them."""
        rate = count / (time.monotonic() - self._began_s)
        return {"per_s": rate} | {name: (total - self._before[name]) / count for name, total in self._sums().items()}

    def _sums(self) -> Statistics:
        cpu_s = time.process_time()
        for parent in map(psutil.Process, (*self._store.pids, *self._workers)):
            for process in (parent, *parent.children(recursive=True)):
                with suppress(psutil.NoSuchProcess):
                    cpu_s += sum(process.cpu_times()[:4])  # with its ended children
        return {"cpu_us": cpu_s * 1e6} | self._store.counters()
