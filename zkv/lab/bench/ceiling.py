"""Measures bare pyzmq on this machine, as the upper bound for zkv (the ceiling).

put      client -> primary -> two replicas, in memory; acknowledged when the primary and one replica have the row
durable  the same, but each batch is appended to a file and flushed before the acknowledgement
get      client -> one server, a dict lookup

One operation per message, one client process, closed loop. There are no elections, checksums, deduplication, routing
or membership, so a real node is slower. The processes are in `zkv.lab.bench.ceiling_worker`.
"""

import json
import subprocess
import sys
import tempfile
from enum import StrEnum
from typing import Self

import msgspec

from zkv.errors import Unavailable


class Kind(StrEnum):
    """The kinds of ceiling."""

    put = "put"
    durable = "durable"
    get = "get"


class Shape(msgspec.Struct, frozen=True, kw_only=True):
    """The load: each client has `outstanding` requests in flight for `seconds`."""

    outstanding: int
    seconds: float
    keys: int
    value_bytes: int
    clients: int = 1  # connections of the client process


class Rate(msgspec.Struct, frozen=True, kw_only=True):
    """Throughput, and latency percentiles of single requests."""

    ops_per_s: int
    operations: int
    p50_ms: float
    p90_ms: float
    p99_ms: float
    p999_ms: float


def rate_of(latencies_s: list[float], seconds: float) -> Rate:
    """Return the rate and latency quantiles of a measurement that took `seconds`. Sorts `latencies_s` in place."""
    latencies_s.sort()
    count = len(latencies_s)

    def quantile_ms(share: float) -> float:
        return round(latencies_s[int(share * count)] * 1e3, 3) if count else 0.0

    return Rate(
        ops_per_s=round(count / seconds),
        operations=count,
        p50_ms=quantile_ms(0.5),
        p90_ms=quantile_ms(0.9),
        p99_ms=quantile_ms(0.99),
        p999_ms=quantile_ms(0.999),
    )


class _Roles:
    """The processes of one measurement. All are killed at the end of the block."""

    def __init__(self) -> None:
        self._started: list[subprocess.Popen[str]] = []

    def start(self, role: str, *arguments: str) -> str:
        """Start a process and return the line that it prints: a port or a result. Raises Unavailable if it exits."""
        command = [sys.executable, "-m", "zkv.lab.bench.ceiling_worker", role, *arguments]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self._started.append(process)
        assert process.stdout is not None
        line = process.stdout.readline().strip()
        if not line:
            raise Unavailable(f"the {role} process of the benchmark exited without a result")
        return line

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._started:
            process.kill()
            process.wait()
            assert process.stdout is not None
            process.stdout.close()


def measure(kind: Kind, shape: Shape) -> Rate:
    """Run one measurement in separate processes. Raises Unavailable if one of them exits."""
    with tempfile.TemporaryDirectory(prefix="zkv-ceiling-") as folder, _Roles() as roles:
        log_folder = folder if kind is Kind.durable else ""
        if kind is Kind.get:
            port = roles.start("reader", json.dumps([shape.keys, shape.value_bytes]))
        else:
            replicas = [roles.start("replica", log_folder) for _ in range(2)]
            port = roles.start("primary", log_folder, *replicas)
        line = roles.start("client", port, kind, msgspec.json.encode(shape).decode())
    return msgspec.json.decode(line, type=Rate)
