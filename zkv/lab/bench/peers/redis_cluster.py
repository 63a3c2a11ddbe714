"""Redis Cluster on this machine, and a load on it: pipelines of redis-py with hiredis."""

import time
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from zkv.lab.bench.clients import in_threads
from zkv.lab.bench.peers.store_process import PeerStore, PeerTask, StoreProcesses
from zkv.lab.bench.plan import Outcome, Plan, key_of
from zkv.lab.bench.recorder import LatencyRecorder
from zkv.lab.bench.worker import answer, argument
from zkv.lab.bench.workloads import Stream

_ASYNCHRONOUS: Final = "asynchronous replication: a failover can lose acknowledged writes"
_SLOTS: Final = 16_384
_FILL: Final = 500


@contextmanager
def redis_nodes(name: str, *, always: bool, primaries: int, replicas: int) -> Iterator[PeerStore]:
    """Run a Redis Cluster during the block. Each primary has an equal part of the slots and `replicas` replicas.

    With `always`, each server flushes each write before it acknowledges it. Otherwise the data is only in memory.
    """
    count = primaries * (1 + replicas)
    with StoreProcesses("redis", 2 * count) as nodes:
        ports, buses = nodes.ports[:count], nodes.ports[count:]
        for port, bus in zip(ports, buses, strict=True):
            nodes.start([*_server(nodes, port, always=always), "--cluster-enabled", "yes", "--cluster-port", str(bus)])
        nodes.wait(lambda: all(_ask(port, "ping") == "PONG" for port in ports))
        for port, bus in zip(ports[1:], buses[1:], strict=True):
            _ask(ports[0], "cluster", "meet", "127.0.0.1", str(port), str(bus))
        for number, primary in enumerate(ports[:primaries]):
            first, after = _first_slots(primaries)[number : number + 2]
            _ask(primary, "cluster", "addslotsrange", str(first), str(after - 1))
            _replicate(nodes, primary, ports[primaries + number :: primaries])
        nodes.wait(lambda: all("cluster_state:ok" in _ask(port, "cluster", "info") for port in ports))
        promises = ("flushed on one node; " if always else "in memory; ") + _ASYNCHRONOUS
        yield PeerStore(name, __name__, promises, nodes, [f"127.0.0.1:{port}" for port in ports[:primaries]])


@contextmanager
def redis_primary() -> Iterator[PeerStore]:
    """Run a primary with two replicas, without cluster mode. Each of them flushes each write."""
    with StoreProcesses("redis", 3) as nodes:
        primary = nodes.ports[0]
        for port in nodes.ports:
            replication = [] if port == primary else ["--replicaof", "127.0.0.1", str(primary)]
            nodes.start([*_server(nodes, port, always=True), "--repl-diskless-sync-delay", "0", *replication])
        nodes.wait(lambda: _ask(primary, "info", "replication").count("online") == 2)
        yield PeerStore("redis", __name__, f"flushed on one node; {_ASYNCHRONOUS}", nodes, [f"127.0.0.1:{primary}"])


def _server(nodes: StoreProcesses, port: int, *, always: bool) -> list[str]:
    folder = nodes.folder / str(port)
    folder.mkdir()
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--dir", str(folder), "--save", ""]
    return [*command, "--daemonize", "no", "--appendonly", "yes" if always else "no", "--appendfsync", "always"]


def _replicate(nodes: StoreProcesses, primary: int, replicas: list[int]) -> None:
    identity = _ask(primary, "cluster", "myid")
    for port in replicas:
        nodes.wait(lambda port=port: _ask(port, "cluster", "replicate", identity) == "OK")  # type: ignore[misc]  # bound early
    nodes.wait(lambda: f"connected_slaves:{len(replicas)}" in _ask(primary, "info", "replication"))


def load(task: PeerTask) -> Outcome:
    """Fill the Redis primaries with the plan's keys, run its workload, and return the statistics.

    Each primary gets an equal share of the requests in flight, as pipelines from a thread of its own. Each command
    counts with the latency of its pipeline. A client for each primary is faster than the cluster client of redis-py.
    """
    addresses, plan = task.addresses, task.plan
    keys = _keys_by_primary(plan, len(addresses))
    shares = [(plan.outstanding + later) // len(addresses) for later in reversed(range(len(addresses)))]
    loads = [
        _PrimaryLoad(address, own, plan, share) for address, own, share in zip(addresses, keys, shares, strict=True)
    ]
    return in_threads([primary.run for primary in loads if primary.share]).outcome()


class _PrimaryLoad:
    """A client of one primary. It first writes all of `keys`, and then sends pipelines of `share` commands."""

    def __init__(self, address: str, keys: list[bytes], plan: Plan, share: int) -> None:
        import redis  # an optional extra

        host, _, port = address.rpartition(":")
        self._client = redis.Redis(host=host, port=int(port))
        self._failure = redis.exceptions.RedisError
        self._stream = Stream(plan, "", keys=keys)
        self._value = b"v" * plan.value_bytes
        self.share = share
        for first in range(0, len(keys), _FILL):
            pipeline = self._client.pipeline(transaction=False)
            for key in keys[first : first + _FILL]:
                pipeline.set(key, self._value)
            pipeline.execute()

    def run(self, recorder: LatencyRecorder) -> None:
        """Send pipelines until the end of the measurement."""
        clock, operation, value = time.perf_counter, self._stream.operation, self._value
        while (sent_at := clock()) < recorder.end:
            pipeline = self._client.pipeline(transaction=False)
            for _ in range(self.share):
                is_read, key = operation()
                if is_read:
                    pipeline.get(key)
                else:
                    pipeline.set(key, value)
            try:
                pipeline.execute()
            except self._failure as error:
                recorder.errors.append(type(error).__name__)
                continue
            recorder.latencies += [clock() - sent_at] * self.share
        self._client.close()


def _keys_by_primary(plan: Plan, primaries: int) -> list[list[bytes]]:
    from redis.crc import key_slot  # an optional extra

    keys: list[list[bytes]] = [[] for _ in range(primaries)]
    for key in map(key_of, range(plan.keys)):
        keys[bisect_right(_first_slots(primaries), key_slot(key)) - 1].append(key)
    return keys


def _first_slots(primaries: int) -> list[int]:
    """Return the first hash slot of each primary, followed by the number of all slots."""
    return [_SLOTS * part // primaries for part in range(primaries + 1)]


def _ask(port: int, *words: str) -> str:
    """Return the reply of one node to a command, or an empty string if it fails."""
    import redis  # an optional extra

    with redis.Redis(port=port, decode_responses=True) as client:
        try:
            answer = client.execute_command(*words)
        except redis.exceptions.RedisError:
            return ""
    if answer is True:
        return "PONG" if words == ("ping",) else "OK"
    return str(answer) if not isinstance(answer, dict) else "\n".join(f"{key}:{value}" for key, value in answer.items())


if __name__ == "__main__":
    answer(load(argument(PeerTask)))
