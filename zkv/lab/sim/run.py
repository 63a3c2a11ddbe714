"""One simulated run: a cluster under load and faults, then recovery, then the history checkers."""

import gc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from random import Random

from zkv.core.client.admin import create_table, drop_table, set_load_split
from zkv.core.client.request import AdminRequest
from zkv.core.coordinator.placement_driver import DEFAULT_TABLE
from zkv.core.coordinator.schedulers.replicas import STABLE_MS
from zkv.errors import NoSuchTable, ZkvError
from zkv.lab.sim.backups import BackupLoad, check_backups
from zkv.lab.sim.checkers.convergence import unconverged
from zkv.lab.sim.checkers.gathered_leaders import GatheringChecker
from zkv.lab.sim.crossed.run import CrossedRun
from zkv.lab.sim.deposed_leader import DeposedLeaders
from zkv.lab.sim.distance import check_bulk_rows, draw_link
from zkv.lab.sim.environment.world import MS, SECOND, InvariantViolation, World, describe_error
from zkv.lab.sim.faults.availability import STABLE_US, AvailabilityScenario, AvailabilityTest, draw_tests
from zkv.lab.sim.faults.bootstrap import kill_joining_node, kills_joining_node
from zkv.lab.sim.faults.bursts import alternate_bursts
from zkv.lab.sim.faults.clocks import JUMP_MS_MAX
from zkv.lab.sim.faults.cluster_changes import (
    draw_cluster_settings,
    draw_fast_balancing,
    draw_hot_shard_settings,
    draw_single_node_ms,
    draw_snapshot_limits,
    with_cluster_changes,
)
from zkv.lab.sim.faults.conflicting_admin import with_conflicting_admin
from zkv.lab.sim.faults.coordinator_group import with_coordinator_group
from zkv.lab.sim.faults.holders import HolderFaults, with_caches
from zkv.lab.sim.faults.injector import FaultInjector
from zkv.lab.sim.faults.swarm import BACKUPS, DEPOSED_LEADER, draw, small_limits
from zkv.lab.sim.gateways.part import Gateways, traced_log
from zkv.lab.sim.gateways.swarm import with_gateways
from zkv.lab.sim.load_checks import check_loads
from zkv.lab.sim.machines import draw_machines
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.report import Report
from zkv.lab.sim.shortcut_callers import ShortcutCallers, with_short_delays
from zkv.lab.sim.testbed import Testbed
from zkv.lab.sim.workload import TABLES, TABLES_MAX, ClientWorkload, elements_of, final_reads, set_of
from zkv.testing.checkers.check_all import check_all
from zkv.testing.checkers.verdict import Status

SETTLE_US = 30 * SECOND  # recovery time after the last fault (stated in docs/internals/simulator.md)
CHANGES_COMPLETE_US = 180 * SECOND  # the recovery time of runs in which nodes are added and removed
_START_US = 20 * SECOND
_NODES = 3
_STEPS_MAX = 3_000_000  # half an hour of faults leaves many writes of unknown effect; this bound uses at most 900 MB
_LONG_PAUSES_MS = (100, 200, 400)  # between the requests of a client, so that caches have hits and callers are alone


def simulate(seed: int, plan: Plan | None = None, *, story: Callable[[str], None] | None = None) -> Report:
    """Run the simulation of one seed. A failure of the simulated system is in the report, and is never raised."""
    plan = plan or Plan()
    run = CrossedRun(seed, plan, story) if plan.crossed else Run(seed, plan, story)
    try:
        with small_limits(run.limits), _rare_garbage_collection(), traced_log(run.world, run.report), run.ending():
            run.go()
    except Exception as error:  # any error of the simulated system is a result of the run
        run.report.fail(str(error) if isinstance(error, InvariantViolation) else describe_error(error))
    return run.finish()


@contextmanager
def _rare_garbage_collection() -> Iterator[None]:
    """Run the garbage collector less often. At its usual rate it costs a tenth of the run time."""
    usual = gc.get_threshold()
    gc.set_threshold(50_000, 20, 100)
    try:
        yield
    finally:
        gc.set_threshold(*usual)


class Run:
    """One simulated run: it builds the cluster, the loads and the faults of a seed, and leads them through all phases.

    `go` starts the cluster, runs the bursts of faults, waits for the recovery, and checks the history. It must run
    while `limits` are in force (`small_limits`). `finish` completes the report, also if `go` has raised an error.

    `swarm` has the faults and conditions that the seed has drawn, and `injector` injects them. `loads` send the
    requests of `clients`, and `recorder` keeps their history. `checkers` check the servers after each turn.
    """

    def __init__(self, seed: int, plan: Plan, story: Callable[[str], None] | None) -> None:
        self.report = Report(seed)
        self.world = World(seed, story=story)
        self._plan = plan
        swarm = draw(self.world.rng, plan.without, plan.include)
        swarm = with_coordinator_group(self.world.rng, swarm, plan.without) if plan.coordinators > 1 else swarm
        self.swarm = swarm = with_cluster_changes(self.world.rng, swarm, plan.without) if plan.elastic else swarm
        self.swarm = swarm = with_conflicting_admin(self.world.rng, swarm, plan.without) if plan.whims else swarm
        if plan.gateways:
            self.swarm = swarm = with_gateways(self.world.rng, swarm, plan.without, plan.include)
        self.swarm = swarm = with_caches(self.world.rng, swarm, plan)
        self.swarm = swarm = with_short_delays(self.world, swarm) if plan.lone else swarm
        self.limits = swarm.limits | (
            draw_snapshot_limits(self.world.rng("chunks"), swarm.kinds) if plan.elastic else {}
        )
        self._testbed = testbed = Testbed(
            self.world,
            swarm,
            nodes=_NODES,
            coordinators=plan.coordinators,
            has_twins=plan.twins,
            link=draw_link(self.world, plan),
        )
        self.cluster = testbed.cluster
        self.clients = testbed.clients
        self.checkers = testbed.checkers
        self.recorder = testbed.recorder
        self.gateways: Gateways | None = None
        self._alone_ms = draw_single_node_ms(self.world.rng("lonely start"), plan.without) if plan.elastic else 0
        self._hot_shards = draw_hot_shard_settings(self.world.rng("hot shards"), plan.without) if plan.elastic else None
        self._machines = draw_machines(self.world, plan)
        if self._machines is not None:
            self.limits |= self._machines.limits
            self.checkers.gathering = GatheringChecker(self._machines.machine_of)
            for node in self.cluster.nodes:
                self._machines.add(node)
        for coordinator in self.cluster.coordinators if plan.elastic else ():
            coordinator.initial_settings = draw_cluster_settings(self.world.rng("tuning"), swarm.kinds)
            coordinator.has_fast_balancing = draw_fast_balancing(self.world.rng("evening"), plan.without)
        self.loads: list[ClientWorkload] = []
        self.backups: BackupLoad | None = None
        self._tables = list(TABLES)
        self.injector = FaultInjector(
            self.cluster, self.swarm, plan.skip, self._join, testbed.order, self._create_table
        )
        self._holder_faults = HolderFaults(self.cluster, self.injector, self.clients)
        self.injector.add(DEPOSED_LEADER, DeposedLeaders(testbed, self.injector.later).inject)

    def _join(self) -> SimNode:
        """Start a new node, which registers itself."""
        node = self._testbed.add_node()
        if self._machines is not None:
            self._machines.add(node)
        node.start()
        return node

    def _create_table(self, rng: Random) -> str:
        """Ask for a new table during faults, and return its name, or "" if the run has enough tables.

        Clients use it at once, whether or not it exists yet.
        """
        if len(self._tables) >= TABLES_MAX:
            return ""
        name = f"young{len(self._tables)}"
        kind = rng.choice(["hash", "range"])
        shards = 1 if kind == "hash" else None
        self._testbed.order(create_table(name, rng.getrandbits(60), partitioner=kind, shards=shards, replicas=3))
        self._tables.append(name)
        return name

    def start(self) -> None:
        """Start all processes, and create what the loads need."""
        self.world.log(f"seed {self.report.seed}: {', '.join(self.swarm.kinds)}")
        self.cluster.start(alone_ms=self._alone_ms)
        newcomers = self.world.rng("newcomers")
        if self._alone_ms and kills_joining_node(newcomers, self._plan.without):
            kill_joining_node(self.cluster, newcomers, self._join)
        self._create_clients()
        self._create_tables()
        if BACKUPS in self.swarm.kinds and self.loads:
            self.backups = BackupLoad(self.world, self.clients[0], [load.transfers for load in self.loads])
            self.loads[0].schedules += self.backups.schedules
            self.backups.begin()
        if self._plan.gateways:
            self.gateways = Gateways(
                self.world, self.swarm, self._plan.gateways, self._testbed.new_program, self.report
            )
            self.gateways.add_faults(self.injector)
            self.gateways.prepare()

    def go(self) -> None:
        """Start the cluster, run the bursts of load and faults, and check the recovery and the history.

        Failures go to the report. Raises InvariantViolation, or any error of the simulated processes.
        """
        self.start()
        for number in range(self._plan.bursts):
            if number:
                self._quiet_period()
            self._burst()
        self._check_recovery()
        if self.gateways is not None:
            self.gateways.check()
        self._check_history()
        if self._plan.quiet:
            self._check_quiet_run()

    def _check_quiet_run(self) -> None:
        """Check that no leader was unseated, and that large rows are sent about once."""
        if "squeeze" not in self.swarm.kinds and not self._plan.elastic:  # tiny logs and moves cause snapshots
            for failure in check_bulk_rows(self._testbed, TABLES[0]):
                self.report.fail(failure)
        if elections := sum([server.host.lifecycle.gate.elections for server in self.cluster.servers()]):
            self.report.fail(f"without a fault, {elections} elections have begun")

    @contextmanager
    def ending(self) -> Iterator[None]:
        """End the processes of the gateways after the block."""
        try:
            yield
        finally:
            if self.gateways is not None:
                self.gateways.end()

    def _burst(self) -> None:
        """Run the loads and the faults for the plan's `burst_ms`. Then stop both, and repair the cluster."""
        until_us = self.world.now_us + self._plan.burst_ms * MS
        for load in self.loads:
            load.start()
        if self.gateways is not None:
            self.gateways.start()
        if not self._plan.quiet:
            self.injector.start()
        if self._plan.every_ms:
            alternate_bursts(self.world, self.injector, self.loads, self._plan.every_ms * MS, until_us)
        self.world.run(until_us)
        for load in self.loads:
            load.stop()
        self.injector.stop()
        self._holder_faults.stop()
        if self.gateways is not None:
            self.gateways.stop()

    def _quiet_period(self) -> None:
        """Run a quiet period between two bursts, with little load and the usual pace of the balancer."""
        self._set_fast_balancing(on=False)
        for load in self.loads:
            load.start(rest=True)
        self.world.run(self.world.now_us + self._plan.calm_ms * MS)
        for load in self.loads:
            load.stop()
        self._set_fast_balancing(on=True)

    def _set_fast_balancing(self, *, on: bool) -> None:
        for coordinator in self.cluster.coordinators:
            coordinator.set_fast_balancing(on=on)

    def finish(self) -> Report:
        """Complete the report and return it. This works after a failure too."""
        report = self.report
        report.kinds = [] if self._plan.quiet else list(self.swarm.kinds)
        report.faults = self.injector.counts()
        report.strikes = self.injector.injected
        self._testbed.add_statistics(report)
        return report

    def _create_clients(self) -> None:
        nodes = [node.address for node in self.cluster.nodes]
        shortcut_callers = ShortcutCallers(self.cluster) if self._plan.lone else None
        for number in range(1, 2 if self._plan.gateways else self._plan.clients + 1):
            if number in self._plan.without_clients and not self._plan.gateways:
                continue
            name = f"client{number}"
            rng = self.world.rng(f"client {name}")
            group = tuple(self.cluster.coordinator_addresses())
            known = rng.choice([group, tuple(nodes), (rng.choice(nodes),), (*group, *nodes)])
            direct = known == group or rng.random() < 0.7 or self._plan.cache
            client = self._testbed.new_client(name, known, direct=direct, has_cache=direct and not self._plan.gateways)
            client.watch = partial(self.checkers.after_client_turn, client)
            self.clients.append(client)
            if self._plan.gateways:  # this client only sends admin commands and final reads
                return
            pause_us = rng.choice(_LONG_PAUSES_MS if self._plan.cache or self._plan.lone else [4, 15, 50]) * MS
            load = ClientWorkload(
                self.world,
                client,
                self.recorder,
                self._tables,
                pause_us,
                self._plan.operations,
                self.swarm,
            )
            load.shortcut_callers = shortcut_callers
            self.loads.append(load)

    def _create_tables(self) -> None:
        rng = self.world.rng("tables")
        results: list[object] = []
        first = self.clients[0]
        scattered, ordered = TABLES
        orders: list[AdminRequest[None]] = [
            create_table(scattered, rng.getrandbits(60), shards=rng.choice([1, 2, 3]), replicas=3),
            create_table(ordered, rng.getrandbits(60), partitioner="range", replicas=3, splits=(b"r",)),
        ]
        if (rng.random() < 0.8 or self._plan.cache) and not self._alone_ms:  # the default table only costs time
            orders.append(drop_table(DEFAULT_TABLE))
        if self._hot_shards is not None:
            orders.append(set_load_split(self._hot_shards.requests, self._hot_shards.ms / 1_000))
        for order in orders:
            first.send_admin(order, 15_000, results.append)
        ready = self.world.run(
            self.world.now_us + _START_US, lambda: len(results) == len(orders) and self._testbed.all_led()
        )
        refused = [result for result in results if isinstance(result, ZkvError) and not isinstance(result, NoSuchTable)]
        if not ready or refused:
            raise InvariantViolation(f"the tables were not ready within {_START_US // SECOND} s: {refused}")
        self.world.log("the tables are ready")

    def _check_recovery(self) -> None:
        """Wait for the recovery: every request ends, every shard has a leader, and all replicas are equal.

        If the cluster recovers in time, run the availability tests, the final reads, and the checks of the loads and
        backups. All failures go to the report.
        """
        began_us = self.world.now_us
        if self.gateways is not None:
            self._testbed.remove_distance()
        if self._plan.elastic:  # a node that joined last gets its fair share of replicas only after a stable period
            self.world.run(began_us + STABLE_MS * MS + SECOND)
        settle_us = CHANGES_COMPLETE_US if self._plan.elastic else SETTLE_US
        if not self.world.run(began_us + settle_us, self._has_recovered):
            self._report_unrecovered(began_us)
            return
        self.report.healed_ms = (self.world.now_us - began_us) // MS
        for number, scenario in enumerate(self._availability_tests()):
            self._test_availability(
                scenario, self.world.rng(f"trial {number}" if self._plan.trials else "what a trial does")
            )
        readers = self._testbed.usable_clients()
        for number, call in enumerate(final_reads(self._tables)):
            readers[number % len(readers)].submit(call, 10_000)
        for table in self._tables:
            self._testbed.admin_client().read_set(set_of(table), elements_of(table), 10_000)
        if not self.world.run(self.world.now_us + SETTLE_US, self._has_recovered):
            self._report_unrecovered(began_us)
        calls, nodes = self.recorder.calls, self.cluster.alive()
        for failure in check_loads(
            self.world, self.loads, self._testbed.usable_clients(), calls, SETTLE_US, nodes=nodes
        ):
            self.report.fail(failure)
        if self.backups is not None and (
            failure := check_backups(self.world, self._testbed.admin_client(), self.backups)
        ):
            self.report.fail(failure)

    def _availability_tests(self) -> list[AvailabilityScenario]:
        is_tested = not (self._plan.quiet or self._plan.gateways or self._plan.cache)
        return draw_tests(self.world.rng, self._plan.without, self._plan.trials) if is_tested else []

    def _test_availability(self, scenario: AvailabilityScenario, rng: Random) -> None:
        """Let the cluster settle, run one availability test, report its failures, and wait for the recovery.

        The test stalls disks or stops nodes. Without other faults, it is known which requests must succeed.
        """
        self.world.run(self.world.now_us + STABLE_US)
        test = AvailabilityTest(self.cluster, self._testbed.admin_client(), rng, self._testbed.all_led)
        for failure in scenario(test, self._tables):
            self.report.fail(failure)
        self.world.run(self.world.now_us + CHANGES_COMPLETE_US, self._has_recovered)

    def _has_recovered(self) -> bool:
        return self._testbed.has_recovered() and not self._unfinished_changes()

    def _unfinished_changes(self) -> list[str]:
        """Describe the cluster changes that are not complete. Unless the plan is `elastic`, the list is empty."""
        return unconverged(self.cluster) if self._plan.elastic else []

    def _report_unrecovered(self, since_us: int) -> None:
        for what in (*self._testbed.recovery_errors(), *self._unfinished_changes()):
            self.report.fail(f"{(self.world.now_us - since_us) // SECOND} s after the last fault, {what}")

    def _check_history(self) -> None:
        jump_ms = JUMP_MS_MAX if "clock jump" in self.swarm.kinds else 0
        drift = self.swarm.drift + jump_ms / 1_000  # a clock jumps at most once a second
        for verdict in check_all(self.recorder.calls, drift=drift, jump_ms=jump_ms, steps_max=_STEPS_MAX):
            if verdict.status is Status.VIOLATION:
                self.report.fail(str(verdict))
            elif verdict.status is Status.UNKNOWN and self.report.result == "passed":
                self.report.result = "unknown"
