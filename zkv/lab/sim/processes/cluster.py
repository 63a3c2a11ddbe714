"""A simulated cluster: its coordinators, nodes and clients, and their network."""

from collections.abc import Callable
from dataclasses import replace

from zkv.core.raft.ready import Timing
from zkv.core.shard.descriptor import ShardState
from zkv.ids import ShardId
from zkv.lab.sim.environment.network import CALM, Network
from zkv.lab.sim.environment.storage import DiskSpeed, SimulatedDataDir
from zkv.lab.sim.environment.world import MS, Clock, World
from zkv.lab.sim.processes.coordinator import SimCoordinator
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.processes.process import COORDINATOR, HostMachine, Process

_OFFSET_MS = 10_000_000_000  # the clocks of different machines start at random values


class Cluster:
    """Creates, starts and removes the servers of a run, and tells the faults what the cluster can survive.

    A fault asks `can_lose_disk`, `can_lose_coordinator` or `can_lose_map` before it destroys data, so that no run loses
    more than zkv promises to survive.

    `nodes` and `coordinators` include the processes that are down. `clients` has the names of the client processes.
    """

    def __init__(
        self,
        world: World,
        *,
        nodes: int,
        disk: DiskSpeed,
        drift: float,
        timing: Timing,
        coordinators: int = 1,
        has_twins: bool = False,
    ) -> None:
        self.world = world
        self.network = Network(world, CALM)
        self.clients: list[str] = []
        self._rng = world.rng("cluster")
        self._drift = drift
        self._disk = disk
        self._timing = timing
        self._has_twins = has_twins
        self.on_coordinator_added: Callable[[SimCoordinator], None] = lambda coordinator: (
            None
        )  # called with each later coordinator
        self.on_map_lost: Callable[[], None] = lambda: None
        self._lost_map = 0  # incarnation of the map that was last lost
        self.coordinators: list[SimCoordinator] = []
        for number in range(1, coordinators + 1):
            self._add_coordinator(COORDINATOR if number == 1 else f"{COORDINATOR}{number}")
        self.nodes: list[SimNode] = []
        self.removed_nodes: list[SimNode] = []  # these nodes never start again
        for _ in range(nodes):
            self.add_node()

    def add_node(self) -> SimNode:
        """Add a node with an empty data directory, without starting it."""
        name = f"node{len(self.nodes) + len(self.removed_nodes) + 1}"
        clock, machine = self.clock(name), self._machine()
        node = SimNode(
            self.world,
            self.network,
            name,
            clock,
            machine,
            zone="",
            join=self.coordinator_addresses,
            has_twin=self._has_twins,
        )
        self.nodes.append(node)
        return node

    @property
    def coordinator(self) -> SimCoordinator:
        """The leader in the latest term. Without a leader, the coordinator with the newest shard map."""
        return max(
            self.coordinators, key=lambda coordinator: (coordinator.leads, coordinator.map_version, coordinator.alive)
        )

    def coordinator_names(self) -> list[str]:
        """Return the names of all coordinators."""
        return [coordinator.name for coordinator in self.coordinators]

    def coordinator_addresses(self) -> list[str]:
        """Return the coordinators' addresses, as the configuration of a new process has them."""
        return [coordinator.address for coordinator in self.coordinators]

    def members(self) -> list[SimCoordinator]:
        """Return the members of the coordinator group, as the leading coordinator has them."""
        wanted = self.coordinator.core.state.coordinators
        return [coordinator for coordinator in self.coordinators if any(name == coordinator.name for name in wanted)]

    def add_coordinator(self) -> SimCoordinator:
        """Add a coordinator with an empty data directory, without starting it. No other process knows it yet."""
        coordinator = self._add_coordinator(f"{COORDINATOR}{len(self.coordinators) + 1}")
        self.on_coordinator_added(coordinator)
        return coordinator

    def _add_coordinator(self, name: str) -> SimCoordinator:
        coordinator = SimCoordinator(
            self.world,
            self.network,
            name,
            self.clock(name),
            self._machine(),
            given=self.coordinator_names,
            subscribers=self.subscribers,
        )
        self.coordinators.append(coordinator)
        return coordinator

    def start(self, *, alone_ms: int = 0) -> None:
        """Start the coordinators and the first node, run the world for `alone_ms`, and then start the other nodes."""
        for coordinator in self.coordinators:
            coordinator.start()
        for node in self.nodes:
            if alone_ms and node is not self.nodes[0]:
                self.world.run(self.world.now_us + alone_ms * MS)
                alone_ms = 0
            node.start()

    def clock(self, name: str) -> Clock:
        """Create the clock of a process, with a random offset and a random rate within the run's drift."""
        rng = self.world.rng(f"clock {name}")
        rate = 1.0 + rng.uniform(-self._drift, self._drift)
        return Clock(self.world, offset_ms=rng.randrange(_OFFSET_MS), rate=rate)

    def alive(self) -> list[SimNode]:
        """Return the nodes that run, including paused ones."""
        return [node for node in self.nodes if node.alive]

    def serving(self) -> list[SimNode]:
        """Return the running nodes to which the coordinator may assign replicas."""
        receiving = {info.node for info in self.coordinator.core.state.map.nodes.values() if info.accepts_replicas}
        return [node for node in self.alive() if node.name in receiving]

    def servers(self) -> list[SimNode | SimCoordinator]:
        """Return all nodes and coordinators."""
        return [*self.nodes, *self.coordinators]

    def names(self) -> list[str]:
        """Return the names of all coordinators, nodes and clients, whether they run or not."""
        return [*self.coordinator_names(), *self.subscribers()]

    def subscribers(self) -> list[str]:
        """Return the names of all nodes and clients, which receive the coordinators' broadcasts."""
        return [*(node.name for node in self.nodes), *self.clients]

    def is_client(self, name: str) -> bool:
        """Whether the process with this name is a client."""
        return name in self.clients

    def replace_data_dir(self, process: SimNode | SimCoordinator) -> None:
        """Give the process an empty data directory. It must have ended."""
        process.lose_disk(self._new_data_dir())

    def lose_map(self) -> None:
        """Kill all coordinators, and replace their data directories by empty ones."""
        self._lost_map = self.coordinator.core.state.map.incarnation
        for coordinator in self.coordinators:
            coordinator.kill()
            self.replace_data_dir(coordinator)
        self.on_map_lost()

    @property
    def has_map(self) -> bool:
        """Whether the shard map is not lost, or has been recovered."""
        return self.coordinator.core.state.map.incarnation not in (0, self._lost_map)

    @property
    def can_lose_map(self) -> bool:
        """Whether a fault may destroy the shard map: it exists, and every node has stored the id of the cluster.

        Otherwise the coordinator could get registrations of new nodes only, and found another cluster.
        """
        return self.has_map and all(node.machine.data_dir.cluster for node in self.nodes)

    def remove_node(self, node: SimNode) -> None:
        """Move an ended node to `removed_nodes`, so that it never starts again. The coordinator is not told."""
        assert not node.alive
        self.nodes.remove(node)
        self.removed_nodes.append(node)

    def uncreatable_shards(self) -> set[ShardId]:
        """Return the shards that cannot be created, since all their voters are on permanently removed nodes.

        That occurs if such a node was not yet declared dead when the table was created. With a single replica per
        shard, the table can only be dropped.
        """
        removed = {node.name for node in self.removed_nodes}
        shards = self.coordinator.core.state.map.shards.values()
        creating = (info for info in shards if info.state == ShardState.CREATING)
        return {info.shard for info in creating if all(voter.node in removed for voter in info.membership.voters)}

    def restart(self, process: Process) -> None:
        """Start the process, unless it runs or was removed."""
        if not process.alive and process not in self.removed_nodes:
            process.start()

    def kill(self, process: Process, *, power: bool) -> None:
        """Kill a node or coordinator. With `power`, its machine loses power, so unflushed log writes may be lost."""
        assert isinstance(process, SimNode | SimCoordinator)
        process.kill(power=power)

    def can_lose_disk(self) -> bool:
        """Whether each shard survives the loss of one more disk, all nodes run, and the shard map is known.

        Each replica must know at least three voters, none of them on a lost disk, and no membership change in progress.
        During a replacement, a Raft group of three has four voters and needs three of them. Losing another disk would
        then stop the shard permanently, which is no violation. The replacement ends when all replicas have applied the
        removal (rule 11). A voter counts as lost if it was never created, or has no state yet. No flush may be about to
        fail.
        """
        incarnations = {node.name: node.machine.data_dir.incarnation for node in self.nodes}
        members = [
            hosted.replica.membership for node in self.nodes if node.alive for hosted in node.node.host.hosted.values()
        ]
        whole = all(
            len(group.voters) >= 3
            and not group.learners
            and all(incarnations.get(voter.node) == voter.incarnation for voter in group.voters)
            for group in members
        )
        replicas = (local for node in self.nodes for local in node.node.host.hosted.values())
        with_state = {local.replica.id for local in replicas if local.machine is not None}
        shards = self.coordinator.core.state.map.shards.values()
        active = (info for info in shards if info.state == ShardState.ACTIVE)
        groups = [*members, *(info.membership for info in active)]
        whole = whole and all(voter.replica in with_state for group in groups for voter in group.voters)
        healthy = all(node.alive and not node.machine.data_dir.disk.failing for node in self.nodes)
        return whole and healthy and bool(members) and self.has_map

    def can_lose_coordinator(self) -> bool:
        """Whether the coordinator group survives the loss of one disk.

        All its members must run, and agree on at least three voters with their present data directories, and no
        learner.
        """
        members = self.members()
        incarnations = {coordinator.name: coordinator.machine.data_dir.incarnation for coordinator in members}
        known = [coordinator.core.hosted for coordinator in members if coordinator.alive]
        groups = [hosted.replica.membership for hosted in known if hosted is not None and hosted.machine is not None]
        return len(groups) == len(members) and all(
            len(group.voters) >= 3
            and not group.learners
            and sorted((voter.node, voter.incarnation) for voter in group.voters) == sorted(incarnations.items())
            for group in groups
        )

    def _new_data_dir(self) -> SimulatedDataDir:
        incarnation = self._rng.getrandbits(62)
        return SimulatedDataDir(incarnation, self.world.rng(f"folder {incarnation}"))

    def _machine(self) -> HostMachine:
        return HostMachine(self._new_data_dir(), replace(self._disk), self._timing)
