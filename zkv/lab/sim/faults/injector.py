"""Injects the kinds of fault that a swarm has drawn.

Each kind has its own random generators, for its times and for each of its faults. A plan can therefore leave out a kind
or a single fault, and the others stay the same. The injector checks no invariant. It never loses the disks of two nodes
while a shard still needs the first: acknowledged writes survive only while a majority keeps its disks.
"""

from collections import Counter
from collections.abc import Callable
from random import Random

from zkv.lab.sim.environment.network import CALM, Cut, Link, both_ways
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.lab.sim.faults.clocks import ClockFaults
from zkv.lab.sim.faults.cluster_changes import CLUSTER_CHANGE_FAULTS, ClusterChangeFaults, Order
from zkv.lab.sim.faults.conflicting_admin import CONFLICTING_ADMIN_FAULTS, ConflictingAdminFaults
from zkv.lab.sim.faults.coordinator_group import CoordinatorReplacement
from zkv.lab.sim.faults.cut_files import CutFiles
from zkv.lab.sim.faults.lost_map import MapLoss
from zkv.lab.sim.faults.raft_scenarios import RaftFaultScenarios
from zkv.lab.sim.faults.swarm import Swarm
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.processes.coordinator import SimCoordinator
from zkv.lab.sim.processes.node import SimNode

_NODES_MAX = 5
_RESTART_INTERVAL_US = 500 * MS
ALL_RESTARTED_US = 10 * SECOND  # by then a stopping node has exited and restarted


class FaultInjector:
    """Injects the faults of a swarm at random times between `start` and `stop`, which may be called repeatedly.

    Each fault has a name of kind and number, such as "kill 3", and a random generator of its own. `stop` cancels all
    scheduled faults and repairs the cluster, so that the run can then demand a recovery.

    `skip` names single faults to leave out. `join` starts a new node, `order` sends an admin request, and `make_table`
    creates a table.
    """

    def __init__(
        self,
        cluster: Cluster,
        swarm: Swarm,
        skip: tuple[str, ...],
        join: Callable[[], SimNode],
        order: Order,
        make_table: Callable[[Random], str],
    ) -> None:
        self.injected: list[str] = []  # faults that had an effect, as kind and number: "kill 3"
        self._cluster = cluster
        self._world = cluster.world
        self._swarm = swarm
        self._every_us = swarm.every_us  # replaced when the rates change, which voids the faults scheduled before
        self._skip = frozenset(skip)
        self._drawn: dict[str, int] = {}  # faults drawn so far, by kind
        self._times: dict[str, Random] = {}
        self._rng = cluster.world.rng("trouble")  # the generator of the current fault
        self._restart_until_us = 0
        self._period = 0  # counts starts and stops: what an earlier period has scheduled is void
        self._join = join
        self._stopped: set[str] = set()  # nodes that are down until `stop`
        self._raft_scenarios = RaftFaultScenarios(cluster, self.later)
        clocks = ClockFaults(cluster, swarm)
        changes = ClusterChangeFaults(cluster, join, order, self.later)
        conflicts = ConflictingAdminFaults(cluster, order, self.later)
        self._admin: dict[str, ClusterChangeFaults | ConflictingAdminFaults] = {}
        self._admin |= dict.fromkeys(CLUSTER_CHANGE_FAULTS, changes)
        self._admin |= dict.fromkeys(CONFLICTING_ADMIN_FAULTS, conflicts)
        map_loss = MapLoss(cluster, self._start_coordinator, self.later)
        cut_files = CutFiles(cluster, self._start_server, self.later)
        self._replacement = CoordinatorReplacement(cluster, order, self.later)
        self._actions: dict[str, Callable[[], str]] = {
            "kill": self._kill,
            "kill all": self._kill_all,
            "pause": self._pause,
            "stop": self._stop_node,
            "isolate": self._isolate,
            "split": self._split,
            "one way": self._one_way,
            "break": self._break,
            "slow link": self._slow_link,
            "slow disk": self._slow_disk,
            "full disk": self._full_disk,
            "lost disk": self._lose_disk,
            "bad disk": self._damage_disk,
            "cut file": lambda: cut_files.inject(self._rng),
            "failed flush": self._fail_flush,
            "coordinator": self._kill_coordinator,
            "coordinator disk": self._impair_coordinator_disk,
            "lost map": lambda: map_loss.inject(self._rng),
            "lost coordinator": self._lose_coordinator,
            "swap coordinator": lambda: self._replacement.replace(self._rng),
            "join": self._join_node,
            "leave": self._leave,
            "creation": lambda: make_table(self._rng),
            "clock jump": lambda: clocks.jump(self._rng),
            "clock leap": lambda: clocks.leap(self._rng),
            "ploys": lambda: self._raft_scenarios.start(self._rng),
        }
        self._actions |= {kind: lambda kind=kind: self._admin[kind].inject(kind, self._rng) for kind in self._admin}

    def add(self, kind: str, inject: Callable[[Random], str]) -> None:
        """Add a kind of fault. `inject` returns a description of what it has done, or "" if it has done nothing."""
        self._actions[kind] = lambda: inject(self._rng)

    def start(self) -> None:
        """Apply the swarm's network conditions and disk speed, and schedule the first fault of each kind."""
        self._period += 1
        self._cluster.network.weather = self._swarm.weather
        for node in self._cluster.nodes:
            node.machine.speed.flush_us = self._swarm.disk.flush_us
        self.slow_down(1)

    def slow_down(self, times: int) -> None:
        """Set the mean time between faults to `times` that of the swarm, and schedule each kind's next fault anew."""
        self._every_us = {kind: every_us * times for kind, every_us in self._swarm.every_us.items()}
        for kind in self._swarm.kinds:
            if kind in self._actions:
                self._schedule(kind)

    def stop(self) -> None:
        """Cancel the scheduled faults, repair the links and disks, and resume or start all servers.

        A server that refuses its data directory gets an empty one. Nodes that were removed for good stay down.
        """
        self._period += 1
        cluster = self._cluster
        self._world.log("faults end")
        cluster.network.weather = CALM
        cluster.network.repair_all()
        for machine in [process.machine for process in cluster.servers()]:
            machine.speed.stall_probability = 0.0
            machine.speed.flush_us = min(machine.speed.flush_us, 5_000)
            folder = machine.data_dir
            folder.is_below_reserve = folder.disk.full = folder.disk.failing = False
        self._stopped.clear()
        for faults in dict.fromkeys(self._admin[kind] for kind in self._swarm.kinds if kind in self._admin):
            faults.restore()
        self._restart_until_us = self._world.now_us + ALL_RESTARTED_US
        self._restart_processes(self._period)

    def counts(self) -> dict[str, int]:
        """Number of injected faults by kind."""
        return dict(sorted(Counter(fault.rpartition(" ")[0] for fault in self.injected).items()))

    def _restart_processes(self, period: int) -> None:
        """Resume the paused servers and start those that are down. A damaged data directory is replaced.

        This repeats for a while, because a stopping process exits later. It ends with the next `start` or `stop`, which
        makes `period` outdated.
        """
        if period != self._period:
            return
        for process in self._cluster.servers():
            process.resume()
            if not process.alive and process.broken:
                self._cluster.replace_data_dir(process)
            if not process.alive:
                process.start()
        if self._world.now_us < self._restart_until_us:
            self._world.after(500 * MS, lambda: self._restart_processes(period))

    def _schedule(self, kind: str) -> None:
        times, every_us = self._times.setdefault(kind, self._world.rng(f"times {kind}")), self._every_us
        delay_us = int(times.expovariate(1.0) * every_us[kind]) + 10 * MS
        self.later(delay_us, lambda: self._inject(kind) if every_us is self._every_us else None)

    def later(self, delay_us: int, action: Callable[[], object]) -> None:
        """Schedule an action that is void after the next `start` or `stop`."""
        period = self._period

        def act() -> None:
            if period == self._period:
                action()

        self._world.after(delay_us, act)

    def _inject(self, kind: str) -> None:
        number = self._drawn[kind] = self._drawn.get(kind, 0) + 1
        name = f"{kind} {number}"
        if name not in self._skip:
            self._rng = self._world.rng(f"strike {name}")
            effect = self._actions[kind]()
            if effect:
                self.injected.append(name)
                self._world.log(f"* {name}: {effect}")
        self._schedule(kind)

    def undo_later(self, max_ms: int, undo: Callable[[], None]) -> str:
        """Undo the current fault after a random time, unless `stop` is earlier. Returns that time as text."""
        delay_us = int(self._rng.choice([0.02, 0.2, 1.0]) * max_ms * (0.5 + self._rng.random()) * MS)
        self.later(delay_us, undo)
        return f"for {delay_us // MS} ms"

    def _random_node(self) -> SimNode | None:
        alive = self._cluster.alive()
        return self._rng.choice(alive) if alive else None

    # Processes

    def _kill(self) -> str:
        node = self._random_node()
        if node is None:
            return ""
        power = self._rng.random() < 0.5
        node.kill(power=power)
        down = self.undo_later(3_000, lambda: self._start(node))
        return f"{node.name} {'loses power' if power else 'is killed'} {down}"

    def _kill_all(self) -> str:
        power = self._rng.random() < 0.5
        for node in self._cluster.nodes:
            node.kill(power=power)
            self.undo_later(1_000, lambda node=node: self._start(node))  # type: ignore[misc]  # binds the variable
        return "every node loses power" if power else "every node is killed"

    def _pause(self) -> str:
        node = self._random_node()
        if node is None or node.paused:
            return ""
        node.pause()
        return f"{node.name} {self.undo_later(3_000, node.resume)}"

    def _stop_node(self) -> str:
        node = self._random_node()
        if node is None:
            return ""
        node.stop()
        self.later(4 * SECOND, lambda: self._start(node))
        return f"{node.name} (SIGTERM)"

    def _lose_disk(self) -> str:
        node = self._rng.choice(self._cluster.nodes)
        if not self._cluster.can_lose_disk():
            return ""
        node.kill()
        self._cluster.replace_data_dir(node)
        return f"{node.name} loses its disk and is down {self.undo_later(2_000, lambda: self._start(node))}"

    def _kill_coordinator(self) -> str:
        coordinator = self._random_coordinator()
        if not coordinator.alive:
            return ""
        if self._rng.random() < 0.3:
            coordinator.pause()
            return f"{coordinator.name} paused {self.undo_later(3_000, coordinator.resume)}"
        if len(self._cluster.coordinators) > 1 and self._rng.random() < 0.3:
            coordinator.stop()
            self.later(2 * SECOND, lambda: self._start_coordinator(coordinator))
            return f"{coordinator.name} (SIGTERM)"
        coordinator.kill(power=self._rng.random() < 0.5)
        down = self.undo_later(5_000, lambda: self._start_coordinator(coordinator))
        return f"{coordinator.name} is killed {down}"

    def _lose_coordinator(self) -> str:
        """Make a coordinator lose its disk if the coordinator group is healthy, so that a majority remains."""
        coordinator = self._random_coordinator()
        if not self._cluster.can_lose_coordinator() or coordinator not in self._cluster.members():
            return ""
        coordinator.kill()
        self._cluster.replace_data_dir(coordinator)
        down = self.undo_later(2_000, lambda: self._start_coordinator(coordinator))
        return f"{coordinator.name} loses its disk and is down {down}"

    def _start_server(self, server: SimNode | SimCoordinator) -> None:
        if isinstance(server, SimNode):
            self._start(server)
        else:
            self._start_coordinator(server)

    def _start_coordinator(self, coordinator: SimCoordinator) -> None:
        if coordinator.broken:
            self._cluster.replace_data_dir(coordinator)
        if not coordinator.alive:
            coordinator.start()
        if not coordinator.alive:
            self.later(_RESTART_INTERVAL_US, lambda: self._start_coordinator(coordinator))

    def _random_coordinator(self) -> SimCoordinator:
        """Return a random coordinator. If there are several, the leader is the most likely."""
        group = self._cluster.coordinators
        if len(group) == 1:
            return group[0]
        return self._cluster.coordinator if self._rng.random() < 0.6 else self._rng.choice(group)

    def _start(self, node: SimNode) -> None:
        """Restart a node, and try again later if it stays down. First replace an unusable data directory.

        It does nothing if the node runs, was removed, or must stay down until `stop`.
        """
        if node.alive or node.name in self._stopped or node not in self._cluster.nodes:
            return
        if node.broken:
            self._cluster.replace_data_dir(node)
        node.start()
        if not node.alive:
            self.later(_RESTART_INTERVAL_US, lambda: self._start(node))

    def _join_node(self) -> str:
        return self._join().name if len(self._cluster.nodes) < _NODES_MAX and self._cluster.has_map else ""

    def _leave(self) -> str:
        """Stop a random node until the faults end, and return its name. If any node is down already, only return ""."""
        if self._stopped or len(self._cluster.alive()) < len(self._cluster.nodes):
            return ""
        node = self._rng.choice(self._cluster.nodes)
        self._stopped.add(node.name)
        node.stop()
        return node.name

    # Links

    def _cut(self, links: list[Link], max_ms: int) -> str:
        how: Cut = "hold" if self._rng.random() < 0.5 else "drop"
        self._cluster.network.cut(links, how)
        return f"({how}) {self.undo_later(max_ms, lambda: self._cluster.network.repair(links))}"

    def _isolate(self) -> str:
        name = self._rng.choice(self._cluster.names())
        others = [other for other in self._cluster.names() if other != name]
        if self._rng.random() < 0.5:  # clients can still reach it
            others = [other for other in others if not self._cluster.is_client(other)]
        return f"{name} {self._cut(both_ways(name, others), 3_000)}"

    def _split(self) -> str:
        names = self._cluster.names()
        left = [name for name in names if self._rng.random() < 0.5]
        right = [name for name in names if name not in left]
        return f"{left} {self._cut([link for name in left for link in both_ways(name, right)], 2_000)}"

    def _one_way(self) -> str:
        source, target = self._rng.sample(self._cluster.names(), 2)
        return f"{source} to {target} {self._cut([(source, target)], 3_000)}"

    def _break(self) -> str:
        source, target = self._rng.sample(self._cluster.names(), 2)
        self._cluster.network.break_link(source, target)
        self._cluster.network.break_link(target, source)
        return f"between {source} and {target}"

    def _slow_link(self) -> str:
        source, target = self._rng.sample(self._cluster.names(), 2)
        extra_us = self._rng.choice([20, 150, 700]) * MS
        self._cluster.network.slow(source, target, extra_us)
        heal = self.undo_later(3_000, lambda: self._cluster.network.slow(source, target, 0))
        return f"{source} to {target} by {extra_us // MS} ms {heal}"

    # Disks

    def _slow_disk(self) -> str:
        speed = self._rng.choice([node.machine for node in self._cluster.nodes]).speed
        speed.stall_probability, speed.stall_us_max = (
            self._rng.choice([0.01, 0.2, 1.0]),
            self._rng.choice([50, 400, 2_000]) * MS,
        )

        def repair() -> None:
            speed.stall_probability = 0.0

        return self.undo_later(2_000, repair)

    def _impair_coordinator_disk(self) -> str:
        """Slow down or fill the disk of a coordinator. A map change is not published before it is durable."""
        machine = self._random_coordinator().machine
        disk, speed = machine.data_dir.disk, machine.speed
        disk.full = self._rng.random() < 0.5
        if not disk.full:
            speed.stall_probability, speed.stall_us_max = (
                self._rng.choice([0.2, 1.0]),
                self._rng.choice([50, 400, 2_000]) * MS,
            )

        def repair() -> None:
            disk.full = False
            speed.stall_probability = 0.0

        return f"{'full' if disk.full else 'slow'} {self.undo_later(3_000, repair)}"

    def _full_disk(self) -> str:
        """Reduce a node's free space to below the reserve, or to zero. The log notices zero at its next segment."""
        folder = self._rng.choice(self._cluster.nodes).machine.data_dir
        folder.is_below_reserve = True
        folder.disk.full = self._rng.random() < 0.5

        def repair() -> None:
            folder.is_below_reserve = folder.disk.full = False

        return f"{'no' if folder.disk.full else 'little'} space {self.undo_later(3_000, repair)}"

    def _damage_disk(self) -> str:
        """Kill a node, damage a file of its log or delete its rows, and restart it later. Return a description.

        Its next start must detect the damage, unless no data is missing. If the cluster cannot lose a disk now, nothing
        happens and the result is "".
        """
        node = self._rng.choice(self._cluster.nodes)
        if not self._cluster.can_lose_disk():
            return ""
        node.kill(power=self._rng.random() < 0.5)
        folder = node.machine.data_dir
        effect = self._rng.choices([folder.flip, folder.cut_file, folder.lose_rows], [45, 25, 30])[0]()
        return f"{node.name}: {effect or 'no damage'}, down {self.undo_later(1_000, lambda: self._start(node))}"

    def _fail_flush(self) -> str:
        """Let a node's flush fail if it makes one within 200 ms. The node then exits, and rejoins without its data.

        Return its name, or "" if the cluster cannot lose a disk now.
        """
        node = self._random_node()
        if node is None or not self._cluster.can_lose_disk():
            return ""
        disk = node.machine.data_dir.disk
        disk.failing = True

        def repair() -> None:
            disk.failing = False
            self._start(node)

        self.later(200 * MS, repair)
        return node.name
