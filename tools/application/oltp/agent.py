"""The process that owns the servers and clients of one store. Each tree of zkv in a comparison needs its own.

It reads calls of `Agent` from stdin and writes their results to stdout, as lines of JSON.
"""

import json
import multiprocessing
import os
import sys
import time
from collections import Counter
from contextlib import ExitStack, suppress
from multiprocessing.connection import Connection
from typing import Any, Final

import psutil

import zkv
from tools.application.oltp import small_bank
from tools.application.oltp.clients import DRIVERS, Client, Order, Record
from tools.application.oltp.data import BANK_LOADS, SHOP_LOADS, Data, Tables
from tools.application.oltp.invariants import Outcomes, invariants
from tools.application.on_mongodb import ReplicaSet
from tools.application.on_postgres import WithStandbys
from tools.application.on_zkv import Nodes
from tools.application.store import Statistics, Store
from zkv import DocumentCursor  # noqa: F401  it loads the documents before the fork, as gunicorn's --preload does

_STORES: Final[dict[str, type[Store]]] = {"zkv": Nodes, "mongodb": ReplicaSet, "postgres": WithStandbys}
_PREPARE_S: Final = 60


class Agent:
    """Starts the clients and the servers, and fills the tables of `loads`."""

    def __init__(self, stack: ExitStack, store: str, loads: list[str], clients: int, shrink: int, timeout_s: float):
        self._data = data = Data(shrink)
        self._pipes: list[Connection] = []
        self._outcomes: Outcomes = Counter()
        self._warm: set[tuple[Connection, str, str]] = set()
        for seed in range(clients):
            own, other = multiprocessing.Pipe()
            serve = Client(data, timeout_s, seed).serve
            multiprocessing.get_context("fork").Process(target=serve, args=(other,), daemon=True).start()
            other.close()
            self._pipes.append(own)
        self._store = _STORES[store](stack)
        self._driver = DRIVERS[store](self._store.address, _PREPARE_S)
        tables: Tables = {}
        if set(loads) & set(BANK_LOADS):
            tables |= data.bank()
        if set(loads) & set(SHOP_LOADS):
            tables |= data.shop()
        if "smallbank" in loads and store == "zkv":
            tables |= small_bank.tables(data)
        for table, rows in tables.items():
            self._driver.fill(table, rows)
        self._tables = [*tables]

    def measure(self, driver: str, load: str, clients: int, seconds: float) -> dict[str, Any]:
        """Run one round, and return its duration, records and costs."""
        store, pipes = self._store, self._pipes[:clients]
        address = store.cluster.mongo_uri if isinstance(store, Nodes) and driver == "gateway" else store.address
        warm_up, most = 6, sys.maxsize
        if load == "delivery":  # the undelivered orders must last for all rounds
            warm_up, most = 1, self._data.customers // 10 // clients + 1
        for pipe in pipes:
            if (pipe, driver, load) not in self._warm:
                self._warm.add((pipe, driver, load))
                self._run([pipe], Order(driver, address, load, _PREPARE_S, warm_up))
        before, began_s = self._counters(), time.monotonic()
        costs, records = self._run(pipes, Order(driver, address, load, seconds, most))
        seconds = time.monotonic() - began_s
        costs |= {name: total - before[name] for name, total in self._counters().items()}
        return {"seconds": seconds, "records": records, "costs": costs}

    def check(self) -> dict[str, Any]:
        """Check the invariants, and name the broken ones."""
        tables = {table: self._driver.rows(table) for table in self._tables}
        checks = dict(invariants(self._data, tables, self._outcomes))
        broken = [name for name, holds in checks.items() if not holds]
        return {"checked": len(checks), "broken": broken, "source": os.path.dirname(zkv.__file__)}

    def _run(self, pipes: list[Connection], order: Order) -> tuple[Statistics, list[Record]]:
        for pipe in pipes:
            pipe.send(order)
        replies = [pipe.recv() for pipe in pipes]
        records = [record for _, some in replies for record in some]
        self._outcomes.update((record.name, record.outcome) for record in records)
        return {name: sum(costs[name] for costs, _ in replies) for name in replies[0][0]}, records

    def _counters(self) -> Statistics:
        counters, clients = {"server_ms": 0.0}, {client.pid for client in multiprocessing.active_children()}
        for process in psutil.Process().children(recursive=True):
            with suppress(psutil.NoSuchProcess):
                if process.pid not in clients:
                    counters["server_ms"] += 1e3 * sum(process.cpu_times()[:4])
        if isinstance(self._store, Nodes):
            counters["entries"] = self._store.counters()["entries"]
        return counters


def main() -> None:
    """Serve until stdin ends. The first line has the arguments of the agent."""
    with ExitStack() as stack:
        agent = Agent(stack, *json.loads(sys.stdin.readline()))
        print("null", flush=True)
        for method, *arguments in map(json.loads, sys.stdin):
            print(json.dumps(getattr(agent, method)(*arguments)), flush=True)


if __name__ == "__main__":
    main()
