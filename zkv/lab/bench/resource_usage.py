"""CPU time, messages, bytes and flushes per operation, from the status of the processes of a cluster."""

import time
from collections.abc import Iterable

import msgspec

from zkv.client.client import Client


class ProcessCounters(msgspec.Struct, frozen=True, kw_only=True):
    """Counters in the status of a process. A coordinator has only the first one."""

    cpu_s: float
    pid: int = 0
    received: int = 0
    received_bytes: int = 0
    answered: int = 0
    answered_bytes: int = 0
    flushes: int = 0
    flushed_bytes: int = 0


class Sample(msgspec.Struct, frozen=True):
    """The counters of every process that answered."""

    at: float  # `time.perf_counter`
    counters: dict[str, ProcessCounters]


class Usage(msgspec.Struct, frozen=True, kw_only=True):
    """Resource use per operation, summed over all nodes. `ops_per_flush` is None below one flush a second.

    The CPU time also includes the coordinators and the load processes. Messages and bytes include the traffic of
    clients and between nodes, as zkv passes it to ZeroMQ. Each replica flushes an operation: `flushed_bytes_per_op` is
    the sum over the replicas, `ops_per_flush` the mean.
    """

    cpu_us_per_op: dict[str, float]
    cpu_us_per_op_total: float
    messages_per_op: float
    wire_bytes_per_op: float
    flushed_bytes_per_op: float
    flushes_per_s: float
    ops_per_flush: float | None


def cpu_s_of(*pids: int) -> float:
    """Return the CPU seconds of these processes so far, by the clocks of Linux's `clock_getcpuclockid`."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def sample(client: Client) -> Sample:
    """Ask the nodes and coordinators for their status, and return the counters of those that answer."""
    counters = {
        name: msgspec.convert(status, ProcessCounters)
        for name, status in client.status().items()
        if status and "cpu_s" in status
    }
    return Sample(time.perf_counter(), counters)


def usage(before: Sample, after: Sample, ops_per_s: float, load_cpu: float, replicas: int) -> Usage:
    """Return the resource use per operation between two samples.

    Processes that one sample lacks, or that report another pid, are left out. `load_cpu` is the number of cores that
    the load processes have used, and `replicas` the number of nodes that flush each write.
    """
    seconds = after.at - before.at
    old, new = before.counters, after.counters
    both = [name for name in new if name in old and old[name].pid == new[name].pid]

    def rate(field: str, names: Iterable[str] = both) -> float:
        """Return the increase of a counter per second, summed over the processes."""
        increase: float = sum(getattr(new[name], field) - getattr(old[name], field) for name in names)
        return increase / seconds

    def per_op(per_second: float, digits: int = 1) -> float:
        return round(per_second / ops_per_s, digits) if ops_per_s else 0.0

    cpu = {"load": per_op(load_cpu * 1e6)} | {name: per_op(rate("cpu_s", [name]) * 1e6) for name in sorted(both)}
    flushes = rate("flushes")
    return Usage(
        cpu_us_per_op=cpu,
        cpu_us_per_op_total=round(sum(cpu.values()), 1),
        messages_per_op=per_op(rate("received") + rate("answered"), 3),
        wire_bytes_per_op=per_op(rate("received_bytes") + rate("answered_bytes")),
        flushed_bytes_per_op=per_op(rate("flushed_bytes")),
        flushes_per_s=round(flushes, 1),
        ops_per_flush=round(ops_per_s * replicas / flushes, 1) if flushes >= 1 else None,
    )
