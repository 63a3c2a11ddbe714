"""What a store and its callers use for an operation."""

import inspect
import time
from contextlib import ExitStack
from typing import Any, Final
from unittest.mock import patch

from tools.harness import Figures
from tools.harness.stores import Store
from tools.harness.usage import descendants_cpu_s, node_statuses
from zkv.core.client.transactions.commits import Commits

_GATHER_S: Final = 10
_of_callers: Figures = {}


class Meter:
    """Measures this process and all that it has started, from its creation on."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._before = self._sums()
        self._began_s = time.monotonic()

    def per_operation(self, count: int) -> Figures:
        """Return the rate of `count` operations, and the increase of each counter for one of them."""
        rate = count / (time.monotonic() - self._began_s)
        return {"per_s": rate} | {name: (total - self._before[name]) / count for name, total in self._sums().items()}

    def _sums(self) -> Figures:
        return {"cpu_us": 1e6 * (time.process_time() + descendants_cpu_s())} | counters(self._store) | _of_callers


def count_two_phases(stack: ExitStack) -> None:
    """Let each meter count the commits of this process that get sequence numbers for several shards."""
    number = Commits._number

    def counting(*arguments: Any) -> bool:
        has_begun = number(*arguments)
        _of_callers["two_phases"] += has_begun
        return has_begun

    if inspect.isfunction(number):  # a compiled method cannot be replaced
        _of_callers["two_phases"] = 0
        stack.enter_context(patch.object(Commits, "_number", counting))


def settle(store: Store) -> None:
    """Write until zkv's leaders have gathered on one node, as they do under a long load on a small machine."""

    def leading_nodes() -> int:
        return sum(
            any(one["role"] == "leader" for one in node["shards"].values()) for node in node_statuses(store.client)
        )

    end_s = time.monotonic() + _GATHER_S
    while store.is_zkv and time.monotonic() < end_s and leading_nodes() > 1:
        for _ in range(50):
            store.client.mput({f"key{number}": "" for number in range(64)})


def counters(store: Store) -> Figures:
    """Return the sums so far of what only zkv counts. The replies that leave a node together are one round trip."""
    if not store.is_zkv:
        return {}
    nodes, committed = node_statuses(store.client), dict[str, int]()
    assert len(nodes) == 3, "a node has not sent its status"
    for node in nodes:
        for shard, replica in node["shards"].items():
            committed[shard] = max(committed.get(shard, 0), replica["committed"])
    return {
        "round_trips": sum(node["answered"] for node in nodes),
        "entries": sum(committed.values()),
        "flushes": sum(node["flushes"] for node in nodes),
    }
