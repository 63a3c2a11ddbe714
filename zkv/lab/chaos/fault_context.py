"""What a fault can use: the cluster, a random generator, the network, the disks, and waits that detect failures."""

import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random
from typing import NamedTuple

import zkv
from zkv.core.client.request import Request
from zkv.errors import ZkvError
from zkv.lab.chaos.event_log import ChaosFailed, FaultInterval, RunLog
from zkv.lab.chaos.keys import COUNTERS, REGISTERS, keys_of
from zkv.lab.chaos.load_processes import LoadProcesses
from zkv.lab.chaos.small_disk import SmallDisk
from zkv.local.health import unhealthy_reason
from zkv.testing.cluster import Cluster
from zkv.testing.links.network import Network

_POLL_S = 0.1
_LOG_CHARACTERS = 2_000
_RECOVERY_S = 90.0  # after a fault, every replica must be up and caught up within this time
_REPORT_S = 20.0  # a node must report a change of its state within this time
_LAG_MAX = 1_000  # replicas that differ by at most this many entries count as caught up


class Target(NamedTuple):
    """The cluster under load.

    `ports` has all its listening addresses, including those of broadcasts. `range_table` is the range table of the
    load.
    """

    addresses: list[str]
    ports: list[str]
    range_table: str


class FaultContext:
    """Gives a fault its access to the run. Faults act only through it.

    One fault runs at a time, and begins on a healthy cluster. Each wait also watches the processes, and raises
    ChaosFailed if one has ended unexpectedly.

    If the run uses an existing cluster, `network` and `disk` are None, and `cluster` must not be used.
    """

    def __init__(
        self,
        *,
        run_log: RunLog,
        rng: Random,
        load: LoadProcesses,
        target: Target,
        cluster: Cluster | None = None,
        network: Network | None = None,
        disk: SmallDisk | None = None,
    ) -> None:
        self.rng = rng
        self.target = target
        self.network = network
        self.disk = disk
        self._addresses = target.addresses
        self._cluster = cluster
        self._run_log = run_log
        self.load = load
        # The name of an extra node that a fault may add.
        self.spare = f"node{len(self.nodes()) + 1}" if cluster is not None else ""
        self._interval: FaultInterval | None = None
        self._directories_moved = 0
        self._allowed_exits: dict[str, int] = {}

    @property
    def cluster(self) -> Cluster:
        """The cluster that the run started."""
        assert self._cluster is not None, "a fault that needs processes is not scheduled without them"
        return self._cluster

    def run_fault(self, kind: str, fault: Callable[["FaultContext"], None]) -> None:
        """Run one fault on a healthy cluster, and wait until it is healthy again.

        Raises ChaosFailed if it does not recover.
        """
        interval = self._interval = self._run_log.begin(kind)
        try:
            fault(self)
            interval.undone_ns = time.monotonic_ns()
            self.wait_until_healthy()
            interval.whole_ns = time.monotonic_ns()
            recovery_s = (interval.whole_ns - interval.undone_ns) / 1e9
            self._run_log.log(f"undone; healthy {recovery_s:.1f} s later", kind)
        finally:
            self._interval = None

    def log(self, text: str) -> None:
        """Write a line to the run's event log, and attach it to the fault in progress, if there is one."""
        if self._interval is not None:
            self._interval.told.append(text)
        self._run_log.log(text, self._interval.kind if self._interval is not None else "")

    def sleep(self, least_s: float, most_s: float) -> None:
        """Sleep for a random time between the two bounds. Raises ChaosFailed if a process ends unexpectedly."""
        end = time.monotonic() + self.rng.uniform(least_s, most_s)
        while (left_s := end - time.monotonic()) > 0:
            self.check_processes()
            time.sleep(min(left_s, _POLL_S))

    def check_processes(self) -> None:
        """Raise ChaosFailed if a load or cluster process has ended unexpectedly.

        It also reports to the listener of the event log that the run is still in progress.
        """
        self._run_log.tick()
        self.load.check_processes()
        if self._cluster is not None:
            ended = self._cluster.died()
            for name, status in [item for item in ended.items() if self._allowed_exits.get(item[0]) != item[1]]:
                log_end = self._cluster.log(name)[-_LOG_CHARACTERS:]
                raise ChaosFailed(f"{name} ended unexpectedly with exit status {status}:\n{log_end}")

    def wait_until_healthy(self) -> None:
        """Block until every node is up and every shard has all its replicas, almost caught up.

        Raises ChaosFailed after 90 seconds, or if a process ends unexpectedly.
        """
        end = time.monotonic() + _RECOVERY_S
        with zkv.connect(*self._addresses, timeout_s=5.0) as client:
            while reason := _unhealthy_reason(client):
                self.check_processes()
                if time.monotonic() > end:
                    raise ChaosFailed(f"the cluster is not healthy after {_RECOVERY_S:g} s: {reason}")
                time.sleep(_POLL_S)

    def ask(self, request: Request[object]) -> None:
        """Send a request to the coordinator, and wait for the reply. Raises ZkvError."""
        with zkv.connect(*self._addresses, timeout_s=_REPORT_S) as client:
            client.ask(request).result()

    def wait_until(self, condition: Callable[[zkv.Client], bool], what: str, within_s: float) -> None:
        """Block until the condition holds. A ZkvError from the condition counts as "not yet".

        Raises ChaosFailed, with `what` in its message, after `within_s` or if a process ends unexpectedly.
        """
        with zkv.connect(*self._addresses, timeout_s=5.0) as client:
            self.wait_with(client, condition, what, within_s)

    def wait_with(
        self, client: zkv.Client, condition: Callable[[zkv.Client], bool], what: str, within_s: float
    ) -> None:
        """Like `wait_until`, but with the caller's client, so that it returns as soon as the condition holds."""
        end = time.monotonic() + within_s
        while reason := _failure_reason(condition, client):
            self.check_processes()
            if time.monotonic() > end:
                raise ChaosFailed(f"timeout after {within_s:g} s: {what} ({reason})")
            time.sleep(_POLL_S)

    @contextmanager
    def exit_allowed(self, name: str, status: int) -> Iterator[None]:
        """Let the process `name` end with this exit status during the block, and restart it afterwards if it did."""
        self._allowed_exits[name] = status
        try:
            yield
        finally:
            del self._allowed_exits[name]
        if name in self.cluster.died():
            self.log(f"{name} ended with exit status {status}, as expected; restarting it")
            self.cluster.start(name)

    def wait_until_reported(self, name: str, field: str, value: object) -> None:
        """Block until the node reports this value in its status. Raises ChaosFailed.

        Returns early if the node has ended with an allowed exit status.
        """
        end = time.monotonic() + _REPORT_S
        with zkv.connect(*self._addresses, timeout_s=5.0) as client:
            while (reported := (client.status().get(name) or {}).get(field)) != value:
                self.check_processes()
                if name in self.cluster.died():
                    return  # its exit status is allowed, or `check_processes` would have raised
                if time.monotonic() > end:
                    raise ChaosFailed(f"{name} reports {field} {reported!r} instead of {value!r} for {_REPORT_S:g} s")
                time.sleep(_POLL_S)

    def random_node(self, *, except_for: str = "") -> str:
        """A random node other than `except_for`."""
        return self.rng.choice([name for name in self.nodes() if name != except_for])

    def random_gateway(self) -> str:
        """Return the name of a random gateway."""
        return self.rng.choice(self.cluster.gateways).name

    def nodes(self) -> list[str]:
        """The names of all nodes."""
        return [name for name in self.cluster.names if name not in self.cluster.coordinators]

    def random_coordinator(self) -> str:
        """Return the name of a coordinator: in half of the calls the leader, and otherwise a random one.

        To find the leader, it waits until exactly one coordinator leads, and raises ChaosFailed if that takes too long.
        """
        coordinators = self.cluster.coordinators
        if len(coordinators) > 1 and self.rng.random() < 0.5:
            leaders: list[str] = []

            def has_one_leader(client: zkv.Client) -> bool:
                statuses = client.status()
                leaders[:] = [name for name in coordinators if (statuses.get(name) or {}).get("leading")]
                return len(leaders) == 1

            self.wait_until(has_one_leader, "exactly one coordinator is leader", _REPORT_S)
            return leaders[0]
        return self.rng.choice(coordinators)

    def random_leader(self, table: str) -> str:
        """Return the node that leads a random shard of this table of the load."""
        keys = keys_of(table, 0)
        number = self.rng.randrange(REGISTERS + COUNTERS)
        return self.cluster.leader_of((keys.registers + keys.counters)[number], table)

    def reset_data_dir(self, name: str) -> None:
        """Move the data directory of an ended process away, as docs/operate/emergencies.md describes.

        The process has an empty directory when the caller starts it again.
        """
        self._directories_moved += 1
        data_dir = self.cluster.folder_of(name)
        target = self.cluster.data / "lost" / f"{name}.{self._directories_moved}"
        target.parent.mkdir(exist_ok=True)
        shutil.move(data_dir, target)
        self.log(f"moved {data_dir} to {target}")


def _failure_reason(condition: Callable[[zkv.Client], bool], client: zkv.Client) -> str:
    try:
        return "" if condition(client) else "the condition does not hold"
    except ZkvError as error:
        return error.what


def _unhealthy_reason(client: zkv.Client) -> str:
    try:
        return unhealthy_reason(client, lag_max=_LAG_MAX)
    except ZkvError as error:
        return error.what
