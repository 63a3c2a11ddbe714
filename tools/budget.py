"""Measures the CPU time of one put, get and transaction, by stage and role.

    python -m tools.budget                               # 20,000 operations, 64 outstanding
    python -m tools.budget --outstanding 1               # one request at a time
    python -m tools.budget --total                       # all processes together, without the cost of measuring stages
    python -m tools.budget --shards 300 --turn-ms 8      # many shards at a low request rate

A coordinator, three nodes and a client run in one thread of one process, with real sockets, logs and engines. So the
CPU time of each stage can be measured, and there are no context switches. The time of a nested stage counts for the
nested stage only. The I/O threads of ZeroMQ and the waits for the disk are not counted.

With `--shards`, every node leads some shards, and the column of a node is the mean of the three nodes. `--turn-ms` sets
how far the clocks advance in each turn: the lower the request rate, the larger the share of periodic work.
"""

import argparse
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

from zkv.client.callback_client import CallbackClient
from zkv.client.socket_loop import SocketLoop
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.request import Request
from zkv.core.client.router import Router
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.node import Node
from zkv.core.node.request_service import RequestService
from zkv.core.raft.replica import Role
from zkv.core.shard.commands import Put
from zkv.core.shard.sessions import Session, Sessions
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.net import clock, socket_io
from zkv.net.clock import now_ms
from zkv.net.poller import Poller
from zkv.server.coordinator import CoordinatorProcess
from zkv.server.node import NodeProcess
from zkv.server.peer_links import PeerLinks
from zkv.server.settings import CoordinatorSettings, NodeSettings
from zkv.server.store import Store
from zkv.testing.ports import ClaimedPorts
from zkv.wire import codec

_DUE_MS = 50
_ARRIVES_S = 0.0004  # delay for messages to arrive when the clocks are simulated
KEYS, VALUE = [b"user%012d" % number for number in range(10_000)], b"v" * 100
STAGES: dict[str, list[tuple[object, str]]] = {
    "receive": [(socket_io, "receive_all"), (socket_io, "receive_all_from_router"), (Poller, "ready")],
    "decode": [(codec, "decode_to_node"), (codec, "decode_to_client")],
    "route": [(Router, "take_messages"), (Node, "from_client")],
    "encode": [(codec, "encode")],
    "send": [(socket_io, "send_nowait"), (socket_io, "send_to_peer")],
    "dedup": [(Sessions, "find"), (Session, "drop_below"), (Session, "store")],
    "append": [(RequestService, "propose")],
    "replicate": [(MultiRaft, "step"), (PeerLinks, "send")],
    "flush": [(Store, "write"), (Store, "flushed")],
    "acknowledge": [(MultiRaft, "persisted")],
    "apply": [
        (ShardStateMachine, "apply"),
        (ShardStateMachine, "finish"),
        (Store, "apply"),
        (Store, "run_background_work"),
    ],
    "read": [(ShardStateMachine, "read")],
    "answer": [(NodeProcess, "reply"), (Router, "receive"), (SocketLoop, "finished")],
    "raft": [(MultiRaft, "turn"), (MultiRaft, "tick")],
}


class Budget:
    """CPU seconds by role and stage. The innermost stage is charged."""

    def __init__(self) -> None:
        self.spent: dict[tuple[str, str], float] = {}
        self.role = ""
        self._open: list[str] = []
        self._since = time.thread_time()

    @contextmanager
    def of(self, role: str) -> Iterator[None]:
        """Charge the block to `role`. Time outside all stages counts as `the rest`."""
        self.enter("the rest")
        self.role = role
        try:
            yield
        finally:
            self.leave()
            self.role = ""

    def enter(self, stage: str) -> None:
        """Start a stage within the current one."""
        self._charge()
        self._open.append(stage)

    def leave(self) -> None:
        """End the current stage."""
        self._charge()
        self._open.pop()

    def watch(self, owner: object, name: str, stage: str) -> None:
        """Charge every call of the function `name` of `owner` to the stage."""
        function: Callable[..., object] = getattr(owner, name)

        def charged(*arguments: object, **named: object) -> object:
            self.enter(stage)
            try:
                return function(*arguments, **named)
            finally:
                self.leave()

        setattr(owner, name, charged)

    def _charge(self) -> None:
        now = time.thread_time()
        if self._open and self.role:
            key = self.role, self._open[-1]
            self.spent[key] = self.spent.get(key, 0.0) + now - self._since
        self._since = now


class InProcessCluster:
    """A cluster whose processes all run in this thread."""

    def __init__(self, folder: Path, budget: Budget, *, shards: int = 1, turn_ms: int = 0) -> None:
        """`turn_ms` is the time that passes in each turn; 0 uses the clocks of the machine."""
        self._budget = budget
        self._shards = shards
        self._turn_ns = turn_ms * 1_000_000
        self._now_ns = time.time_ns()
        if turn_ms:
            clock.time = SimpleNamespace(clock_gettime_ns=lambda which: self._now_ns, time_ns=time.time_ns)  # type: ignore[assignment, attr-defined]
        self._due_ms: dict[int, int] = {}
        self._client_ran = False  # the client has had a turn since the last submit
        self._claimed = ClaimedPorts(5)
        at = [f"127.0.0.1:{port}" for port in self._claimed.ports]
        self._coordinator = CoordinatorProcess(CoordinatorSettings("c", folder / "c", at[0], at[1]))
        self._coordinator.core.load(self._coordinator.store.recovered.replicas, now_ms())
        self.nodes = [
            NodeProcess(NodeSettings(id=name, data=folder / name, listen=listen, join=(at[0],)))
            for name, listen in zip(("n1", "n2", "n3"), at[2:], strict=True)
        ]
        for process in self.nodes:
            process.node.load(process.store.recovered.replicas, now_ms())
        self.client = CallbackClient(at[0], timeout_s=30)

    def turn(self) -> None:
        """Run one turn of each process that has work. No turn blocks."""
        if self._turn_ns:
            self._now_ns += self._turn_ns
            time.sleep(_ARRIVES_S)
        if self._has_work(self._coordinator, self._coordinator._poller):
            with self._budget.of("coordinator"):
                self._coordinator._turn()
        for process in self.nodes:
            if self._has_work(process, process._poller):
                with self._budget.of(self._role_of(process)):
                    process.turn()
        if self._has_work(self.client, self.client._sockets.poller) or not self._client_ran:
            self._client_ran = True
            with self._budget.of("client"):
                self.client.turn(most_ms=0)

    def _role_of(self, process: NodeProcess) -> str:
        if self._shards > 1:
            return "node"
        newest = max(process.node.host.hosted.items(), default=None, key=lambda one: one[0])
        return "leader" if newest is not None and newest[1].replica.role is Role.LEADER else "follower"

    def _has_work(self, process: object, wait: Poller) -> bool:
        """Whether the process has input or its periodic turn is due."""
        now = now_ms()
        if not wait.ready(0) and now < self._due_ms.get(id(process), 0):
            return False
        self._due_ms[id(process)] = now + _DUE_MS
        return True

    @property
    def led(self) -> int:
        """The number of shards whose leader holds a lease."""
        return sum(one.replica.holds_lease() for node in self.nodes for one in node.node.host.hosted.values())

    def ask(self, request: Request[object]) -> None:
        """Submit the request and run turns until it is answered. Raises its error."""
        answers: list[object] = []
        self.client.submit(request, answers.append)
        self._client_ran = False
        while not answers:
            self.turn()
        if isinstance(answers[0], Exception):
            raise answers[0]

    def load(self, ask: Callable[[bytes], Request[object]], outstanding: int, count: int) -> None:
        """Run `count` operations, `outstanding` at a time."""
        submitted = 0

        def next_one(result: object) -> None:
            nonlocal submitted
            if isinstance(result, Exception):
                raise result
            if submitted < count:
                submitted += 1
                self.client.submit(ask(KEYS[submitted * 7_919 % len(KEYS)]), next_one)

        for _ in range(outstanding):
            next_one(None)
        self._client_ran = False
        while self.client.outstanding:
            self.turn()

    def close(self) -> None:
        """Close all processes and release the ports."""
        self.client.close()
        for process in self.nodes:
            process.close()
        self._coordinator._close()
        self._claimed.release()


def _transaction(*keys: bytes) -> Request[None]:
    return commit_request([], [("halves", Put(key, VALUE)) for key in keys])


def table(spent: dict[tuple[str, str], float], count: int) -> list[str]:
    """Return a line for each stage. The column of followers or nodes is the mean of one."""
    many = {"client": 1, "leader": 1, "follower": 2, "node": 3}
    roles = {role: many[role] for role in many if any(role == spender for spender, _ in spent)}
    lines = [f"{'stage':12} " + " ".join(f"{role:>9}" for role in roles)]
    stages = [*STAGES, "the rest"]
    for stage in stages:
        times_us = [spent.get((role, stage), 0.0) / many / count * 1e6 for role, many in roles.items()]
        lines.append(f"{stage:12} " + " ".join(f"{time_us:9.2f}" for time_us in times_us))
    sums = [sum(spent.get((role, stage), 0.0) for stage in stages) / many for role, many in roles.items()]
    return [*lines, f"{'all':12} " + " ".join(f"{figure / count * 1e6:9.2f}" for figure in sums)]


def main(arguments: list[str]) -> None:
    """Measure puts and gets, and print a table for each."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--outstanding", type=int, default=64)
    parser.add_argument("--operations", type=int, default=20_000)
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--turn-ms", type=int, default=0)
    parser.add_argument("--total", action="store_true")
    options = parser.parse_args(arguments)
    signal.alarm(600)  # ends the process if its only thread hangs
    budget = Budget()
    for stage, functions in () if options.total else STAGES.items():
        for owner, name in functions:
            budget.watch(owner, name, stage)
    with tempfile.TemporaryDirectory(prefix="zkv-budget-") as folder:
        cluster = InProcessCluster(Path(folder), budget, shards=options.shards, turn_ms=options.turn_ms)
        cluster.ask(admin.create_table("t", 1, shards=options.shards))
        cluster.ask(admin.create_table("halves", 2, partitioner="range", splits=(b"v",)))
        while cluster.led < options.shards + 2:
            cluster.turn()
        for name, ask in (
            ("put", lambda key: ops.put(key, VALUE, table="t")),
            ("get", lambda key: ops.get(key, table="t")),
            ("transaction on 2 keys of a shard", lambda key: _transaction(key, key + b"/2")),
            ("transaction on 2 keys of 2 shards", lambda key: _transaction(key, b"v" + key)),
        ):
            cluster.load(ask, options.outstanding, options.operations // 4)
            budget.spent.clear()
            began_s = time.thread_time()
            cluster.load(ask, options.outstanding, options.operations)
            if options.total:
                used_us = (time.thread_time() - began_s) / options.operations * 1e6
                sys.stdout.write(f"one {name}: {used_us:.0f} us of CPU\n")
                continue
            title = f"one {name}, {options.outstanding} outstanding, us of CPU\n"
            sys.stdout.write("\n".join([title, *table(budget.spent, options.operations), "", ""]))
        cluster.close()


if __name__ == "__main__":
    main(sys.argv[1:])
