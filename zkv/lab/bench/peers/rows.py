"""The rows of `zkv bench ratios`: the load of each on zkv and on the other store, and its targets."""

from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from zkv.lab.bench.plan import Plan, Shell, Workload

MANY_CALLERS: Final = 8
OUTSTANDING: Final = 64


class Build(StrEnum):
    """The builds of zkv."""

    interpreted = "interpreted"
    compiled = "compiled"


class Via(StrEnum):
    """The client library through which a caller sends its requests."""

    native = "native"
    cache = "cache"  # native, with a read cache
    resp = "resp"  # redis-py
    wait = "wait"  # redis-py, with WAIT 1 after each write
    bare = "bare"  # a socket of pyzmq


class Operation(StrEnum):
    """What a caller repeats."""

    get = "get"
    put = "put"
    increment = "increment"
    mix = "mix"  # 95 % gets, 5 % puts


@dataclass(frozen=True)
class Calls:
    """A load of processes that each have one request in flight."""

    via: Via
    operation: Operation
    processes: int = 1


@dataclass(frozen=True)
class Pipelined:
    """A load of one process with many requests in flight."""

    workload: Workload

    def plan(self, seconds: float) -> Plan:
        """Return the plan of one round. Such loads vary more, so they run twice as long as others."""
        return Plan(
            workload=self.workload, outstanding=OUTSTANDING, shell=Shell.aio, shards=0, seconds=2 * seconds, warmup=0.3
        )


@dataclass(frozen=True)
class KilledGateway:
    """A load that times one write to a key that a killed gateway had cached."""


class Unit(StrEnum):
    """The unit of a row's figures."""

    latency = "µs"  # the median latency of a round
    rate = "1/s"
    wait = "ms"


@dataclass(frozen=True)
class Row:
    """One row of the comparison: zkv's load (`own`), and the target for each build.

    `interpreted` and `compiled` are the least multiple of the other store's speed, or the longest wait; 0 means no
    target. `redis_via` is the client with which Redis gets the same load.
    """

    title: str
    own: Calls | Pipelined | KilledGateway
    interpreted: float
    compiled: float
    redis_via: Via = Via.resp

    @property
    def in_flight(self) -> int:
        """The number of requests that this row's load has in flight, in all its processes together."""
        if isinstance(self.own, Calls):
            return self.own.processes
        return OUTSTANDING if self.unit is Unit.rate else 1

    @property
    def unit(self) -> Unit:
        """The unit in which this row is measured."""
        if isinstance(self.own, KilledGateway):
            return Unit.wait
        return Unit.latency if isinstance(self.own, Calls) and self.own.processes == 1 else Unit.rate

    @property
    def other_store(self) -> str:
        """The name of the store to compare with, or "" if there is none."""
        if isinstance(self.own, KilledGateway):
            return ""
        return "etcd" if self.own == Pipelined(Workload.transaction) else "redis"

    @property
    def floor(self) -> Calls | None:
        """The same calls on bare sockets, as a lower bound of their cost.

        It is None for loads that are not `Calls`, and for loads with reads through a cache or a gateway, because those
        reads need no request to a node.
        """
        own = self.own
        if not isinstance(own, Calls) or (
            own.via is not Via.native and own.operation in (Operation.get, Operation.mix)
        ):
            return None
        return Calls(Via.bare, own.operation, own.processes)

    def target(self, build: Build) -> float:
        """Return the least speed ratio, or the longest wait, that this build should reach; 0 if it has no target."""
        return self.compiled if build is Build.compiled else self.interpreted


# The rows are sorted by the number of requests in flight. A heavy load gathers the leaders, which would help a lighter
# load after it.
ROWS: Final = {
    "get": Row("one caller: get", Calls(Via.native, Operation.get), 0.35, 0.42),
    "put": Row("one caller: put", Calls(Via.native, Operation.put), 0.38, 0.45),
    "put-wait": Row("one caller: put, against SET with WAIT 1", Calls(Via.native, Operation.put), 0, 0.7, Via.wait),
    "cached-get": Row("one caller: get of cached keys", Calls(Via.cache, Operation.get), 10, 15),
    "gateway-get": Row("one caller, gateway: GET of cached keys", Calls(Via.resp, Operation.get), 0.7, 0.8),
    "gateway-set": Row("one caller, gateway: SET", Calls(Via.resp, Operation.put), 0.35, 0.4),
    "gateway-incr": Row("one caller, gateway: INCR", Calls(Via.resp, Operation.increment), 0.33, 0.4),
    "mix": Row("8 processes, 95 % reads", Calls(Via.native, Operation.mix, MANY_CALLERS), 0.5, 0.6),
    "gateway-mix": Row("8 processes, 95 % reads, gateway", Calls(Via.resp, Operation.mix, MANY_CALLERS), 0.6, 0.7),
    "puts": Row("64 outstanding: puts", Pipelined(Workload.put), 0, 0.65),
    "gets": Row("64 outstanding: gets", Pipelined(Workload.get), 0, 0.8),
    "ycsb-a": Row("64 outstanding: YCSB A", Pipelined(Workload.a), 0, 0.55),
    "transactions": Row("64 outstanding: transactions, against etcd", Pipelined(Workload.transaction), 0, 2.2),
    "killed-gateway": Row("write to a key that a killed gateway had cached", KilledGateway(), 600, 600),
}
