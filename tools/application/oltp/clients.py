"""A client process: it runs the transactions of a load, and reports their outcomes and its costs."""

import asyncio
import os
import socket
import struct
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from multiprocessing.connection import Connection
from random import Random
from typing import Final, NamedTuple

import zkv
from tools.application.oltp import small_bank
from tools.application.oltp.data import Data, RolledBack
from tools.application.oltp.drivers import App, Driver, Pymongo
from tools.application.oltp.small_bank import SmallBank
from tools.application.oltp.sql import Postgres, Serializable

DRIVERS: Final[dict[str, type[Driver]]] = {
    "zkv": App,
    "gateway": Pymongo,
    "mongodb": Pymongo,
    "postgres": Postgres,
    "serializable": Serializable,
}
_COROUTINES: Final = 4  # of each process, in SmallBank
_TCP_INFO: Final = struct.Struct("=120xQQ20xI")  # Linux's bytes_acked, bytes_received and data_segs_out


class Order(NamedTuple):
    """Asks a client to run a load for `seconds`, or until it has run `most` transactions."""

    driver: str
    address: str
    load: str
    seconds: float
    most: int


class Record(NamedTuple):
    """One transaction. Its outcome is "done", "rolled back", "failed" or "unknown"."""

    name: str
    ms: float
    attempts: int
    outcome: str


class Client:
    """The state of a client process, which keeps its connections between orders."""

    def __init__(self, data: Data, timeout_s: float, seed: int) -> None:
        self._data = data
        self._timeout_s = timeout_s
        self._rng = Random(seed)
        self._drivers: dict[str, Driver] = {}
        self._banks: list[SmallBank] = []
        self._records: list[Record] = []

    def serve(self, pipe: Connection) -> None:
        """Answer each order with the costs and the records of its transactions."""
        runner = asyncio.Runner()
        while True:
            order, self._records = pipe.recv(), []
            traffic, cpu_s = _traffic(), time.process_time()
            if order.load == "smallbank":
                runner.run(self._run_small_bank(order))
            else:
                self._run(order)
            costs = {"client_ms": 1e3 * (time.process_time() - cpu_s), "trips": 0, "kib": 0}
            for (name, _), amount in (_traffic() - traffic).items():
                costs[name] += amount / 1024 if name == "kib" else amount
            pipe.send((costs, self._records))

    def _turns(self, order: Order) -> Iterator[None]:
        end_s = time.monotonic() + order.seconds
        while time.monotonic() < end_s and len(self._records) < order.most:
            yield

    def _run(self, order: Order) -> None:
        if order.driver not in self._drivers:
            self._drivers[order.driver] = DRIVERS[order.driver](order.address, self._timeout_s)
        driver = self._drivers[order.driver]
        for _ in self._turns(order):
            name, arguments = self._data.call(order.load, self._rng)
            with self._recorded(name, driver):
                driver.run(name, arguments)

    async def _run_small_bank(self, order: Order) -> None:
        async def run(bank: SmallBank) -> None:
            for _ in self._turns(order):
                name, arguments = small_bank.call(self._data, self._rng)
                with self._recorded(name, bank):
                    await bank.run(name, arguments)

        if not self._banks:
            app = zkv.AsyncApp("oltp", order.address, timeout_s=self._timeout_s)
            self._banks = [SmallBank(app) for _ in range(_COROUTINES)]
        await asyncio.gather(*map(run, self._banks))

    @contextmanager
    def _recorded(self, name: str, driver: Driver | SmallBank) -> Iterator[None]:
        outcome, attempts, began_s = "done", driver.attempts, time.monotonic()
        try:
            yield
        except RolledBack:
            outcome = "rolled back"
        except driver.errors as error:
            is_refused = getattr(error, "effect", "") == "none" or getattr(error, "sqlstate", "")
            outcome = "failed" if is_refused else "unknown"
            print(f"{name}: {error!r:.170}", file=sys.stderr)
        self._records.append(Record(name, 1e3 * (time.monotonic() - began_s), driver.attempts - attempts, outcome))


def _traffic() -> Counter[tuple[str, int]]:
    """Return the sent segments and all bytes of each TCP connection of this process."""
    traffic: Counter[tuple[str, int]] = Counter()
    for file in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError, struct.error):
            if os.readlink(f"/proc/self/fd/{file}").startswith("socket:"):
                with socket.fromfd(file, socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as copy:
                    info = copy.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
                sent, received, segments = _TCP_INFO.unpack(info)
                inode = os.fstat(file).st_ino
                traffic["trips", inode], traffic["kib", inode] = segments, sent + received
    return traffic
