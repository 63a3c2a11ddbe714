"""Slows real nodes down, so that each has its own small core. Many saturated nodes then fit on one machine.

Before a node waits for input, it sleeps until its CPU time is within its share of a core. So requests queue and form
batches, as they do in a saturated cluster. The disks, the network and the clients are not slowed.
Nor is a node's clock. So a slowed node puts off the reports and row counts that its timers would start.
They would otherwise weigh as many times more as the node is slower.

A `Control` file also says whether zkv may place shards. Its timers for that are shorter by the factor `haste`.
This module starts each node and coordinator: `python -m tools.scaling.slowed CONTROL HASTE ARGUMENTS_OF_ZKV`.
"""

import mmap
import struct
import sys
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from zkv.__main__ import main
from zkv.core.coordinator.schedulers import leaders
from zkv.core.coordinator.schedulers.range_balance import RangeBalanceScheduler
from zkv.core.coordinator.schedulers.splits import SplitScheduler
from zkv.core.node import registration
from zkv.core.node.periodic.derived_data import DerivedData
from zkv.core.node.stats import request_rate
from zkv.core.node.stats.request_sampler import SAMPLE_INTERVAL, RequestSampler
from zkv.core.placement import load_average
from zkv.net.poller import Poller, Source

_FORMAT: Final = struct.Struct("d?")
_SLEEP_FROM_S: Final = 0.0002  # of CPU time
_REPORT_HASTE_MAX: Final = 4  # shorter intervals would have too few requests


class Control:
    """A file that the processes of one cluster share with the benchmark."""

    def __init__(self, path: Path) -> None:
        with path.open("a+b") as file:
            file.truncate(_FORMAT.size)
            self._shared = mmap.mmap(file.fileno(), _FORMAT.size)

    def set(self, *, share: float = 0.0, is_placing: bool = False) -> None:
        """Give each node a `share` of a core, where 0 is no limit, and allow or stop splits and moves."""
        self._shared[:] = _FORMAT.pack(share, is_placing)

    def get(self) -> tuple[float, bool]:
        """Return the arguments of the last `set`."""
        return _FORMAT.unpack(self._shared)


class Budget:
    """The CPU time that a node has used beyond its share."""

    def __init__(self, cpu_s: float, now_s: float) -> None:
        self._cpu_s, self._now_s, self._debt_s = cpu_s, now_s, 0.0

    def sleep_s(self, share: float, cpu_s: float, now_s: float) -> float:
        """Return how long the node must sleep now. An idle node saves no time for later."""
        debt_s = self._debt_s + cpu_s - self._cpu_s - share * (now_s - self._now_s)
        self._cpu_s, self._now_s, self._debt_s = cpu_s, now_s, max(debt_s, -_SLEEP_FROM_S) if share else 0.0
        return self._debt_s / share if self._debt_s > _SLEEP_FROM_S else 0.0


def _replace(owner: object, name: str, value: object) -> None:
    assert hasattr(owner, name), f"{owner} has no {name}"
    setattr(owner, name, value)


def _shorten(owner: object, haste: int, *names: str) -> None:
    for name in names:
        _replace(owner, name, getattr(owner, name) // haste)


def _put_off(control: Control, owner: type, name: str, nothing: Callable[[], object]) -> None:
    method = getattr(owner, name)
    _replace(owner, name, lambda *arguments: nothing() if control.get()[0] else method(*arguments))


def _change_node(control: Control, haste: int) -> None:
    ready, look, budget = Poller.ready, RequestSampler.look, Budget(time.process_time(), time.monotonic())
    stats_ms, report_haste = registration._STATS_MS, min(haste, _REPORT_HASTE_MAX)

    def slowed_ready(poller: Poller, most_ms: int) -> set[Source]:
        if sleep_s := budget.sleep_s(control.get()[0], time.process_time(), time.monotonic()):
            time.sleep(sleep_s)
        return ready(poller, max(most_ms - int(1_000 * sleep_s), 0))

    def hastened_look(sampler: RequestSampler, led: Any) -> None:
        is_placing = control.get()[1]
        sampler.every = SAMPLE_INTERVAL // haste if is_placing else SAMPLE_INTERVAL
        _replace(registration, "_STATS_MS", stats_ms // report_haste if is_placing else stats_ms)
        look(sampler, led)

    _replace(Poller, "ready", slowed_ready)
    _replace(RequestSampler, "look", hastened_look)
    _put_off(control, registration.CoordinatorSession, "_stats_report", list)
    _put_off(control, DerivedData, "_plan", list)
    _put_off(control, DerivedData, "_count_some", int)
    _shorten(request_rate, report_haste, "HALF_LIFE_MS", "KNOWN_MS")


def _change_coordinator(control: Control, haste: int) -> None:
    create, is_due, split = RangeBalanceScheduler.__init__, RangeBalanceScheduler.is_due, SplitScheduler.schedule

    def create_hastened(balancer: RangeBalanceScheduler) -> None:
        create(balancer)
        _shorten(balancer, haste, "every_ms", "first_ms")
        balancer.bounds = replace(balancer.bounds, transfer_cooldown_ms=balancer.bounds.transfer_cooldown_ms // haste)

    _replace(RangeBalanceScheduler, "__init__", create_hastened)
    _replace(RangeBalanceScheduler, "is_due", lambda *arguments: control.get()[1] and is_due(*arguments))
    _replace(SplitScheduler, "schedule", lambda *arguments: control.get()[1] and split(*arguments))
    _shorten(leaders, haste, "STABLE_MS", "TRANSFER_EVERY_MS", "RETRY_MS")
    _shorten(load_average, haste, "LONG_HALF_LIFE_MS", "SHORT_HALF_LIFE_MS")


if __name__ == "__main__":
    if not str(registration.__file__).endswith(".py"):
        sys.exit("compiled nodes cannot be slowed down: use an interpreted build")
    change = _change_node if sys.argv[3] == "node" else _change_coordinator
    change(Control(Path(sys.argv[1])), int(sys.argv[2]))
    del sys.argv[1:3]
    main()
