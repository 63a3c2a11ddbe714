"""A rolling upgrade from the last release by the manual, under writes: `python -m tools.growth.rolling_upgrade`.

Three coordinators, three nodes and two gateways of that release get 2 GB, half of it with long TTLs. Then they and a
continuous backup are upgraded, taken back, and upgraded again. Meanwhile a Python client and a MongoDB driver write,
rows with short TTLs expire, and an app of each release places orders and searches their receipts in tenants. Workers of
both releases serve that app and a plain queue, until the upgrade is finished. No write may be refused. At the end, each
row, TTL, order, receipt and job is checked, in the cluster and in a restore of the backup's last point.
"""

import os
import random
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Annotated

import pymongo

import zkv
from tests.cluster.released_cluster import GATEWAYS, LAST_RELEASE, ROOT, Load, ReleasedCluster, extract_release
from tests.cluster.waits import wait_until
from tests.processes import importing_from_cwd
from tools.growth import upgrade_app
from tools.harness import Bench, benchmark
from zkv.backup.locations import open_location
from zkv.backup.points.stored import timeline_of
from zkv.backup.points.timeline import PointName
from zkv.core.client import operations as ops
from zkv.testing.checkers.expiry import ROUNDING_NS
from zkv.testing.gateway import replica_set_uri

_WAIT_S = 600
_CALLS = 4  # of each load after each step, so that the programs of both releases place orders
_LONG_TTL_S = 86_400
_LATE_S_MAX = 60  # by how much failovers may extend a TTL
_ROUNDING_S = ROUNDING_NS / 1e9
_SHORT_TTLS_S = (1, 3, 10, 30)
_ZKV = (sys.executable, "-m", "zkv")


class Batches:
    """Numbered batches of random rows; the odd ones have a long TTL. A batch follows from its number."""

    def __init__(self, client: zkv.Client, rows: int, value_bytes: int) -> None:
        self.sent_s: list[float] = []
        self._client = client
        self._rows = rows
        self._value_bytes = value_bytes

    def write(self, count: int = 1, timeout_s: float | None = None) -> None:
        """Write the next batches. Raises ZkvError if one is refused."""
        for _ in range(count):
            number, sent_s = len(self.sent_s), time.monotonic()
            self._client.mput(self._batch(number), ttl_s=_LONG_TTL_S if number % 2 else None, timeout_s=timeout_s)
            self.sent_s.append(sent_s)

    def count_wrong(self, client: zkv.Client) -> int:
        """Return the number of written rows that are lost, or have another value or TTL."""
        wrong = 0
        for number in range(len(self.sent_s)):
            rows = self._batch(number)
            reads = [client.ask(ops.get_entry(key), timeout_s=_WAIT_S) for key in rows]
            for read, value in zip(reads, rows.values(), strict=True):
                entry = read.result()
                wrong += entry is None or entry.value != value or not self._is_right_ttl(number, entry.ttl_s)
        return wrong

    def _is_right_ttl(self, number: int, ttl_s: float | None) -> bool:
        if number % 2 == 0:
            return ttl_s is None
        age_s = time.monotonic() - self.sent_s[number]
        return ttl_s is not None and _LONG_TTL_S - age_s - _ROUNDING_S <= ttl_s <= _LONG_TTL_S + _LATE_S_MAX

    def _batch(self, number: int) -> dict[bytes, bytes]:
        source = random.Random(f"{self._value_bytes} {number}")
        return {source.randbytes(16): source.randbytes(self._value_bytes) for _ in range(self._rows)}


class ExpiringRows:
    """Rows with short TTLs. `late_s` has, for each expired one, how long after its time a read first missed it."""

    def __init__(self, client: zkv.Client) -> None:
        self.late_s: list[float] = []
        self._client = client
        self._due_s: dict[bytes, float] = {}

    def write(self) -> None:
        """Write a row, and read the earlier ones."""
        number = len(self.late_s) + len(self._due_s)
        key, ttl_s = b"short/%d" % number, _SHORT_TTLS_S[number % len(_SHORT_TTLS_S)]
        self._due_s[key] = time.monotonic() + ttl_s
        self._client.put(key, b"value", ttl_s=ttl_s)
        self.count_left()

    def count_left(self) -> int:
        """Record the rows that have expired, and return the number of the others."""
        for key, value in self._client.mget(list(self._due_s)).items():
            if value is None:
                self.late_s.append(time.monotonic() - self._due_s.pop(key))
        return len(self._due_s)


class Jobs:
    """The numbered jobs of one queue, which `upgrade_job` counts."""

    def __init__(self, client: zkv.Client, releases: tuple[str, str]) -> None:
        self.queued = 0
        self._client = client
        self._releases = releases
        self._queue = client.queue("upgrade", codec=int)

    def put(self) -> None:
        """Queue the next job."""
        self._queue.put(self.queued)
        self.queued += 1

    def by_release(self) -> dict[str, int]:
        """Return how many jobs the worker of each release has finished."""
        return {release: int(self._client.get(f"release/{release}") or 0) for release in self._releases}

    def wait_for_both_workers(self) -> None:
        """Return when each worker has finished a further job."""
        before = self.by_release()
        wait_until(lambda: all(done > before[one] for one, done in self.by_release().items()), "both workers work")

    def count_wrong(self, client: zkv.Client) -> int:
        """Wait for the last job, and return the number of jobs that were not counted exactly once."""
        wait_until(lambda: not any(client.queue("upgrade").counts()._replace(dead=0)), "all jobs end", within_s=_WAIT_S)
        counts = client.mget([f"job/{number}" for number in range(self.queued)], timeout_s=_WAIT_S)
        return sum(count != b"1" for count in counts.values())


class Orders:
    """The numbered orders of `upgrade_app`. Its programs take turns, so each drops the count that the other cached."""

    def __init__(self, programs: list[subprocess.Popen[str]]) -> None:
        self.placed = 0
        self._programs = programs
        self._pairs = len(programs) ** 2
        self._placing = threading.Lock()

    def leave_out(self, program: subprocess.Popen[str]) -> None:
        """Give this program no further order."""
        with self._placing:
            self._programs.remove(program)

    def place(self) -> None:
        """Place the next order. Raises AssertionError if it is refused, or if the count is stale."""
        with self._placing:
            self._place()

    def _place(self) -> None:
        turn = self.placed // 2  # idle workers take turns too, so with single orders each would serve one program
        program = self._programs[turn % len(self._programs)]
        assert program.stdin
        assert program.stdout
        print(self.placed, file=program.stdin, flush=True)
        count = program.stdout.readline()
        assert count, "a program of the app has ended"
        self.placed += 1
        assert int(count) == self.placed, f"the cached count is {int(count)} after {self.placed} orders"

    def judge(self, bench: Bench) -> None:
        """Wait for the last job, and check each order and receipt."""
        with upgrade_app.app.client:
            orders = upgrade_app.orders
            wait_until(lambda: not orders.count_documents({"confirmed_by": []}), "all orders end", within_s=_WAIT_S)
            stored = list(orders.find(sort=[("number", 1)]))
            tenants = list(upgrade_app.app.tenants)
            wrong_tenants = [tenant for tenant in tenants if not self._has_its_receipts(tenant)]
        wrong = sum(len(order.confirmed_by) != 1 for order in stored)
        pairs = Counter(f"{order.placed_by} and {order.confirmed_by[0]}" for order in stored)
        bench.holds(f"all {self.placed:,} orders exist", [one.number for one in stored] == list(range(self.placed)))
        bench.at_most("orders not confirmed once", wrong, 0)
        bench.holds(f"orders by the releases of app and worker: {dict(pairs)}", len(pairs) == self._pairs)
        bench.holds(
            f"{len(tenants)} tenants exist", set(tenants) == set(map(upgrade_app.tenant_of, range(self.placed)))
        )
        bench.none("tenants with a wrong receipt or search", wrong_tenants)

    def _has_its_receipts(self, tenant: str) -> bool:
        """Whether the tenant has just its own receipts, each sent once, and finds each by its last text only."""
        receipts = upgrade_app.receipts
        numbers = [number for number in range(self.placed) if upgrade_app.tenant_of(number) == tenant]
        with upgrade_app.app.tenant(tenant):
            wait_until(lambda: not receipts.count_documents({"sent": 0}), "all receipts are sent", within_s=_WAIT_S)
            return (
                sorted((one.number, one.sent) for one in receipts.find()) == [(number, 1) for number in numbers]
                and receipts.search("off sent").count() == len(numbers)
                and not receipts.search("not sent").count()  # only a rebuilt index has the stop words
                and not receipts.count_documents({"$text": {"$search": "waiting"}})
                and all([one.number for one in receipts.find({"$text": {"$search": f"n{n}x"}})] == [n] for n in numbers)
            )


def start_in(directory: Path, *command: str, pipe: int | None = None) -> subprocess.Popen[str]:
    """Start a program, whose processes all import the package `zkv` of this directory."""
    environment = importing_from_cwd(PYTHONPATH=str(ROOT))
    return subprocess.Popen(command, cwd=directory, env=environment, stdin=pipe, stdout=pipe, text=True)


@contextmanager
def service(directory: Path, *words: str) -> Iterator[None]:
    """Run a command of the release in this directory, until the block ends."""
    with start_in(directory, *_ZKV, *words) as process:
        try:
            yield
        finally:
            process.terminate()
    assert process.returncode == 0, f"`zkv {words[0]}` in {directory} has ended with {process.returncode}"


class Backup(ExitStack):
    """A continuous backup in the directory `location`, whose process changes its release."""

    def __init__(self, location: Path) -> None:
        super().__init__()
        self.location = f"{location}/"

    def restart(self, directory: Path) -> None:
        """Continue with the release in this directory."""
        self.close()
        self.enter_context(service(directory, "backups", "follow", self.location))
        self.wait_for_point()

    def wait_for_point(self) -> list[PointName]:
        """Wait for a point with all writes so far, and return all points."""
        now_ms = time.time() * 1_000

        def points() -> list[PointName]:
            return timeline_of(open_location(self.location)).restorable

        # The first point with a later time can have begun before this call.
        wait_until(lambda: sum(one.time_ms > now_ms for one in points()) > 1, "a point is saved", within_s=_WAIT_S)
        return points()


def run_command(*words: str) -> None:
    """Run a command of this release, which must succeed."""
    subprocess.run([*_ZKV, *words], cwd=ROOT, check=True)


def restart_all(cluster: ReleasedCluster, bulk: Batches, missed_mb: int, wait_for_loads: Callable[[], None]) -> None:
    """Upgrade each process, or take each back if all are upgraded. The loads must continue after each step."""
    names, goes_back = (*cluster.names, *GATEWAYS), not cluster.old
    for name in reversed(names) if goes_back else names:
        began_s = time.monotonic()
        cluster.terminate(name)
        bulk.write(missed_mb if name.startswith("node") else 1)
        cluster.old ^= {name}
        cluster.start(name)
        run_command("health", "--wait", str(_WAIT_S))
        wait_for_loads()
        print(f"{name} is {'back' if goes_back else 'upgraded'} after {time.monotonic() - began_s:.0f} s", flush=True)


@benchmark
def measure(
    bench: Bench,
    mb: int = 2_000,
    missed_mb: Annotated[int, "written while each node is down"] = 20,
    coordinators: int = 3,
    pause_s: Annotated[float, "between two calls of each load"] = 0.05,
) -> None:
    """Fill and upgrade the cluster, and check what the loads have written."""
    cluster = bench.enter(ReleasedCluster(extract_release(LAST_RELEASE, bench.directory()), coordinators=coordinators))
    os.environ["ZKV_ADDRESS"] = ",".join(cluster.addresses())  # for the commands, the workers and the app
    stack = bench.stack
    client = stack.enter_context(cluster.client())
    bulk, small = Batches(stack.enter_context(cluster.client()), 250, 4_000), Batches(client, 10, 100)
    last_version = subprocess.check_output(cluster.released("--version"), text=True).split()[1]
    expiring, jobs = ExpiringRows(client), Jobs(client, (last_version, zkv.__version__))
    url = replica_set_uri([cluster.gateway(name) for name in GATEWAYS])
    notes = stack.enter_context(pymongo.MongoClient[dict[str, object]](url)).upgrade.notes
    bulk.write(mb, _WAIT_S)
    run_command("health", "--wait", str(_WAIT_S))
    backup = stack.enter_context(Backup(bench.directory()))
    backup.restart(cluster.code)
    programs, of_last_release = [], stack.enter_context(ExitStack())
    for release, running in ((cluster.code, of_last_release), (ROOT, stack)):
        running.enter_context(service(release, "worker", "tools.growth.upgrade_job:count", "--queue", "upgrade"))
        running.enter_context(service(release, "worker", upgrade_app.__name__))
        program = start_in(release, sys.executable, "-m", upgrade_app.__name__, pipe=subprocess.PIPE)
        programs.append(running.enter_context(program))
    inserts, orders = Load(lambda: notes.insert_one({}), pause_s), Orders(programs)
    loads = [inserts, *(Load(call, pause_s) for call in (small.write, expiring.write, jobs.put, orders.place))]

    def wait_for_loads() -> None:
        for load, before in [(load, load.done) for load in loads]:
            load.wait_for_progress(before + _CALLS - load.done)
        jobs.wait_for_both_workers()

    def upgrade() -> None:
        wait_for_loads()
        restart_all(cluster, bulk, missed_mb, wait_for_loads)
        run_command("migrate", upgrade_app.__name__)
        backup.restart(ROOT)

    try:
        upgrade()
        backup.restart(cluster.code)
        restart_all(cluster, bulk, missed_mb, wait_for_loads)
        subprocess.run(cluster.released("backups", "verify", backup.location), check=True)
        upgrade()
        orders.leave_out(programs[0])
        of_last_release.close()
        for command in (("upgrade", "finish"), ("migrate", upgrade_app.__name__)):
            run_command(*command)
            for load in loads:
                load.wait_for_progress()
    finally:
        for load in loads:
            load.stop()
    wait_until(lambda: not expiring.count_left(), "all short TTLs expire", within_s=max(_SHORT_TTLS_S) + _LATE_S_MAX)
    late_s = expiring.late_s
    bench.none("refused writes", [error for load in loads for error in load.errors])
    bench.at_least(f"least delay of {len(late_s):,} short TTLs, up to {max(late_s):.1f} s", min(late_s), -_ROUNDING_S)

    def judge(client: zkv.Client) -> None:
        documents = len(list(client.documents("upgrade").notes.find()))
        bench.holds(f"documents: {documents:,} of {inserts.done:,}", documents == inserts.done)
        wrong = bulk.count_wrong(client) + small.count_wrong(client)
        batches = f"{len(bulk.sent_s):,} batches of 1 MB, {len(small.sent_s):,} small ones"
        bench.at_most(f"rows with a wrong value or TTL, in {batches}", wrong, 0)
        bench.at_most(f"jobs not counted once, of {jobs.by_release()}", jobs.count_wrong(client), 0)
        orders.judge(bench)

    judge(client)
    points = backup.wait_for_point()
    backup.close()
    bench.at_most(f"full backups for the {len(points):,} points of both releases", len({one.base for one in points}), 1)
    restored = bench.cluster(nodes=1)
    os.environ["ZKV_ADDRESS"] = restored.address
    run_command("restore", backup.location, "--to", "latest", "--pause-tasks")
    judge(bench.client(restored))
