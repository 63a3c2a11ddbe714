"""A simulated cluster that loses machines, and an operator who follows the plan of `zkv recover cluster`."""

from collections.abc import Callable
from itertools import takewhile

from msgspec.structs import replace

from zkv.core.client import admin, operations
from zkv.core.coordinator.recovery.plan import RecoveryPlan, plan_recovery
from zkv.core.message import Message
from zkv.core.protocol.cluster_recovery import Survey, SurveyRequest
from zkv.core.protocol.messages import RecoverShard
from zkv.core.raft.messages import AppendRequest, EntryKind
from zkv.core.raft.ready import Timing
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.shard_map import live_voters
from zkv.lab.sim.environment.network import ReceivedFrame, both_ways
from zkv.lab.sim.environment.storage import DiskSpeed
from zkv.lab.sim.environment.world import MS, SECOND, World
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.processes.coordinator import SimCoordinator
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.processes.process import ROUTER
from zkv.testing.checkers.history import Recorder
from zkv.wire import codec

Server = SimNode | SimCoordinator


class Machines:
    """Machine n has coordinator n and node n. `leader` is a coordinator that runs."""

    def __init__(self, seed: int = 1, *, nodes: int = 3, coordinators: int = 3) -> None:
        self.world = World(seed)
        disk = DiskSpeed(flush_us=500)
        self.cluster = Cluster(self.world, nodes=nodes, disk=disk, drift=0, timing=Timing(), coordinators=coordinators)
        self.nodes, self.coordinators = self.cluster.nodes, self.cluster.coordinators
        self._cut_off: list[Server] = []
        self._replies: list[ReceivedFrame] = []
        self.cluster.network.connect("operator", self._replies.append)
        self.cluster.start()
        self.cluster.clients.append("client")
        self.client = SimClient(
            self.world,
            self.cluster.network,
            "client",
            self.cluster.clock("client"),
            addresses=tuple(self.cluster.coordinator_addresses()),
            direct=True,
            process_at=lambda name: next(one for one in self.cluster.servers() if one.name == name),
            recorder=Recorder(),
        )
        self.until(lambda: bool(self.leader.core.state.map.shards))
        self.call(admin.create_table("t", 1, partitioner="range", replicas=min(nodes, 3)))

    @property
    def leader(self) -> SimCoordinator:
        return max(self.coordinators, key=lambda one: (one.alive, one.map_version, one.leads))

    def until(self, condition: Callable[[], object]) -> None:
        assert self.world.run(self.world.now_us + 60 * SECOND, lambda: bool(condition()))

    def run_for(self, ms: int) -> None:
        self.world.run(self.world.now_us + ms * MS)

    def call(self, request: object) -> object:
        results: list[object] = []
        self.client.send_admin(request, 20_000, results.append)
        self.until(lambda: results)
        assert not isinstance(results[0], Exception), results[0]
        return results[0]

    def put(self, key: str, table: str = "t") -> None:
        self.call(operations.put(key, "v", table=table))

    def has(self, *keys: str, table: str = "t") -> bool:
        return all(self.call(operations.get(key, table=table)) is not None for key in keys)

    def machines(self, *numbers: int) -> list[Server]:
        return [one for number in numbers for one in (self.coordinators[number - 1], self.nodes[number - 1])]

    def kill(self, servers: list[Server]) -> None:
        for server in servers:
            server.kill(power=True)
            server.may_be_refused = True

    def cut_off(self, servers: list[Server]) -> None:
        """Let these servers run, while only the client reaches them."""
        self._cut_off = servers
        others = [one.name for one in self.cluster.servers() if one not in servers]
        for server in servers:
            self.cluster.network.cut(both_ways(server.name, others), "drop")
            server.may_be_refused = True

    def lag_on_node3(self, info: ShardDescriptor, kind: EntryKind) -> None:
        """Let node1 lead the shard. The replica on node3 gets heartbeats, but no entries from one of this kind on."""
        leader = self.nodes[0]
        if leader.host.hosted[info.shard].replica.leader_state is None:
            self.call(admin.transfer_leadership(info.shard, leader.name))
        send = leader.send_to_peers

        def shortened(node: str, message: Message) -> list[Message]:
            if node != "node3" or not isinstance(message, AppendRequest) or message.shard != info.shard:
                return [message]
            entries = tuple(takewhile(lambda entry: entry.kind != kind, message.entries))
            return [replace(message, entries=entries)] if entries or not message.entries else []

        leader.send_to_peers = lambda messages, link: send(
            {peer: [rest for one in batch for rest in shortened(peer[0], one)] for peer, batch in messages.items()},
            link,
        )

    def shards(self) -> list[ShardDescriptor]:
        known = self.leader.core.state.map
        return list(known.shards_of(known.table("t").table))

    def start_empty(self, servers: list[Server]) -> None:
        for server in servers:
            self.cluster.replace_data_dir(server)
            server.start()

    def ask(self, address: str, request: Message) -> Message:
        self._replies.clear()
        server = next(one for one in self.cluster.servers() if one.address == address)
        server.deliver(ReceivedFrame(ROUTER, b"operator", codec.encode(request)))
        self.until(lambda: self._replies)
        return codec.decode_to_client(self._replies[0].body)

    def surveys(self) -> dict[str, Survey]:
        running = [one for one in self.cluster.servers() if one.alive and one not in self._cut_off]
        replies = {one.address: self.ask(one.address, SurveyRequest(1)) for one in running}
        return {address: one for address, one in replies.items() if isinstance(one, Survey)}

    def plan(self) -> RecoveryPlan:
        return plan_recovery(self.surveys())

    def step(self) -> bool:
        """Send what a new run of the command would send first. False: nothing is left."""
        plan = self.plan()
        if plan.order is not None:
            self.ask(plan.address, plan.order)
        for source in plan.next_shards if plan.is_published else ():
            self.ask(plan.address, RecoverShard(1, source.info.shard, source.node))
        return plan.order is not None or bool(plan.shards)

    def recover(self) -> None:
        for _ in range(20):
            self.run_for(2_000)
            if not self.step():
                return
        raise AssertionError((self.plan().order, self.plan().shards))

    def is_whole(self) -> bool:
        """Whether all shards have their copies, and all running coordinators are voters."""
        core = self.leader.core
        known, running = core.state.map, sum(one.alive for one in self.coordinators)
        if core.hosted is None or len(core.hosted.replica.membership.voters) != running:
            return False
        return all(live_voters(known, one) == known.tables[one.table].replicas for one in known.shards.values())
