"""What the processes of a cluster use: CPU time, memory and disk space. Linux only."""

import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.testing import Cluster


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


def disk_bytes(directory: Path) -> int:
    """Return the space that the files below a directory take. A file with several links counts once."""
    blocks: dict[int, int] = {}
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):
                status = Path(parent, name).stat()
                blocks[status.st_ino] = status.st_blocks
    return 512 * sum(blocks.values())
