"""Availability tests after the last fault: disks stall or nodes are down, and everything else is healthy.

Requests that need none of the failed processes must succeed long before these return. During random faults it is
unknown which requests must succeed; here it is known. In the first test, disks stall. A write needs a majority of the
shard's voters with a working disk. A read needs only that a majority runs. In a coordinator group, a map change needs a
majority of the coordinators. Other requests may wait and are not checked.

In the second test, all nodes but one fail. That node must still serve stale reads of all its replicas.

In the third test, all coordinators fail, and then a node. Clients must find the new leaders without the map.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from random import Random
from typing import Final

from zkv.core.client import operations as op
from zkv.core.client.admin import change_settings
from zkv.core.coordinator.schedulers.leaders import STABLE_MS
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.partitioner import partition_key
from zkv.errors import Unavailable, ZkvError
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.lab.sim.faults.injector import ALL_RESTARTED_US
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.processes.coordinator import SimCoordinator
from zkv.lab.sim.processes.node import SimNode

# By then stopped nodes have stayed down and leadership is balanced. A leadership transfer to a node that fails, or
# has a stalled disk, would need a new election and thus a majority of disks.
STABLE_US = ALL_RESTARTED_US + STABLE_MS * MS + 5 * SECOND
_SHARE = 0.3  # the share of the seeds that run each test
_STALL_US = 40 * SECOND  # duration of a flush, plus or minus half: none ends within a test
_DEADLINE_MS = 8_000  # request deadline: long enough to detect a stalled disk and elect another leader
_DETECTED_MS = 3_000  # by then a node has detected its stalled disk and reacted
_SOON_MS = 1_000
_LED_US = 15 * SECOND  # by then other nodes lead the shards of a failed one
_KEYS = (b"b", b"d", b"s", b"zz")  # keys that no checked operation uses, in several shards
_GRACE_S = 120  # a value that no run starts with, so the map changes


class AvailabilityTest:
    """Injects one known failure, and checks that the requests succeed which the cluster can still serve.

    `led` returns whether every shard has a leader.
    """

    def __init__(self, cluster: Cluster, client: SimClient, rng: Random, led: Callable[[], bool]) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._client = client
        self._rng = rng
        self._led = led
        self._waiting: dict[str, object] = {}  # requests that must succeed: "no answer", or their error

    def stalled_disks(self, tables: Sequence[str]) -> list[str]:
        """Stall some disks, send writes and reads, and then repair everything.

        Return a description of each request that failed although the working disks could have served it.
        """
        stopped = self._maybe_kill_node()
        stalled = self._stall_disks()
        names = ", ".join(process.name for process in stalled)
        self._world.log(f"trial: the disks of {names} stall{f', {stopped.name} is down' if stopped else ''}")
        self._ask_to_write(tables, [node for node in self._cluster.alive() if node not in stalled])
        self._world.run(self._world.now_us + _DETECTED_MS * MS)
        self._ask_to_read(tables)
        self._world.run(self._world.now_us + (_DEADLINE_MS + 1_000) * MS, lambda: not self._waiting)
        self._restore(stalled, stopped)
        return [f"{what} failed while the disks of {names} were stalled: {why}" for what, why in self._waiting.items()]

    def last_node(self, tables: Sequence[str]) -> list[str]:
        """Kill all nodes but one, send stale reads, and restart the nodes. Describe the reads that failed.

        Only reads of the survivor's own replicas must succeed. If its clock went back while a shard hibernated, the age
        of its rows is unknown, and it need not reply.
        """
        running, given = self._cluster.alive(), self._client.router.endpoints.seed_addresses
        survivor = self._rng.choice([node for node in running if node.address in given] or running)
        wait_us = self._rng.choice([0, _LED_US])
        others = [node for node in running if node is not survivor]
        self._world.log(f"trial: all nodes but {survivor.name} are killed")
        for node in others:
            node.kill()
            self._world.run(self._world.now_us + wait_us, self._led)
        for table, key, info in self._places(tables):
            is_voter = any(voter.node == survivor.name for voter in info.membership.voters)
            required = is_voter and not survivor.clock.went_back
            self._ask(f"a stale read of {key!r} in {table}", op.get(key, table=table, r="any"), required=required)
        self._world.run(self._world.now_us + (_DEADLINE_MS + 1_000) * MS, lambda: not self._waiting)
        for node in others:
            node.start()
        return [f"{what} failed while only {survivor.name} was up: {why}" for what, why in self._waiting.items()]

    def no_coordinator(self, tables: Sequence[str]) -> list[str]:
        """Kill all coordinators and one node, send writes and reads, and restart them all.

        Return a description of each request that failed although a majority of its shard's voters ran.
        """
        places = list(self._places(tables))
        coordinators = [process for process in self._cluster.coordinators if process.alive]
        for coordinator in coordinators:
            coordinator.kill()
        stopped = self._rng.choice(self._dispensable())
        self._world.log(f"trial: all coordinators and {stopped.name} are killed")
        stopped.kill()
        self._world.run(self._world.now_us + _LED_US, self._led)
        for table, key, info in places:
            required = _has_majority(info, self._cluster.alive())
            self._ask(f"a write of {key!r} in {table}", op.put(key, b"", table=table), required=required)
            self._ask(f"a read of {key!r} in {table}", op.get(key, table=table), required=required)
        self._world.run(self._world.now_us + (_DEADLINE_MS + 1_000) * MS, lambda: not self._waiting)
        for process in (*coordinators, stopped):
            process.start()
        return [f"{what} failed without {stopped.name} and coordinators: {why}" for what, why in self._waiting.items()]

    def _dispensable(self) -> list[SimNode]:
        """Return the running nodes that a test may kill.

        If the client was given only one address, the node with that address is left out.
        """
        known = self._client.router.endpoints.seed_addresses
        return [node for node in self._cluster.alive() if known != (node.address,)]

    def _maybe_kill_node(self) -> SimNode | None:
        """In 40 % of the calls, kill a node, wait for new leaders, and return it. Otherwise return None."""
        if self._rng.random() < 0.6:
            return None
        stopped = self._rng.choice(self._dispensable())
        stopped.kill()
        self._world.run(self._world.now_us + _LED_US, self._led)
        return stopped

    def _stall_disks(self) -> list[SimNode | SimCoordinator]:
        """Stall the disk of one node, of several or of all, and that of the leading coordinator."""
        nodes = self._cluster.alive()
        stalled: list[SimNode | SimCoordinator] = [*self._rng.sample(nodes, self._rng.choice([1, 1, 2, len(nodes)]))]
        stalled.append(self._cluster.coordinator)
        for process in stalled:
            process.machine.speed.flush_us += _STALL_US
        return stalled

    def _restore(self, stalled: Iterable[SimNode | SimCoordinator], stopped: SimNode | None) -> None:
        """Give the stalled disks their speed back and restart their processes. Also start `stopped`, if given."""
        for process in stalled:
            process.machine.speed.flush_us -= _STALL_US
            process.kill()
            process.start()
        if stopped is not None:
            stopped.start()

    def _ask_to_write(self, tables: Sequence[str], healthy: Sequence[SimNode]) -> None:
        """Send writes to several shards of each table, and a map change.

        A write must succeed only if the `healthy` nodes are a majority of its shard; the map change, only with at least
        three coordinators.
        """
        for table, key, info in self._places(tables):
            required = _has_majority(info, healthy)
            self._ask(f"a write of {key!r} in {table}", op.put(key, b"", table=table), required=required)
            early_write = op.put(key, b"", table=table, w=1)  # may commit only after its deadline
            self._client.send_admin(early_write, _SOON_MS, lambda result: None)
        required = len(self._cluster.members()) > 2
        self._ask("a map change", change_settings(grace_s=_GRACE_S), required=required)

    def _ask_to_read(self, tables: Sequence[str]) -> None:
        for table, key, info in self._places(tables):
            required = _has_majority(info, self._cluster.alive())
            self._ask(f"a read of {key!r} in {table}", op.get(key, table=table), required=required)

    def _places(self, tables: Sequence[str]) -> Iterator[tuple[str, bytes, ShardDescriptor]]:
        """Yield the table name, key and shard for a few fixed keys. Missing tables and inactive shards are skipped."""
        shard_map = self._cluster.coordinator.core.state.map
        for table in [known for name in tables if (known := shard_map.table(name)) is not None]:
            for key in _KEYS:
                info = shard_map.locate(table.table, partition_key(table.partitioner, key))
                if info is not None and info.state == ShardState.ACTIVE:
                    yield table.name, key, info

    def _ask(self, what: str, request: object, *, required: bool) -> None:
        if required:
            self._waiting[what] = "no answer"

        def ended(result: object) -> None:
            if isinstance(result, ZkvError) and required and not _is_result_lost(result):
                self._waiting[what] = result
            else:
                self._waiting.pop(what, None)

        self._client.send_admin(request, _DEADLINE_MS, ended)


AvailabilityScenario = Callable[[AvailabilityTest, Sequence[str]], list[str]]
_TESTS: Final[dict[str, AvailabilityScenario]] = {
    "trial": AvailabilityTest.stalled_disks,
    "last node": AvailabilityTest.last_node,
    "no word": AvailabilityTest.no_coordinator,
}


def draw_tests(rng: Callable[[str], Random], without: tuple[str, ...], rounds: int) -> list[AvailabilityScenario]:
    """Return the availability tests that a seed draws, or with `rounds` all tests so many times.

    The tests named in `without` are left out.
    """
    wanted = {name: test for name, test in _TESTS.items() if name not in without}
    if rounds:
        return [*wanted.values()] * rounds
    return [test for name, test in wanted.items() if rng(name).random() < _SHARE]


def _is_result_lost(error: ZkvError) -> bool:
    """Whether a leader has received the write but can no longer report its result (rule 13).

    Without a reply from a leader, the effect is also unknown, but the error is a Timeout.
    """
    return isinstance(error, Unavailable) and error.effect == "unknown"


def _has_majority(info: ShardDescriptor, nodes: Iterable[SimNode]) -> bool:
    """Whether these nodes include a majority of the shard's voters, and also of its voters and learners together.

    The second condition covers learners that have just become voters.
    """
    names, members = {node.name for node in nodes}, info.membership
    either = (members.voters, members.voters + members.learners)
    return all(sum(voter.node in names for voter in voters) >= majority(len(voters)) for voters in either)
