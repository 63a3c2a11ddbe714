"""Sends a read to a deposed leader, after its successor has acknowledged a write of the same key (rule 8).

Random faults rarely do that. An isolated leader steps down about when its successor is elected, and clients follow
the shard map. But after a pause, a leader keeps its role for two heartbeats. Only the read-index round then keeps it
from returning the old value.

An election needs a healthy majority, so this fault replaces the other faults of servers that the seed has drawn.
"""

from collections.abc import Callable
from random import Random
from typing import Final

from zkv.core.client import operations as op
from zkv.core.raft.replica import Role
from zkv.core.shardmap.partitioner import partition_key
from zkv.lab.sim.environment.network import both_ways
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.lab.sim.processes.client import RecordedCall, SimClient
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.testbed import Testbed
from zkv.lab.sim.workload import REGISTERS, TABLES, recorded_call
from zkv.testing.checkers.history import Args, Verb

_POLL_US: Final = 5 * MS
_PAUSE_US_MAX: Final = 6 * SECOND  # then the leader continues also without a successor
_DEADLINE_MS: Final = 1_000


class DeposedLeaders:
    """Deposes one leader at a time. The history has the write and the read, so its checkers judge them.

    `later` schedules an action after so many microseconds, unless fault injection stops before.
    """

    def __init__(self, testbed: Testbed, later: Callable[[int, Callable[[], object]], None]) -> None:
        self._testbed = testbed
        self._cluster = testbed.cluster
        self._later = later
        self._clients: dict[str, SimClient] = {}  # by the name of the only node that each one uses
        self._until_us = 0  # when the current fault ends at the latest

    def inject(self, rng: Random) -> str:
        """Begin the fault, and return a description. Return "" if one is running, or the drawn key has no leader."""
        world, network = self._cluster.world, self._cluster.network
        table, key = rng.choice(TABLES), rng.choice(REGISTERS)
        old = self._leader_of(table, key)
        if old is None or world.now_us < self._until_us:
            return ""
        self._until_us = world.now_us + _PAUSE_US_MAX
        value = f"successor.{world.now_us}"
        put = recorded_call(table, key, Verb.PUT, Args(value), op.put(key, value, table=table))
        get = recorded_call(table, key, Verb.GET, Args(), op.get(key, table=table))
        links = both_ways(old.name, [server.name for server in self._cluster.servers() if server is not old])

        def write() -> None:
            new = self._leader_of(table, key)
            if world.now_us >= self._until_us:
                read()
            elif new is None or new is old:
                self._later(_POLL_US, write)
            else:
                self._send(new, put, read)

        def read() -> None:
            old.resume()
            self._send(old, get, end)

        def end() -> None:
            network.repair(links)
            self._until_us = 0

        network.cut(links, "drop")
        old.pause()
        write()
        return f"{old.name} is cut off and paused until its successor has written {table}/{key.decode()}"

    def _leader_of(self, table: str, key: bytes) -> SimNode | None:
        """Return a node that leads the shard of this key and is not paused."""
        shard_map = self._cluster.coordinator.core.state.map
        known = shard_map.table(table)
        info = None if known is None else shard_map.locate(known.table, partition_key(known.partitioner, key))
        for node in self._cluster.alive():
            hosted = None if info is None else node.node.host.hosted.get(info.shard)
            if hosted is not None and hosted.replica.role is Role.LEADER and not node.paused:
                return node
        return None

    def _send(self, node: SimNode, call: RecordedCall, then: Callable[[], None]) -> None:
        """Send a call to this node, whatever the shard map says, and continue when it has ended."""
        if node.name not in self._clients:
            name = f"client of {node.name}"
            self._clients[node.name] = self._testbed.new_client(name, (node.address,), direct=False, has_cache=False)
            self._testbed.clients.append(self._clients[node.name])
        client = self._clients[node.name]

        def wait() -> None:
            self._later(_POLL_US, wait if client.pending_calls else then)

        client.submit(call, _DEADLINE_MS)
        wait()
