"""A simulated cluster with a group of coordinators."""

from collections.abc import Callable
from dataclasses import dataclass, field
from types import SimpleNamespace

from zkv.core.client.admin import create_table
from zkv.core.raft.ready import Timing
from zkv.core.shard.descriptor import ShardState
from zkv.core.shardmap.messages import CoordinatorAddresses, MapDelta, MapVersion
from zkv.core.shardmap.shard_map import ShardMap
from zkv.lab.sim.checkers.raft_invariants import RaftInvariants
from zkv.lab.sim.environment.network import ReceivedFrame
from zkv.lab.sim.environment.storage import DiskSpeed
from zkv.lab.sim.environment.world import MS, SECOND, World
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.processes.coordinator import SimCoordinator
from zkv.lab.sim.processes.process import Process
from zkv.testing.checkers.history import Recorder
from zkv.wire import codec

SUBSCRIBER = "ear"


@dataclass
class GroupCluster:
    """Three coordinators, three nodes, a client, and a subscriber that receives every broadcast."""

    world: World = field(default_factory=lambda: World(1))
    results: list[object] = field(default_factory=list)
    created: int = 0
    received: list[tuple[int, str, MapDelta | MapVersion]] = field(default_factory=list)  # time, sender, message
    addresses: dict[str, CoordinatorAddresses] = field(default_factory=dict)  # the last ones of each sender

    def __post_init__(self) -> None:
        self.cluster = Cluster(
            self.world, nodes=3, disk=DiskSpeed(flush_us=500), drift=0.0, timing=Timing(), coordinators=3
        )
        self.checkers = RaftInvariants(self.world, lambda: self.cluster.coordinator.core.state)
        processes: dict[str, Process] = {}
        for coordinator in self.cluster.coordinators:
            self.checkers.add_coordinator(coordinator)
            processes[coordinator.name] = coordinator
        for node in self.cluster.nodes:
            self.checkers.add(node)
            processes[node.name] = node
        self.cluster.network.connect(SUBSCRIBER, self._receive)
        self.cluster.clients.append(SUBSCRIBER)
        self.cluster.start()
        self.cluster.clients.append("client")
        self.client = SimClient(
            self.world,
            self.cluster.network,
            "client",
            self.cluster.clock("client"),
            addresses=tuple(self.cluster.coordinator_addresses()),
            direct=True,
            process_at=lambda name: processes.get(name) or SimpleNamespace(alive=False),  # the map may name no process
            recorder=Recorder(),
        )
        for process in processes.values():
            process.on_lifecycle_change(self.client.wake)

        def check_client() -> None:
            self.checkers.after_client_turn(self.client)

        self.client.watch = check_client
        self.wait_until(self.all_serve, 10)
        self.shards = len(self.map.shards)

    def _receive(self, arrival: ReceivedFrame) -> None:
        message = codec.decode_broadcast(arrival.body)
        if isinstance(message, MapDelta | MapVersion):
            self.received.append((self.world.now_us, arrival.sender.decode(), message))
        elif isinstance(message, CoordinatorAddresses):
            self.addresses[arrival.sender.decode()] = message

    @property
    def leader(self) -> SimCoordinator:
        return next(coordinator for coordinator in self.cluster.coordinators if coordinator.leads[0])

    @property
    def map(self) -> ShardMap:
        return self.cluster.coordinator.core.state.map

    def all_serve(self) -> bool:
        return bool(self.map.shards) and all(
            info.state == ShardState.ACTIVE and info.leader_member() for info in self.map.shards.values()
        )

    def has_leader(self, *without: SimCoordinator) -> bool:
        return any(
            coordinator.leads[0] and coordinator.core.leadership.has_lease
            for coordinator in self.cluster.coordinators
            if coordinator not in without
        )

    def wait_until(self, condition: Callable[[], bool], seconds: float = 5) -> None:
        assert self.world.run(self.world.now_us + int(seconds * SECOND), condition), "the condition did not come true"

    def run_for(self, ms: int) -> None:
        self.world.run(self.world.now_us + ms * MS)

    def others(self, coordinator: SimCoordinator) -> list[SimCoordinator]:
        return [other for other in self.cluster.coordinators if other is not coordinator]

    def start(self, coordinator: SimCoordinator) -> None:
        """Start a coordinator, and wait until it has the latest map."""
        coordinator.start()
        self.wait_until(lambda: self.has_leader() and coordinator.map_version == self.map.version)

    def create(self, name: str) -> None:
        self.created += 1
        self.client.send_admin(create_table(name, 77, replicas=3, shards=4), 20_000, self.results.append)
