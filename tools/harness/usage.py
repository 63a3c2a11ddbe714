"""What processes use: CPU time, memory and disk space, and what nodes report of themselves."""

import os
import resource
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import psutil

import zkv
from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.testing import Cluster

_QUIET_S: Final = 0.25
_QUIET_SHARE: Final = 0.1  # of a core


class Usage(NamedTuple):
    """What one process has used since its start. `peak_bytes` is the highest value of `memory_bytes`."""

    cpu_s: float = 0
    written_bytes: int = 0
    memory_bytes: int = 0
    peak_bytes: int = 0


def usage_of(pid: int) -> Usage:
    """Return the usage of a running process."""
    process = Path(f"/proc/{pid}")
    lines = ((process / "io").read_text() + (process / "status").read_text()).splitlines()
    fields = {words[0]: words[1] for words in map(str.split, lines) if len(words) > 1}
    return Usage(cpu_s_of(pid), int(fields["wchar:"]), int(fields["VmRSS:"]) * 1024, int(fields["VmHWM:"]) * 1024)


def usage_by_pid(cluster: Cluster, role: str = "") -> dict[int, Usage]:
    """Return the usage of each running process whose name begins with `role`."""
    pids = [cluster.pid(name) for name in cluster.running() if name.startswith(role)]
    return {pid: usage_of(pid) for pid in pids}


def total_cpu_s(cluster: Cluster, roles: str | tuple[str, ...] = "") -> float:
    """Return the CPU time so far of the running processes whose names begin with one of `roles`."""
    return cpu_s_of(*(cluster.pid(name) for name in cluster.running() if name.startswith(roles)))


def node_statuses(client: zkv.Client) -> list[Any]:
    """Return the status of each node that answers."""
    return [status for status in client.status(timeout_s=10).values() if status and status["role"] == "node"]


def ended_cpu_s() -> float:
    """Return the CPU time of the children of this process that have ended."""
    return float(sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]))


def descendants_cpu_s(but: Collection[int] = ()) -> float:
    """Return the CPU time so far of all that this process has started, `but` these processes. Ended ones count."""
    total_s = ended_cpu_s()
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess, OSError):  # it has just ended, and counts for its parent
            if process.pid not in but:
                total_s += cpu_s_of(process.pid) + sum(process.cpu_times()[2:4])
    return total_s


def cores_of(cpu_s: Callable[[], float], seconds: float) -> float:
    """Wait, and return the cores that this clock has counted meanwhile."""
    before_s = cpu_s()
    time.sleep(seconds)
    return (cpu_s() - before_s) / seconds


def wait_until_quiet(most_s: float) -> None:
    """Wait until the servers of this process have ended their background work, for a limited time."""
    for _ in range(int(most_s / _QUIET_S)):
        if cores_of(descendants_cpu_s, _QUIET_S) < _QUIET_SHARE:
            return


def disk_bytes(directory: Path) -> int:
    """Return the space that the files below a directory take. A file with several links counts once."""
    blocks: dict[int, int] = {}
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):
                status = Path(parent, name).stat()
                blocks[status.st_ino] = status.st_blocks
    return 512 * sum(blocks.values())
