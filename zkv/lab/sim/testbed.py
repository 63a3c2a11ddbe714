"""The processes of one run, with the checkers of their invariants and the check of their recovery."""

from zkv.core.protocol.connection_string import Credentials
from zkv.core.raft.replica import Role
from zkv.core.shard.descriptor import ShardState
from zkv.lab.sim.checkers.convergence import leaked_bytes, map_differences, replica_errors
from zkv.lab.sim.checkers.raft_invariants import RaftInvariants
from zkv.lab.sim.environment.world import MS, World
from zkv.lab.sim.faults.coordinator_group import coordinator_group_errors
from zkv.lab.sim.faults.holders import draw_capacity
from zkv.lab.sim.faults.swarm import Swarm
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.processes.coordinator import SimCoordinator
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.processes.process import Process
from zkv.lab.sim.report import Report
from zkv.testing.checkers.history import Recorder
from zkv.testing.links.host_links import LOOPBACK, HostLink

_ORDER_MS = 5_000


class Testbed:
    """The cluster and the clients of a run, connected to the checkers. Ordinary and crossed runs both use it.

    Each node and coordinator, also one that is added later, is checked after each of its turns.

    `clients` are the clients that the check of the recovery covers: their requests must end, and their shard maps must
    be the newest. `recorder` keeps the history of their calls.
    """

    def __init__(
        self,
        world: World,
        swarm: Swarm,
        *,
        nodes: int,
        coordinators: int,
        has_twins: bool = False,
        link: HostLink = LOOPBACK,
    ) -> None:
        self.world = world
        self.swarm = swarm
        self.cluster = Cluster(
            world,
            nodes=nodes,
            disk=swarm.disk,
            drift=swarm.drift,
            timing=swarm.timing,
            coordinators=coordinators,
            has_twins=has_twins,
        )
        self.link = link  # of all hosts
        if link != LOOPBACK:
            self.cluster.network.shape(link)
        self.clients: list[SimClient] = []
        self.recorder = Recorder()
        self.checkers = RaftInvariants(world, lambda: self.cluster.coordinator.core.state)
        self._processes: dict[str, Process] = {}
        self._connected: list[SimClient] = []  # the clients, and the processes of gateways
        self.cluster.on_map_lost = self.checkers.map_lost
        self.cluster.on_coordinator_added = self._register_coordinator
        for coordinator in self.cluster.coordinators:
            self._register_coordinator(coordinator)
        for node in self.cluster.nodes:
            self._register(node)

    def _register_coordinator(self, coordinator: SimCoordinator) -> None:
        self._processes[coordinator.name] = coordinator
        self.checkers.add_coordinator(coordinator)
        for client in self._connected:
            coordinator.on_lifecycle_change(client.wake)

    def _register(self, node: SimNode) -> None:
        self._processes[node.name] = node
        self.checkers.add(node)
        for client in self._connected:
            node.on_lifecycle_change(client.wake)

    def add_node(self) -> SimNode:
        """Add a node to the cluster, register it with the checkers, and return it without starting it."""
        node = self.cluster.add_node()
        self._register(node)
        return node

    def new_client(
        self, name: str, addresses: tuple[str, ...], *, direct: bool, has_cache: bool, user: Credentials | None = None
    ) -> SimClient:
        """Start and return a client process that knows these addresses at first.

        With `has_cache`, it gets a read cache if the run has caches. The caller decides whether to add it to `clients`.
        """
        self.cluster.clients.append(name)
        client = SimClient(
            self.world,
            self.cluster.network,
            name,
            self.cluster.clock(name),
            addresses=addresses,
            direct=direct,
            process_at=self._process,
            recorder=self.recorder,
            cache=draw_capacity(self.world.rng(f"cache {name}"), self.swarm) if has_cache else 0,
            user=user,
        )
        for process in self._processes.values():
            process.on_lifecycle_change(client.wake)
        self._connected.append(client)
        return client

    def new_program(self, name: str) -> SimClient:
        """Start a process with a client that knows all coordinators and nodes."""
        addresses = (*self.cluster.coordinator_addresses(), *[node.address for node in self.cluster.nodes])
        return self.new_client(name, addresses, direct=True, has_cache=True)

    def _process(self, name: str) -> Process:
        return self._processes[name]

    def usable_clients(self) -> list[SimClient]:
        """Return the clients that were given the address of a server that is not removed, or all if none was."""
        gone = {node.address for node in self.cluster.removed_nodes}
        return [client for client in self.clients if set(client.router.endpoints.seed_addresses) - gone] or self.clients

    def admin_client(self) -> SimClient:
        """Return the client that sends admin requests."""
        return self.usable_clients()[0]

    def order(self, request: object) -> None:
        """Send an admin request that is not in the history. Its result is ignored."""
        self.admin_client().send_admin(request, _ORDER_MS, lambda result: None)

    def all_led(self) -> bool:
        """Whether every shard has a leader that holds its lease or is hibernating. False if the map has no shards.

        Shards that are being dropped, or can never be created, do not count.
        """
        led = {
            hosted.shard
            for node in self.cluster.nodes
            if node.alive
            for hosted in node.node.host.hosted.values()
            if hosted.replica.role is Role.LEADER and (hosted.replica.holds_lease() or hosted.replica.is_hibernating)
        }
        shard_map = self.cluster.coordinator.core.state.map
        serving = {info.shard for info in shard_map.shards.values() if info.state is not ShardState.DROPPING}
        return bool(serving) and led >= serving - self.cluster.uncreatable_shards()

    def remove_distance(self) -> None:
        """Make all links fast. Gateways keep renewing their rows, so distant replicas may never be equal at once."""
        if self.link != LOOPBACK:
            self.cluster.network.shape(LOOPBACK)

    def has_recovered(self) -> bool:
        """Whether all requests have ended, all shards have leaders, and all replicas and maps agree.

        It equals `not recovery_errors()`, but makes the cheap checks first.
        """
        if any(client.pending_calls for client in self.clients) or not self.all_led():
            return False
        if coordinator_group_errors(self.cluster) or self._map_differences() or replica_errors(self.cluster.nodes):
            return False
        return next(leaked_bytes(self.cluster.alive()), None) is None

    def recovery_errors(self) -> list[str]:
        """Describe what has not recovered: open requests, shards without a leader, and replicas or maps that differ.

        Faults of the coordinator group and leaked counts of pending bytes are included. The list is empty after a full
        recovery.
        """
        waiting = {client.name: client.pending_calls for client in self.clients if client.pending_calls}
        errors = [f"requests have not ended: {waiting}"] if waiting else []
        errors += [] if self.all_led() else ["not every shard has a leader"]
        errors += [*coordinator_group_errors(self.cluster), *leaked_bytes(self.cluster.alive())]
        return [*errors, *self._map_differences(), *replica_errors(self.cluster.nodes)]

    def _map_differences(self) -> list[str]:
        held = {node.name: node.node.follower.map for node in self.cluster.alive()}
        usable = self.usable_clients()  # any other client finds no cluster after its restart
        reachable = [client for client in self.clients if client in usable or client.router.map_cache.map is not None]
        held |= {client.name: client.router.map_cache.map for client in reachable}
        return map_differences(self.cluster.coordinator.core.state.map, held)

    def add_statistics(self, report: Report) -> None:
        """Complete the report with the trace, and with what the processes have counted."""
        world = self.world
        world.trace(report.result.encode())
        report.trace = world.trace_hash
        report.weather = self.swarm.describe() + ("" if self.link == LOOPBACK else f"; {self.link.describe()}")
        report.simulated_ms = world.now_us // MS
        report.events = world.events
        report.frames = self.cluster.network.sent
        for node in (*self.cluster.nodes, *self.cluster.removed_nodes):
            report.turns += node.turns
            report.steady_turns += node.steady_turns
        report.leaders = self.checkers.leaders_elected
        report.cache_hits = sum([client.cache_hits for client in self._connected])
        report.operations += len(self.recorder.calls)
        for client in self.clients:
            for kind, count in client.outcomes.items():
                report.outcomes[kind] = report.outcomes.get(kind, 0) + count
