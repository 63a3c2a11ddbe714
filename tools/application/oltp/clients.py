"""A client process: it runs the transactions of a load, and reports their outcomes and its costs."""

import os
import socket
import struct
import time
from collections import Counter
from contextlib import suppress
from random import Random
from typing import Any, Final, NamedTuple

from tools.application.oltp.data import Data, RolledBack
from tools.application.oltp.drivers import App, Driver, Pymongo
from tools.application.oltp.invariants import outcome_of
from tools.application.oltp.sql import Postgres, Serializable
from tools.harness import Bench, Figures

DRIVERS: Final[dict[str, type[Driver]]] = {
    "zkv": App,
    "gateway": Pymongo,
    "mongodb": Pymongo,
    "postgres": Postgres,
    "serializable": Serializable,
}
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
    seconds: float
    attempts: int
    outcome: str


class Client:
    """The state of a client process, which keeps its connections between orders."""

    def __init__(self, bench: Bench, data: Data, timeout_s: float, seed: int) -> None:
        self._data = data
        self._timeout_s = timeout_s
        self._rng = Random(seed)
        self._drivers: dict[str, Driver] = {}

    def serve(self, order: Order) -> tuple[Figures, list[Record]]:
        """Return the costs and the records of the order's transactions."""
        if order.driver not in self._drivers:
            self._drivers[order.driver] = DRIVERS[order.driver](order.address, self._timeout_s)
        records: list[Record] = []
        traffic, cpu_s, end_s = _traffic(), time.process_time(), time.monotonic() + order.seconds
        while time.monotonic() < end_s and len(records) < order.most:
            records.append(_run(self._drivers[order.driver], *self._data.call(order.load, self._rng)))
        costs = {"client_ms": 1e3 * (time.process_time() - cpu_s), "trips": 0, "kib": 0}
        for (name, _), amount in (_traffic() - traffic).items():
            costs[name] += amount / 1024 if name == "kib" else amount
        return costs, records


def _run(driver: Driver, name: str, arguments: tuple[Any, ...]) -> Record:
    outcome, attempts, began_s = "done", driver.attempts, time.monotonic()
    try:
        driver.run(name, arguments)
    except (RolledBack, driver.errors) as error:
        outcome = outcome_of(error)
    return Record(name, time.monotonic() - began_s, driver.attempts - attempts, outcome)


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
