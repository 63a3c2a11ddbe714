"""The loads of the benchmark, and the messages between the benchmark and a process that sends them."""

from typing import Final, NamedTuple

from tools.application.oltp.invariants import Outcomes

TIMEOUT_S: Final = 60
CALLERS: Final = 48  # of each process


class Load(NamedTuple):
    """What one operation of a load is.

    The loads of one `group` take turns. Loads with the same `placed_by` share their clusters, and zkv places the
    shards while it serves that load, if it names one.
    `slower` is the usual slow-down for each node of the largest cluster. `over` is the same load without tenants.
    """

    title: str
    group: str
    placed_by: str
    slower: float = 3.5
    over: str = ""


LOADS: Final = {
    "get": Load("gets", "rows", ""),
    "put": Load("puts", "rows", ""),
    "hot_put": Load("puts of one key", "rows", ""),
    "ascending": Load("puts of ascending keys", "rows", ""),
    "orders": Load("orders without tenants", "orders", "tenant_orders"),
    "tenant_orders": Load("orders of 1,000 tenants", "orders", "tenant_orders", over="orders"),
    "jobs": Load("jobs without tenants", "jobs", "tenant_orders"),
    "tenant_jobs": Load("jobs of 1,000 tenants", "jobs", "tenant_orders", over="jobs"),
    "tpcc": Load("TPC-C's mix without tenants", "tpcc", "tenant_tpcc", 28 / 12),
    "tenant_tpcc": Load("TPC-C's mix with tenants", "tpcc", "tenant_tpcc", 28 / 12, "tpcc"),
}


class Task(NamedTuple):
    """Asks a process to prepare for a turn. All clusters have the same number of `warehouses`."""

    load: str
    address: str
    warehouses: int = 0
    slower: float = 1

    @property
    def has_tenants(self) -> bool:
        """Whether the load uses an app with tenants."""
        return bool(LOADS[self.load].over)


class Result(NamedTuple):
    """A turn of one process: its operations by name and outcome, and the CPU time of its busiest process.

    An outcome is "done", "rolled back", "failed" or "unknown".
    """

    outcomes: Outcomes
    cpu_s: float

    def ended(self, *outcomes: str) -> int:
        """Return the number of operations that had one of these outcomes."""
        return sum(count for (_, outcome), count in self.outcomes.items() if outcome in outcomes)
