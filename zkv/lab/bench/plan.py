"""The plan of a measurement and the result of a load process. Both pass between processes as JSON."""

from enum import StrEnum

import msgspec

from zkv.core.client.operations import copies_of, read_level
from zkv.errors import InvalidRequest

BATCH = 100  # rows of one mput, mget or scan
OPEN_LOOP_IN_FLIGHT = 4_096  # default of an open loop, for each process


def key_of(number: int) -> bytes:
    """Return the key with this number, in 16 bytes."""
    return b"user%012d" % number


class Workload(StrEnum):
    """The kind of requests. a, b and c are the workloads of YCSB, with Zipfian keys."""

    a = "a"
    b = "b"
    c = "c"
    put = "put"
    get = "get"
    mput = "mput"
    mget = "mget"
    scan = "scan"
    transaction = "transaction"  # writes 2 keys; counts as one operation

    @property
    def operations(self) -> int:
        """The number of operations (rows) in one request."""
        return BATCH if self in (Workload.mput, Workload.mget, Workload.scan) else 1

    @property
    def writes(self) -> bool:
        """Whether at least half of the requests are writes. It is False for workload b, which has 5 % writes."""
        return self in (Workload.a, Workload.put, Workload.mput, Workload.transaction)


class Shell(StrEnum):
    """The client that sends the load: the callback client (`driver`), the asyncio client, or the blocking client.

    `bound` is the blocking client in a process that is pinned to one processor (`clients.pin_to_one_processor`).
    """

    driver = "driver"
    aio = "async"
    sync = "sync"
    bound = "sync-bound"


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of one measurement. `check` validates them."""

    workload: Workload
    outstanding: int = 64  # requests in flight per client; in an open loop the maximum per process
    seconds: float = 3.0
    warmup: float = 1.0
    keys: int = 10_000
    value_bytes: int = 100
    clients: int = 1  # in all processes together
    processes: int = 1
    shell: Shell = Shell.driver
    rate: float = 0.0  # requests per second of an open loop; 0: closed loop
    w: str = "majority"
    r: str = "linearizable"
    shards: int = 1  # 0: the default of a new table

    def check(self) -> None:
        """Raises InvalidRequest if the plan is invalid."""
        copies_of(self.w)
        read_level(self.r)
        if self.keys < self.workload.operations:
            raise InvalidRequest(f"{self.workload} needs at least {self.workload.operations} keys, not {self.keys}")
        if not 0 < self.processes <= self.clients:
            raise InvalidRequest(f"{self.processes} processes need at least as many clients, not {self.clients}")
        if self.rate and (self.shell is not Shell.driver or self.clients != self.processes):
            raise InvalidRequest("an open loop (--rate) needs --shell driver and one client per process")


class Second(msgspec.Struct, frozen=True, array_like=True):
    """The statistics of one second. Latencies are in ms."""

    at: int  # seconds since the start of the measurement
    requests: int
    errors: int
    p50: float
    p99: float
    p999: float


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one load process, from the start time to the end time."""

    seconds: float
    requests: int  # successful ones
    rows: int  # the rows of the successful requests
    errors: dict[str, int]
    latencies: dict[int, int]  # counts of a Histogram
    timeline: list[Second]
    cpu_s: float


class Task(msgspec.Struct, frozen=True, kw_only=True):
    """The input of one load process: its part of the plan."""

    addresses: str
    table: str
    clients: int
    part: int  # number of the process
    plan: Plan
