"""The servers of the survey. Each starts, and is filled, when the first row needs it."""

import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import cache, cached_property
from importlib import import_module
from typing import Any, Final

import psutil
import redis

import zkv
from tools.application.on_mongodb import ReplicaSet
from tools.application.on_postgres import WithStandbys
from tools.application.store import HOST
from zkv.lab.bench.peers.store_process import StoreProcesses
from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.testing import Cluster

PEERS: Final = ("mongodb", "redis", "postgres")  # each other side of a row is an interface of zkv
TIMEOUT_S: Final = 120
_SETTLE_S: Final = 5.0
_QUIET_S: Final = 0.25


class Store:
    """The servers of zkv or of one of the `PEERS`. They end with the stack."""

    def __init__(self, stack: ExitStack, name: str, size: int) -> None:
        self.stack, self.size, self.is_zkv = stack, size, name not in PEERS

    @cached_property
    def cluster(self) -> Cluster:
        """Three nodes. The gateway starts at its first use."""
        return self.stack.enter_context(Cluster())

    @cached_property
    def client(self) -> zkv.Client:
        """The Python client of `cluster`."""
        return self.stack.enter_context(self.cluster.client(timeout_s=TIMEOUT_S))

    @cached_property
    def mongo_uri(self) -> str:
        """The address of zkv's gateway, or of a replica set with three members."""
        return self.cluster.mongo_uri if self.is_zkv else ReplicaSet(self.stack).address

    @cached_property
    def redis_url(self) -> str:
        """The address of zkv's gateway, or of one Redis that flushes each write."""
        if self.is_zkv:
            return self.cluster.redis_url
        servers = self.stack.enter_context(StoreProcesses("redis", 1))
        command = f"redis-server --bind {HOST} --port {servers.ports[0]} --appendonly yes --appendfsync always --dir"
        servers.start([*command.split(), str(servers.folder)])
        url = f"redis://{HOST}:{servers.ports[0]}"
        servers.wait(lambda: _answers(url))
        return url

    @cached_property
    def postgres(self) -> Any:
        """A connection to a primary with two standbys."""
        address = WithStandbys(self.stack).address
        return self.stack.enter_context(import_module("psycopg").connect(address, autocommit=True))


def _answers(url: str) -> bool:
    with suppress(redis.ConnectionError), redis.from_url(url) as client:
        return bool(client.ping())
    return False


class CpuTime:
    """Counts the CPU time of this process, of its servers and of the commands that it runs, from its creation on."""

    def __init__(self) -> None:
        self._servers = {child.pid: 0.0 for child in psutil.Process().children(recursive=True)}
        self._before_s = self._total_s()

    def spent_s(self) -> float:
        """Return the seconds so far."""
        return self._total_s() - self._before_s

    def _total_s(self) -> float:
        for pid in self._servers:
            with suppress(OSError):  # a process that has ended keeps its last time
                self._servers[pid] = cpu_s_of(pid)
        own = psutil.Process().cpu_times()
        return float(sum(self._servers.values()) + time.process_time() + own.children_user + own.children_system)


def filled[T](fill: Callable[[Store], T]) -> Callable[[Store], T]:
    """Decorate a function that stores data. It runs once, and returns when the servers have ended their later work."""

    @cache
    def once(store: Store) -> T:
        handle, end_s = fill(store), time.monotonic() + _SETTLE_S
        while time.monotonic() < end_s:
            cpu = CpuTime()
            time.sleep(_QUIET_S)
            if cpu.spent_s() < _QUIET_S / 5:
                break
        return handle

    return once
