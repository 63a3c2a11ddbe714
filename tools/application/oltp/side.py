"""The process that has the servers and the clients of one store."""

import sys
import time
from collections import Counter
from collections.abc import Sequence
from typing import Final

from tools.application.meter import counters
from tools.application.oltp.clients import DRIVERS, Client, Order, Record
from tools.application.oltp.data import BANK_LOADS, MIX, SHOP_LOADS, Data, Tables
from tools.application.oltp.invariants import Outcomes, invariants
from tools.harness import Bench, Figures, Remote
from tools.harness.results import latencies
from tools.harness.stores import Store
from tools.harness.usage import descendants_cpu_s

_PREPARE_S: Final = 60


class Side:
    """Starts the clients and the servers."""

    def __init__(self, bench: Bench, name: str, loads: Sequence[str], clients: int, shrink: int, timeout_s: float):
        self._store, self._loads, self._data = Store(bench, name), set(loads), Data(shrink)
        self._driver = DRIVERS[name](self._store.address, _PREPARE_S)
        self._clients = [bench.process(Client, self._data, timeout_s, seed) for seed in range(clients)]
        self._outcomes: Outcomes = Counter()
        self._warm: set[tuple[Remote[Client], str, str]] = set()

    def fill(self) -> None:
        """Create the tables of the loads."""
        tables: Tables = {}
        if self._loads & set(BANK_LOADS):
            tables |= self._data.bank()
        if self._loads & set(SHOP_LOADS):
            tables |= self._data.shop()
        for table, rows in tables.items():
            self._driver.fill(table, rows)
        self._tables = [*tables]

    def measure(self, driver: str, load: str, count: int, seconds: float) -> Figures:
        """Run one turn with so many clients."""
        clients, address = self._clients[:count], self._store.mongo_uri if driver == "gateway" else self._store.address
        warm_up, most = 6, sys.maxsize
        if load == "delivery":  # the undelivered orders must last for all rounds
            warm_up, most = 1, self._data.customers // 10 // count + 1
        for client in clients:
            if (client, driver, load) not in self._warm:
                self._warm.add((client, driver, load))
                self._run([client], Order(driver, address, load, _PREPARE_S, warm_up))
        before, began_s = self._counters(), time.monotonic()
        costs, records = self._run(clients, Order(driver, address, load, seconds, most))
        seconds, finished = time.monotonic() - began_s, sum(one.outcome in ("done", "rolled back") for one in records)
        costs |= {name: total - before[name] for name, total in self._counters().items()}
        costs["attempts"] = sum(record.attempts for record in records)
        figures = {"per_s": finished / seconds, "failed": len(records) - finished}
        figures |= latencies([record.seconds for record in records])
        for name in MIX if load == "mix" else ():
            if times_s := [record.seconds for record in records if record.name == name]:
                figures[f"{name}_ms"] = latencies(times_s)["p50_ms"]
        return figures | {name: total / finished for name, total in costs.items() if finished}

    def check(self) -> tuple[dict[str, bool], int]:
        """Return whether each invariant holds, and the number of transactions that have ended with an error."""
        tables = {table: self._driver.rows(table) for table in self._tables}
        failed = sum(count for (_, outcome), count in self._outcomes.items() if outcome in ("failed", "unknown"))
        return dict(invariants(self._data, tables, self._outcomes)), failed

    def _run(self, clients: list[Remote[Client]], order: Order) -> tuple[Figures, list[Record]]:
        replies = [reply() for reply in [client.submit(Client.serve, order) for client in clients]]
        records = [record for _, some in replies for record in some]
        self._outcomes.update((record.name, record.outcome) for record in records)
        return {name: sum(costs[name] for costs, _ in replies) for name in replies[0][0]}, records

    def _counters(self) -> Figures:
        used = {"server_ms": 1e3 * descendants_cpu_s(but=[client.process.pid for client in self._clients])}
        return used | ({"entries": counters(self._store)["entries"]} if self._store.is_zkv else {})
