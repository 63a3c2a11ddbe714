"""Processes that each have one request in flight, as most programs do. They stay connected between measurements.

Each checks the results of its calls, so a store that returns wrong values or errors gets no figure.
"""

import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from itertools import cycle
from random import Random
from statistics import median
from typing import Final, NamedTuple, Self

import msgspec

import zkv
from zkv.lab.bench.bare_server import connected, decode_reply, encode
from zkv.lab.bench.peers.rows import Calls, Operation, Via
from zkv.lab.bench.worker import Worker, answer, begin_together, start

VALUE: Final = b"v" * 100
_KEYS: Final = 1_000
_READ_SHARE: Final = 0.95
_WARMUP_S: Final = 0.1
_CACHE_BYTES: Final = 16 << 20
_DRAWN: Final = 10_000  # calls that are drawn in advance and repeated


class Job(msgspec.Struct, frozen=True):
    """The load that one caller process is to run. `part` is the number of that process."""

    calls: Calls
    address: str
    table: str
    part: int


class Lookups(NamedTuple):
    """The keys that a read cache has returned, and those that it has left to the cluster."""

    hits: int = 0
    misses: int = 0

    def since(self, before: "Lookups") -> "Lookups":
        """Return the increase of both counts."""
        return Lookups(self.hits - before.hits, self.misses - before.misses)


class Timing(msgspec.Struct, frozen=True):
    """The result of one caller process: the number of its calls, their median latency, and the use of its cache."""

    calls: int
    median_s: float
    lookups: Lookups


class Figure(msgspec.Struct, frozen=True):
    """The result of a round, in the unit of its row.

    `leader_nodes` is the number of nodes that lead shards of the native table after the round.
    """

    value: float
    leader_nodes: int = 0
    lookups: Lookups = Lookups()


class Callers:
    """Runs measurements in caller processes. It starts them on demand, and keeps them for later measurements."""

    def __init__(self) -> None:
        self._stack = ExitStack()
        self._workers: list[Worker] = []

    def measure(
        self, calls: Calls, address: str, seconds: float, table: str = "", gateway: Callable[[], Lookups] = Lookups
    ) -> Figure:
        """Run the calls for `seconds`. Return the median latency in µs for one process, else the calls per second.

        `gateway` returns the counts of the cache at `address`. The lookups include those of the warm-up.
        """
        while len(self._workers) < calls.processes:
            self._workers.append(self._stack.enter_context(Worker(__name__)))
        workers = self._workers[: calls.processes]
        for part, worker in enumerate(workers):
            worker.send(Job(calls, address, table, part))
        for worker in workers:
            worker.receive(str)
        before = gateway()
        begin_together(workers, _WARMUP_S, seconds)
        timings = [worker.receive(Timing) for worker in workers]
        lookups = timings[0].lookups if calls.via is Via.cache else gateway().since(before)
        value = timings[0].median_s * 1e6 if calls.processes == 1 else sum(timing.calls for timing in timings) / seconds
        return Figure(value, lookups=lookups)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()


class _Connection(NamedTuple):
    get: Callable[[bytes], object]
    put: Callable[[bytes], object]
    increment: Callable[[bytes], object]
    lookups: Callable[[], Lookups] = Lookups


def _connect(job: Job, stack: ExitStack) -> _Connection:
    via, table = job.calls.via, job.table
    if via in (Via.native, Via.cache):
        client = stack.enter_context(zkv.connect(job.address, cache=_CACHE_BYTES if via is Via.cache else 0))
        return _Connection(
            lambda key: client.get(key, table=table),
            lambda key: client.put(key, VALUE, table=table),
            lambda key: client.increment(key, table=table),
            lambda: Lookups(client.cache_statistics().hits, client.cache_statistics().misses),
        )
    if via is Via.bare:
        socket = stack.enter_context(connected(job.address))

        def ask(key: bytes, value: bytes | None = VALUE) -> tuple[int, bytes | None]:
            socket.send(encode((0, key, value)))
            return decode_reply(socket.recv())

        return _Connection(lambda key: ask(key, None)[1], ask, ask)
    import redis  # an optional extra

    server = stack.enter_context(redis.Redis.from_url(f"redis://{job.address}", protocol=2))

    def set_and_wait(key: bytes) -> bool:  # in one round trip
        return all(server.pipeline(transaction=False).set(key, VALUE).wait(1, 1_000).execute())

    return _Connection(server.get, set_and_wait if via is Via.wait else lambda key: server.set(key, VALUE), server.incr)


def _keys_of(calls: Calls) -> list[bytes]:
    """Return the keys of a load. Each load has its own, because one client's cache would delay another's writes."""
    return [f"{calls.via}:{calls.operation}:{number:06}".encode() for number in range(_KEYS)]


def _prepare(job: Job, connection: _Connection) -> list[tuple[Callable[[bytes], object], bytes]]:
    """Return the calls that this process repeats, as pairs of function and key.

    For a load with reads, it first writes this process's share of the keys if the last of them is missing. Then it
    reads that share once, to fill the caches.
    """
    operation, rng = job.calls.operation, Random(job.part)
    keys = _keys_of(job.calls)
    if operation is Operation.increment:
        return [(connection.increment, keys[job.part])]
    if operation is Operation.put:
        return [(connection.put, key) for key in keys]
    own = keys[job.part :: job.calls.processes]
    if connection.get(own[-1]) is None:  # a read before each write would make the keys look not worth caching
        for key in own:
            connection.put(key)
    for key in own:
        connection.get(key)
    read_share = _READ_SHARE if operation is Operation.mix else 1.0
    return [(connection.get if rng.random() < read_share else connection.put, rng.choice(keys)) for _ in range(_DRAWN)]


def _run(job: Job, connection: _Connection) -> Timing:
    drawn = _prepare(job, connection)
    before, recorder = connection.lookups(), start()
    begin, end = recorder.begin, recorder.end
    clock, get, latencies = time.perf_counter, connection.get, recorder.latencies
    for call, key in cycle(drawn):
        sent_at = clock()
        result = call(key)
        now = clock()
        if not (result == VALUE if call is get else result):
            raise SystemExit(f"{job.calls} at {job.address} has returned {result!r} for {key!r}")
        if now > begin:
            latencies.append(now - sent_at)
        if now > end:
            break
    return Timing(len(latencies), median(latencies), connection.lookups().since(before))


def main() -> None:
    """Run jobs until the end of stdin."""
    connections: dict[tuple[Via, str], _Connection] = {}
    with ExitStack() as stack:
        while line := sys.stdin.readline():
            job = msgspec.json.decode(line, type=Job)
            name = job.calls.via, job.address
            if name not in connections:
                connections[name] = _connect(job, stack)
            answer(_run(job, connections[name]))


if __name__ == "__main__":
    main()
