"""Reads from Linux which cores this process may use, and how busy they are.

Processes share a machine if they have the same kernel, the same CPU affinity, and the same control group with a CPU
limit, or none. So containers with limits of their own count as separate machines.
"""

import os
import time
from collections.abc import Callable, Collection, Iterator
from hashlib import blake2b
from pathlib import Path

from zkv.core.node.stats.cpu_reporter import CpuTimes

_BUSY_COLUMNS = (1, 3, 6, 7, 8)  # in /proc/stat: user, system, irq, softirq, steal; niced processes give way


class CpuMeter:
    """Measures the cores of this process and their use, so that the coordinator sees which nodes compete.

    `waited_s` returns how long the process has waited for a core. `root` is the directory with /proc and /sys.
    """

    def __init__(self, waited_s: Callable[[], float], root: Path = Path("/")) -> None:
        self._waited_s = waited_s
        self._stat = root / "proc/stat"
        self._boot = _text(root / "proc/sys/kernel/random/boot_id")
        self._group = next((group for group in control_groups(root, "cpu") if _limit(group)), None)
        self._group_id = self._group.stat().st_ino if self._group is not None else 0  # the same in all namespaces
        self._counters = (0.0, 0.0)  # busy seconds of the cores and of the control group, at the last reading
        self._read_s = self._busy_s = 0.0

    def read(self) -> CpuTimes | None:
        """Return the machine's id, the usable cores, their busy seconds, and this process's run and wait times.

        The times are running totals. None: the system does not show them.
        """
        stat = _text(self._stat)
        if not self._boot or not stat or not hasattr(os, "sched_getaffinity"):
            return None
        cpus = sorted(os.sched_getaffinity(0))
        limit = _limit(self._group) if self._group is not None else 0.0
        cores = min(limit or len(cpus), len(cpus))
        counters, now_s = (_busy_s(stat, cpus), self._group_busy_s()), time.monotonic()
        spare_s = (len(cpus) - cores) * (now_s - self._read_s)  # others can use that without taking from the limit
        self._busy_s += max(counters[0] - self._counters[0] - spare_s, counters[1] - self._counters[1])
        self._counters, self._read_s = counters, now_s
        machine = blake2b(f"{self._boot} {cpus} {self._group_id}".encode(), digest_size=6).digest()
        return CpuTimes(int.from_bytes(machine), float(cores), self._busy_s, time.process_time(), self._waited_s())

    def _group_busy_s(self) -> float:
        if self._group is None:
            return 0.0
        words = _text(self._group / "cpu.stat").split()
        if "usage_usec" in words:
            return int(words[words.index("usage_usec") + 1]) / 1e6
        return int(_text(self._group / "cpuacct.usage") or 0) / 1e9


def control_groups(root: Path, controller: str) -> Iterator[Path]:
    """Yield the directory of the process's control group for a controller, and then those of its parents.

    In a container, only the root's directory may exist.
    """
    for line in _text(root / "proc/self/cgroup").splitlines():
        _, controllers, name = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            own = Path(name.lstrip("/"))
            yield from [root / "sys/fs/cgroup" / controllers / part for part in (own, *own.parents)]


def _limit(group: Path) -> float:
    """Return the CPU limit of a control group of version 2 or 1, in cores. 0: none."""
    words = _text(group / "cpu.max").split() or [_text(group / f"cpu.cfs_{name}_us") for name in ("quota", "period")]
    return int(words[0]) / int(words[1]) if len(words) == 2 and all(map(str.isdigit, words)) else 0.0


def _busy_s(stat: str, cpus: Collection[int]) -> float:
    names = {f"cpu{cpu}" for cpu in cpus}
    rows = [words for line in stat.partition("\nintr")[0].splitlines() if (words := line.split())[0] in names]
    return sum(int(row[column]) for row in rows for column in _BUSY_COLUMNS) / os.sysconf("SC_CLK_TCK")


def _text(path: Path) -> str:
    """Return the content of a file; "" if it is missing or not readable."""
    try:
        return path.read_text().strip()
    except OSError:
        return ""
