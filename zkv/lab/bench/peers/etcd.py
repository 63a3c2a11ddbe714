"""Three etcd nodes on this machine, and a load on them: asyncio channels of grpcio with hand-encoded requests."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final

from zkv.lab.bench.clients import in_tasks
from zkv.lab.bench.peers.store_process import PeerStore, PeerTask, StoreProcesses
from zkv.lab.bench.plan import Outcome, Plan, Workload, key_of
from zkv.lab.bench.worker import answer, argument
from zkv.lab.bench.workloads import Stream

_PROMISES: Final = "linearizable; acknowledged after a majority has flushed; not sharded"
_FILL: Final = 100  # rows of one transaction; etcd allows 128 operations


@contextmanager
def etcd_nodes() -> Iterator[PeerStore]:
    """Run three etcd nodes on loopback during the block, and yield the store for measurements."""
    with StoreProcesses("etcd", 6) as nodes:
        clients, peers = nodes.ports[:3], nodes.ports[3:]
        cluster = ",".join(f"n{number}=http://127.0.0.1:{port}" for number, port in enumerate(peers))
        for number, (client, peer) in enumerate(zip(clients, peers, strict=True)):
            command = ["etcd", "--name", f"n{number}", "--data-dir", str(nodes.folder / f"n{number}")]
            command += ["--listen-client-urls", f"http://127.0.0.1:{client}"]
            command += ["--advertise-client-urls", f"http://127.0.0.1:{client}"]
            command += ["--listen-peer-urls", f"http://127.0.0.1:{peer}"]
            command += ["--initial-advertise-peer-urls", f"http://127.0.0.1:{peer}"]
            command += ["--initial-cluster", cluster, "--initial-cluster-state", "new", "--log-level", "error"]
            nodes.start(command)
        yield PeerStore("etcd", __name__, _PROMISES, nodes, [f"127.0.0.1:{port}" for port in clients])


async def load(task: PeerTask) -> Outcome:
    """Fill etcd with the plan's keys, run the workload in `plan.outstanding` tasks, and return the statistics.

    The tasks are spread over the nodes, with one gRPC channel to each node.
    """
    import grpc.aio  # an optional extra

    addresses, plan = task.addresses, task.plan
    channels = [grpc.aio.insecure_channel(address) for address in addresses]
    calls = [Calls(channel.unary_unary, plan) for channel in channels]
    keys = [key_of(number) for number in range(plan.keys)]
    for first in range(0, plan.keys, _FILL):
        await calls[0].transaction(keys[first : first + _FILL])
    slots = [calls[number % len(calls)].next for number in range(plan.outstanding)]
    recorder = await in_tasks(slots, plan, grpc.aio.AioRpcError)
    for channel in channels:
        await channel.close()
    return recorder.outcome()


class Calls:
    """The requests of a workload to one node. `method` returns the function that calls a method of the node."""

    def __init__(self, method: Callable[[str], Callable[..., Awaitable[bytes]]], plan: Plan) -> None:
        self._put = method("/etcdserverpb.KV/Put")
        self._range = method("/etcdserverpb.KV/Range")
        self._txn = method("/etcdserverpb.KV/Txn")
        self._stream = Stream(plan, "")
        self._value = b"v" * plan.value_bytes
        self._is_transaction = plan.workload is Workload.transaction

    def next(self) -> Awaitable[bytes]:
        """Start the next request."""
        if self._is_transaction:
            return self.transaction(self._stream.pair())
        is_read, key = self._stream.operation()
        return self._range(field(1, key)) if is_read else self._put(field(1, key) + field(2, self._value))

    def transaction(self, keys: list[bytes]) -> Awaitable[bytes]:
        """Start a transaction that writes the keys."""
        puts = (field(2, field(1, key) + field(2, self._value)) for key in keys)  # RequestOp.request_put
        return self._txn(b"".join(field(2, put) for put in puts), wait_for_ready=True)  # TxnRequest.success


def field(number: int, content: bytes) -> bytes:
    """Encode a field of bytes, or a nested message, as protobuf."""
    return bytes([number << 3 | 2]) + _varint(len(content)) + content


def _varint(number: int) -> bytes:
    parts = bytearray()
    while number > 127:
        parts.append(number & 127 | 128)
        number >>= 7
    parts.append(number)
    return bytes(parts)


if __name__ == "__main__":
    answer(asyncio.run(load(argument(PeerTask))))
