"""A complete chaos run: a cluster, a load, a sequence of faults, and the verdict."""

import math
import os
import shutil
import time
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path
from random import Random

import msgspec

import zkv
from zkv.core.client import admin
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import partition_key
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import ZkvError
from zkv.lab.chaos import fault_schedule, timeline_plot, verdict
from zkv.lab.chaos.application_load import read_banks, records_of
from zkv.lab.chaos.event_log import ChaosFailed, Listener, RunLog
from zkv.lab.chaos.fault_context import FaultContext, Target
from zkv.lab.chaos.fault_kinds import Needs
from zkv.lab.chaos.faults import INJECTORS
from zkv.lab.chaos.final_reads import read_all
from zkv.lab.chaos.gateway_load import GatewayLoadSettings, read_results
from zkv.lab.chaos.keys import FAULT_SPLIT_POINTS, GENERATION_S, HASH, RANGE, SHARDS, SPLITS, parse_name
from zkv.lab.chaos.link_check import check_links
from zkv.lab.chaos.load import LoadSettings, cache_hits_of
from zkv.lab.chaos.load_processes import LoadProcesses, Settings
from zkv.lab.chaos.namespaces import Namespaces
from zkv.lab.chaos.shortcut_turns import ShortcutTurnCount
from zkv.lab.chaos.small_disk import SmallDisk
from zkv.lab.chaos.tenant_load import TenantLoadSettings
from zkv.lab.chaos.verdict import RunData, RunVerdict
from zkv.testing.checkers.history import Call, Verb, from_lines
from zkv.testing.cluster import Cluster, Place, coordinator_names
from zkv.testing.history_file import now_ns
from zkv.testing.links.host_links import NETWORKS
from zkv.testing.links.network import Network
from zkv.testing.links.proxy import SOCKETS
from zkv.testing.links.proxy_network import Proxies

_PROCESSES, _TASKS = 3, 8
_LONE_SERIES = 30  # a lone caller's requests in a series; only those within 20 ms of the last take a shortcut
_CACHES = (0, 8_192, 1_048_576)  # the cache bytes of each load process; the small cache evicts
_QUIET_S = (1.0, 3.0)  # time between two faults
_REPLICAS = 3
_MOVES_WITH_GATEWAYS = 6  # their loads make a hundred shards; with single moves, drains would fill most of a run
_GATEWAY_RESULT = "gateways.json"
_TENANT_RESULT = "tenants.json"


class RunSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a chaos run. `address` is that of an existing cluster, or "" to start one.

    `not_isolated` says why this process has no private network and mounts, and is "" if it has them. With `lone`, each
    load process is a lone caller: it sends one request at a time, so that shortcuts are taken. `network` is a key
    of NETWORKS, or "" for links without delay.
    """

    seconds: float
    seed: int
    folder: Path
    nodes: int = 3
    coordinators: int = 1
    gateways: int = 0
    tenants: bool = False
    kinds: tuple[str, ...] = ()
    address: str = ""
    rate_per_s: float = 400.0
    lone: bool = False
    network: str = ""
    not_isolated: str = ""


def run(settings: RunSettings, listener: Listener) -> RunVerdict:
    """Run the load and the faults on a new or existing cluster, check the history, and return the verdict.

    Raises ZkvError if the run cannot start. Later failures are part of the verdict.
    """
    settings.folder.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        return _Run(settings, listener, stack).run()


class _Run:
    def __init__(self, settings: RunSettings, listener: Listener, stack: ExitStack) -> None:
        self._settings = settings
        self._stack = stack
        self._rng = Random(settings.seed)
        self._failures: list[str] = []
        self._shortcut_turns = ShortcutTurnCount()
        self._network: Network | None = None
        self._disk: SmallDisk | None = None
        self._cluster: Cluster | None = None
        self._kinds, self._skipped = fault_schedule.select_kinds(settings.kinds, *self._available_needs())
        self._run_log = RunLog(settings.folder, listener)
        stack.callback(self._run_log.close)

    def run(self) -> RunVerdict:
        settings, run_log = self._settings, self._run_log
        for kind, reason in self._skipped.items():
            run_log.log(f"{kind} is skipped: {reason}")
        addresses = [settings.address] if settings.address else self._start_cluster()
        with zkv.connect(*addresses, timeout_s=30.0) as client, self._tables(client) as tables:
            if settings.network:
                self._shape_links(client)
            shard_of = _shard_function(client, tables)
            began_ns = now_ns()
            load = self._stack.enter_context(LoadProcesses(self._loads(addresses, tables, began_ns), settings.folder))
            run_log.log(
                f"{_PROCESSES} load processes send {settings.rate_per_s:g} operations/s; files are in {settings.folder}"
            )
            context = FaultContext(
                run_log=run_log,
                rng=self._rng,
                load=load,
                target=Target(addresses, self._ports(client), tables[1]),
                cluster=self._cluster,
                network=self._network,
                disk=self._disk,
            )
            self._try_step(lambda: self._faults(context, client))
            is_recorded = self._try_step(load.stop)
            generations = math.ceil((now_ns() - began_ns) / 1e9 / GENERATION_S)
            run_log.log(f"the load has ended; reading all keys of {generations} generations")
            self._check_gateway_logs()
            self._try_step(lambda: read_all(client, tables, generations, settings.folder / "history-final.jsonl"))
            final_accounts = settings.folder / "applications-final.jsonl"
            self._try_step(lambda: read_banks(client, tables, began_ns, final_accounts))
            seconds = (now_ns() - began_ns) / 1e9
        calls = history_of(settings.folder)
        run_log.log(f"checking {len(calls):,} operations")
        (settings.folder / "faults.json").write_bytes(msgspec.json.encode(run_log.spans))
        run_data = RunData(
            settings.seed,
            seconds,
            settings.folder,
            self._not_injected(),
            run_log.spans,
            self._failures,
            is_recorded,
            records_of(settings.folder),
            read_results(settings.folder / _GATEWAY_RESULT, settings.folder / _TENANT_RESULT),
            cache_hits_of(settings.folder),
            self._shortcut_turns.total,
        )
        result = verdict.judge_run(calls, run_data, shard_of)
        title = f"zkv chaos --seed {settings.seed}: {'passed' if result.passed else 'FAILED'}"
        self._end_cluster(passed=result.passed)
        if find_spec("matplotlib") is None:
            return msgspec.structs.replace(result, timeline="")
        timeline_plot.draw(calls, run_log.spans, began_ns, title, run_data.timeline)
        return result

    def _not_injected(self) -> dict[str, str]:
        """Return the reason for each kind of fault that was impossible, or was named and has had no turn."""
        injected = {span.kind for span in self._run_log.spans}
        late = [kind for kind in self._settings.kinds if kind not in injected]
        return dict.fromkeys(late, "the run has ended before its turn") | self._skipped

    def _available_needs(self) -> tuple[set[Needs], dict[Needs, str]]:
        """Return what faults can use in this run, and the reason for each need that is not met."""
        settings = self._settings
        if settings.address:
            reason = "an existing cluster only gets faults that need no access to its processes"
            return {Needs.ADDRESS}, {needs: reason for needs in Needs if needs is not Needs.ADDRESS}
        absent = {} if settings.gateways else {Needs.GATEWAYS: "--gateways is not set"}
        if settings.not_isolated:
            absent[Needs.DISK] = settings.not_isolated
        if settings.not_isolated and not SOCKETS.exists():  # proxies need it to identify the source of a connection
            absent[Needs.NETWORK] = f"{settings.not_isolated}, and there is no {SOCKETS}"
        return set(Needs) - set(absent), absent

    def _start_cluster(self) -> list[str]:
        settings = self._settings
        coordinators = coordinator_names(settings.coordinators)
        names = [*coordinators, *(f"node{number}" for number in range(1, settings.nodes + 1))]
        data = settings.folder / "cluster"
        spare = f"node{settings.nodes + 1}"
        if not settings.not_isolated:
            self._disk = SmallDisk(settings.folder / "small-disk", names[-1])
            self._stack.callback(self._disk.close)
        places: dict[str, Place] = {}
        if not settings.not_isolated and not settings.network:  # only proxies give links a distance on every kernel
            self._network = self._stack.enter_context(closing(namespaces := Namespaces([*names, spare])))
            places |= namespaces.places
        if self._disk is not None:
            places[names[-1]] = replace(places.get(names[-1], Place()), folder=self._disk.folder)
            self._run_log.log(f"{names[-1]} has its data directory on a small file system")
        self._cluster = Cluster(
            settings.nodes,
            data,
            coordinators=settings.coordinators,
            gateways=settings.gateways,
            places=places,
            links=self._network is None and (SOCKETS.exists() or bool(settings.network)),
        )
        self._stack.callback(self._cluster.stop)
        self._network = self._network or self._cluster.proxies
        if self._network is not None:
            self._run_log.log(f"links are cut by {self._network.name}")
        if settings.gateways:
            with self._cluster.client(timeout_s=30) as client:
                client.ask(admin.change_settings(moves_per_node=_MOVES_WITH_GATEWAYS)).result()
        description = f"{settings.nodes} nodes" + (
            f" and {settings.coordinators} coordinators" if coordinators[1:] else ""
        )
        self._run_log.log(f"a cluster of {description} serves at {self._cluster.address}")
        return self._cluster.addresses()

    def _shape_links(self, client: zkv.Client) -> None:
        """Give all links their distance and rate, and check the cluster on them before any fault."""
        proxies, link = self._network, NETWORKS[self._settings.network]
        assert isinstance(proxies, Proxies)
        client.ask(admin.set_gathering(is_on=False)).result()  # distant hosts share no cores
        proxies.shape(link)
        self._run_log.log(f"all links have {link.describe()}")
        nodes = [node.node for node in client.shard_map().nodes]
        if self._try_step(lambda: check_links(client, proxies, nodes)):
            self._run_log.log("large rows were sent about once, without an election")

    @contextmanager
    def _tables(self, client: zkv.Client) -> Iterator[list[str]]:
        """Create the hash table and the range table of the load, and yield their names.

        On an existing cluster the names are unique, and the tables are dropped at the end of the block.
        """
        tag = f"chaos-{os.urandom(4).hex()}-" if self._settings.address else ""
        tables = [tag + HASH, tag + RANGE]
        replicas = _REPLICAS if self._settings.address else min(_REPLICAS, self._settings.nodes)
        client.create_table(tables[0], "hash", replicas=replicas, shards=SHARDS)
        client.create_table(tables[1], "range", replicas=replicas, splits=SPLITS)
        try:
            yield tables
        finally:
            if self._settings.address:
                for table in tables:
                    client.drop_table(table)

    def _loads(self, addresses: list[str], tables: list[str], began_ns: int) -> list[Settings]:
        settings = self._settings
        loads: list[Settings] = [
            LoadSettings(
                name=f"p{number}",
                addresses=addresses,
                tables=tables,
                history=str(settings.folder / f"history-p{number}.jsonl"),
                seed=settings.seed,
                rate_per_s=settings.rate_per_s / _PROCESSES,
                tasks=1 if settings.lone else _TASKS,
                series=_LONE_SERIES if settings.lone else 1,
                began_ns=began_ns,
                cache=_CACHES[number - 1],
            )
            for number in range(1, _PROCESSES + 1)
        ]
        if self._cluster is not None and settings.gateways:
            loads.append(
                GatewayLoadSettings(
                    name="gateways",
                    addresses=addresses,
                    gateways=self._cluster.gateways,
                    seed=settings.seed,
                    rate_per_s=settings.rate_per_s,
                    result=str(settings.folder / _GATEWAY_RESULT),
                )
            )
        if settings.tenants:
            result = str(settings.folder / _TENANT_RESULT)
            loads.append(TenantLoadSettings("tenants", addresses, settings.seed, settings.rate_per_s, result))
        return loads

    def _ports(self, client: zkv.Client) -> list[str]:
        """Return the addresses of the coordinators, their broadcasts and the nodes, but not of gateways."""
        shard_map = client.shard_map()
        return [*shard_map.coordinators, *shard_map.publishers, *(node.address for node in shard_map.nodes)]

    def _faults(self, context: FaultContext, client: zkv.Client) -> None:
        """Inject faults until the time is over. The first is injected in any case, however late the cluster serves."""
        end = time.monotonic() + self._settings.seconds
        context.wait_until_healthy()
        context.sleep(*_QUIET_S)
        for kind in fault_schedule.fault_sequence(self._kinds, self._rng):
            self._shortcut_turns.read(client)
            context.run_fault(kind, INJECTORS[kind])
            context.sleep(*_QUIET_S)
            if time.monotonic() > end:
                break
        self._shortcut_turns.read(client)

    def _check_gateway_logs(self) -> None:
        """Fail the run if a gateway has logged a traceback. It survives such an exception, so only its log shows it."""
        if self._cluster is None:
            return
        for gateway in self._cluster.gateways:
            if "Traceback" in self._cluster.log(gateway.name):
                self._failures.append(f"{gateway.name} has logged an unexpected exception")

    def _end_cluster(self, *, passed: bool) -> None:
        """Stop the cluster if this run started it. Its data directories are kept only if the run failed."""
        if self._cluster is None:
            return
        self._cluster.stop()
        if not passed and self._disk is not None:
            self._disk.keep(self._cluster.data / self._disk.node)
        if passed:
            for data_dir in [path for path in self._cluster.data.iterdir() if path.is_dir()]:
                shutil.rmtree(data_dir)

    def _try_step(self, step: Callable[[], None]) -> bool:
        """Run a step and return whether it succeeded. ChaosFailed or ZkvError is recorded as a failure of the run."""
        try:
            step()
        except (ChaosFailed, ZkvError) as error:
            self._failures.append(str(error))
            self._run_log.log(f"FAILED: {error}")
            return False
        return True


def _shard_function(client: zkv.Client, tables: Sequence[str]) -> Callable[[Call], int]:
    """Return a function that maps an operation to a number for its shard.

    The range table counts as split at all points where a fault may split it, and its parts get negative numbers.
    """
    shard_map = ShardMap(client.shard_map())
    infos = {table: shard_map.tables_by_name[table] for table in tables}
    borders = sorted((*SPLITS, *FAULT_SPLIT_POINTS))

    def shard_of(call: Call) -> int:
        table, key = parse_name(call.key)
        if call.op is Verb.ADD:  # each element of a set is a row
            key += (call.args.value or "").encode()
        if infos[table].partitioner is Partitioner.RANGE:
            return -1 - bisect_right(borders, key)
        shard = shard_map.locate(infos[table].table, partition_key(infos[table].partitioner, key))
        assert shard is not None, "the shards of a table cover all keys"
        return shard.shard

    return shard_of


def history_of(folder: Path) -> list[Call]:
    """Read all operations from a run's history files. An incomplete last line, left by a kill, is ignored."""
    calls: list[Call] = []
    for path in sorted(folder.glob("history-*.jsonl")):
        with path.open("rb") as lines:
            calls += from_lines(line for line in lines if line.endswith(b"\n"))
    return calls
