"""Leads a large cluster through one event after the other, and measures the CPU time of each turn of the coordinator.

Each event must reach its result, such as a drained node. At the end, the coordinator's indexes are recomputed.
"""

import gc
from collections.abc import Callable, Iterator
from random import Random

from zkv import limits
from zkv.core.coordinator.nodes.registry import NODES_MAX
from zkv.core.coordinator.schedulers.range_balance import EVERY_MS, FIRST_MS
from zkv.core.coordinator.schedulers.splits import split_size
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.coordinator.turn import run_turn
from zkv.core.message import Message
from zkv.core.placement.shard_counts import spread_size
from zkv.core.protocol import messages as m
from zkv.core.shardmap.messages import NodeState
from zkv.ids import NodeId
from zkv.lab.sim.capacity.first_map import RANGE_TABLE, first_command, node_info
from zkv.lab.sim.capacity.model import ModelCluster
from zkv.lab.sim.capacity.process import MemoryCoordinator
from zkv.lab.sim.checkers.coordinator_indexes import check_indexes
from zkv.lab.sim.environment.world import InvariantViolation
from zkv.server.process_tuning import tune_gc
from zkv.wire import codec

TURN_MS_TARGET = 200
SHARDS_PER_NODE_MIN = 10  # with fewer, the hash table would split throughout the simulation
SHARDS_MAX = 50_000
_STEP_MS = 50
_EVENT_MS_MAX = 120_000
_CLIENTS = 20  # so many clients fetch the map at once
_CLIENT_PREFIX = b"client"


class EventCost(Message, frozen=True, gc=False):
    """What one event has cost the coordinator: its longest turn, the number of its turns, and their total CPU time.

    `simulated_ms` is the duration of the event.
    """

    event: str
    longest_turn_ms: float
    turns: int
    cpu_ms: int
    simulated_ms: int


class CapacitySimulation:
    """Runs the real coordinator with about `nodes` modelled nodes and `shards` shards, and times its turns.

    One more node joins during the simulation. `cpu_s` returns the CPU time of the process.
    """

    def __init__(self, nodes: int, shards: int, seed: int, cpu_s: Callable[[], float]) -> None:
        self._rng = rng = Random(seed)
        self._cpu_s = cpu_s
        self._turns_s: list[float] = []
        self._client_replies = 0
        self._process = MemoryCoordinator(rng)
        self._model = ModelCluster(0, rng)
        self._run_until(lambda: self.state.map.version > 0 and not self._process.is_flushing)
        infos = [node_info(number, rng) for number in range(min(nodes, NODES_MAX - 1))]
        shards = min(max(shards, SHARDS_PER_NODE_MIN * nodes), SHARDS_MAX)
        self._process.restart_after(first_command(self.state, infos, shards, rng))
        early, full = [split_size(size, self.state.map) for size in (self.state.early_size, limits.SPLIT_BYTES)]
        ranges = self.state.map.shard_count(RANGE_TABLE.table)
        self._model = ModelCluster(spread_size(early, full, ranges, len(infos)), rng)
        for info in infos:
            self._model.add_node(info, self.state.map.cluster)
        for shard in self.state.map.shards.values():
            self._model.put_shard(shard)

    @property
    def state(self) -> CoordinatorState:
        """The state that the coordinator has committed."""
        return self._process.core.state

    def costs(self) -> Iterator[EventCost]:
        """Cause one event after the other, and yield the CPU time that each has cost. Raises InvariantViolation.

        Meanwhile the garbage collector has the settings of a server.
        """
        usual = gc.get_threshold()
        tune_gc()
        try:
            for name, event in self._events().items():
                self._turns_s, began_ms = [], self._process.clock_ms
                event()
                longest, total = 1_000 * max(self._turns_s, default=0), 1_000 * sum(self._turns_s)
                yield EventCost(
                    name, round(longest, 1), len(self._turns_s), round(total), self._process.clock_ms - began_ms
                )
        finally:
            gc.unfreeze()
            gc.set_threshold(*usual)

    def _events(self) -> dict[str, Callable[[], None]]:
        return {
            "registration": self._register,
            "steady statistics": self._steady,
            "leader change": self._change_leader,
            "split": self._split,
            "clients fetch the map": lambda: self._ask([m.MapRequest(1)] * _CLIENTS),
            "status": lambda: self._ask([m.StatsRequest(1)]),
            "node joins": self._join,
            "node dies": self._kill,
            "node is drained": self._drain,
            "coordinator failover": self._fail_over,
        }

    def _register(self) -> None:
        connected = self._process.core.driver.liveness.connections
        live = [node for node in self._model.nodes.values() if node.is_alive]
        self._run_until(
            lambda: len(connected) == len(live) and all(node.is_registered and not node.changed for node in live)
        )

    def _steady(self) -> None:
        """Run the idle cluster past the balancer's first decision, and until no move is in progress."""
        end_ms = self._process.clock_ms + FIRST_MS + EVERY_MS // 2
        self._run_until(lambda: self._process.clock_ms >= end_ms and not self.state.operators)

    def _change_leader(self) -> None:
        shard = self._rng.choice(list(self._model.shards))
        self._model.elect(shard)
        self._run_until(lambda: self.state.map.shards[shard] == self._model.shards[shard])

    def _split(self) -> None:
        count = self.state.map.shard_count(RANGE_TABLE.table)
        self._model.grow(self._rng.choice(self.state.map.shards_of(RANGE_TABLE.table)).shard)
        self._run_until(lambda: self.state.map.shard_count(RANGE_TABLE.table) > count and not self.state.splits)

    def _join(self) -> None:
        info = node_info(len(self._model.nodes), self._rng)
        self._model.add_node(info, 0)
        self._run_until(lambda: self.state.map.voter_counts[info.node] > 0 and not self.state.operators)

    def _kill(self) -> None:
        name = NodeId("n0")
        self._model.kill(name)
        self._run_until(lambda: self.state.map.nodes[name].state == NodeState.DOWN and self._is_empty(name))

    def _drain(self) -> None:
        name = NodeId("n1")
        self._ask([m.PlanRequest(1, m.ChangeNode(0, name, "drain"))])
        self._ask([m.ChangeNode(2, name, "drain")])
        self._run_until(lambda: self._is_empty(name))

    def _fail_over(self) -> None:
        check_indexes("the coordinator", self._process.core.driver)
        self._process.start()
        self._register()
        end_ms = self._process.clock_ms + 3 * limits.NODE_DOWN_MS
        self._run_until(lambda: self._process.clock_ms >= end_ms)

    def _is_empty(self, name: NodeId) -> bool:
        return not self.state.map.voter_counts[name]

    def _ask(self, requests: list[Message]) -> None:
        """Send each request from a client of its own, and wait for all replies."""
        self._client_replies = 0
        self._process.inbox += [
            (_CLIENT_PREFIX + b"%d" % at, codec.encode(request)) for at, request in enumerate(requests)
        ]
        self._run_until(lambda: self._client_replies == len(requests))

    def _run_until(self, is_done: Callable[[], bool]) -> None:
        process = self._process
        end_ms = process.clock_ms + _EVENT_MS_MAX
        while not is_done():
            if process.clock_ms >= end_ms:
                raise InvariantViolation(f"an event has no result after {_EVENT_MS_MAX // 1_000} simulated seconds")
            process.clock_ms += _STEP_MS
            process.inbox += self._model.frames(process.clock_ms)
            self._turn()
            while process.inbox or process.is_flushing:
                self._turn()

    def _turn(self) -> None:
        process = self._process
        began_s = self._cpu_s()
        run_turn(process.core, process)
        self._turns_s.append(self._cpu_s() - began_s)
        for peer, body in process.outbox:
            if peer.startswith(_CLIENT_PREFIX):
                self._client_replies += 1
            elif self._model.nodes[NodeId(peer.decode())].is_alive:
                self._model.receive(NodeId(peer.decode()), codec.decode_from_coordinator(body))
        process.outbox.clear()
