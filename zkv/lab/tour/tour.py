"""The steps of the tour, on a new cluster that stops at the end."""

import random
import time
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

import zkv
from zkv.core.client import admin
from zkv.core.coordinator.status import below_replica_count
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import Timeout, ZkvError
from zkv.lab.tour import placement_stats, plots
from zkv.lab.tour.background_load import COUNTER, BackgroundLoad
from zkv.lab.tour.hotspot import HotSpot, Spread
from zkv.testing import Cluster

TABLE: Final = "tour"
READINGS: Final = "readings"
_BATCH = 500
_VALUE_BYTES = 100
_SHARDS = 24
_GRACE_S = 2.0
_WAIT_S = 120.0
_LEADERS_WAIT_S = 40.0
_POLL_S = 0.1
_FAIR = 0.9  # share of the fair share at which the balancer stops moving replicas
_MONTHS = ("2026-01", "2026-02", "2026-03", "2026-04", "2026-05", "2026-06")
_HOT_SHARE = 0.9
_READING = b"21.5"

Report = Callable[[str, str], None]  # the name of a step, and a line to print
Advance = Callable[[int], None]  # the number of rows written since the last call


class Findings(msgspec.Struct):
    """Results of the tour. Shares are fractions of 1, times are in seconds."""

    rows: int = 0
    led: dict[str, int] = {}  # rows by leader, with three nodes
    copies: dict[str, int] = {}  # replicas of rows by node, with four nodes
    moved_share: float = 0.0  # the share of all replicas that moved when the fourth node joined
    least_share: float = 0.0  # minimum for a balanced cluster: 1/n
    modulo_share: float = 0.0  # share that hash(key) % n would have moved
    heal_s: float = 0.0  # from kill -9 until all replicas were rebuilt on other nodes
    leave_s: float = 0.0  # duration of the drain
    requests: int = 0  # the requests of the background load
    failed: int = 0
    longest_s: float = 0.0
    wrong_rows: int = 0  # the reads that returned a wrong value
    counter_off: int = 0  # difference between the counter and the acknowledged increments
    in_order: bool = False  # whether a scan of the range table returned key order
    hot_share: float = 0.0  # share of the requests at the busiest shard
    spread: Spread = msgspec.field(default_factory=Spread)  # result for the hot spot
    pictures: list[str] = []

    @property
    def passed(self) -> bool:
        """Whether the tour has passed all its checks.

        No request failed, all rows and the counter were correct, the range scan was in key order, and the hot spot was
        spread.
        """
        return not (self.failed or self.wrong_rows or self.counter_off) and self.in_order and self.spread.passed


def run_tour(rows: int, folder: Path, report: Report, advance: Advance) -> Findings:
    """Start a cluster of three nodes, run all steps of the tour with `rows` rows, and return the findings.

    Plots go to `folder`. `report` receives the lines to print, and `advance` the progress of the first writes. Raises
    ZkvError if a step fails.
    """
    folder.mkdir(parents=True, exist_ok=True)
    report("start", "starting a coordinator and three nodes, each a process with its own data directory")
    with Cluster(3) as cluster, cluster.client() as client:
        client.ask(admin.set_gathering(is_on=False)).result()  # the nodes stand for separate machines
        tour = _Tour(cluster, client, rows, folder, report)
        tour.write(advance)
        tour.show_placement()
        tour.change_nodes()
        tour.use_range_table()
        tour.spread_hot_spot()
        return tour.findings


class _Tour:
    """One run of the tour: its cluster, its rows and its results."""

    def __init__(self, cluster: Cluster, client: zkv.Client, rows: int, folder: Path, report: Report) -> None:
        rng = random.Random(1)
        self.findings = Findings(rows=rows)
        self._cluster = cluster
        self._client = client
        self._rows = {b"user:%d" % number: rng.randbytes(_VALUE_BYTES) for number in range(rows)}
        self._folder = folder
        self._report = report
        self._events: list[tuple[float, str]] = []
        self._started = time.monotonic()

    def write(self, advance: Advance) -> None:
        """Fill a hash table and read one row through each node."""
        self._client.create_table(TABLE, replicas=3, shards=_SHARDS)
        start = time.monotonic()
        keys = list(self._rows)
        for first in range(0, len(keys), _BATCH):
            batch = keys[first : first + _BATCH]
            self._client.mput({key: self._rows[key] for key in batch}, table=TABLE)
            advance(len(batch))
        rate = len(keys) / (time.monotonic() - start)
        self._report("write", f"{len(keys):,} rows written at {rate:,.0f} rows/s, each flushed by a majority")
        for name in ("node1", "node2", "node3"):
            with zkv.connect(self._cluster.address_of(name), direct=False) as client:
                self._check([keys[0]], client.mget([keys[0]], table=TABLE))
            self._report("write", f"{keys[0].decode()} read through {name}: same value")

    def show_placement(self) -> None:
        """Report and plot the number of rows by leader and by shard.

        It first waits a while for evenly spread leaders, because on a busy machine the first elections end unevenly.
        """
        with suppress(Timeout):  # then the report shows the leaders as they are
            self._wait_until(placement_stats.has_even_leaders, "the leaders are spread", _LEADERS_WAIT_S)
        shard_map = self._map()
        self.findings.led = dict(sorted(placement_stats.keys_by_leader(shard_map, TABLE, self._rows).items()))
        by_shard = Counter(shard for _, shard in placement_stats.shards_of(shard_map, TABLE, self._rows))
        counts = ", ".join(f"{node} {count:,}" for node, count in self.findings.led.items())
        self._report("where", f"each node has a replica of every row and is the leader of a part: {counts}")
        led = {node: float(count) for node, count in self.findings.led.items()}
        self._draw("led-by-node.svg", {"rows by leader": led}, "rows")
        rows = {str(shard): float(count) for shard, count in sorted(by_shard.items())}
        self._draw("rows-by-shard.svg", {"rows by shard": rows}, "rows")

    def change_nodes(self) -> None:
        """Add a fourth node, kill and restart a node, and drain a node, all under load."""
        self._client.ask(admin.change_settings(grace_s=_GRACE_S)).result()
        self._started = time.monotonic()
        with self._cluster.client() as client, BackgroundLoad(client, TABLE, self._rows, self._started) as load:
            self._join()
            self._kill()
            self._drain()
        findings = self.findings
        findings.requests, findings.failed, findings.longest_s = len(load.requests), load.failed, load.longest_s
        counter = int(self._client.get(COUNTER, table=TABLE) or b"0")
        findings.counter_off = max(load.increments - counter, counter - load.increments - load.unknown, 0)
        self._read_all()
        findings.wrong_rows += len(load.wrong)
        requests = (
            f"{findings.requests:,} requests, {findings.failed} failed, highest latency {findings.longest_s:.2f} s"
        )
        self._report(
            "drain", f"{requests}; {findings.wrong_rows} wrong rows, {findings.counter_off} lost or extra increments"
        )
        path = self._folder / "timeline.svg"
        plots.draw_timeline(load.requests, self._events, path)
        self.findings.pictures.append(str(path))

    def use_range_table(self) -> None:
        """Write a range table in random order, scan it in key order, and read mostly one shard."""
        self._client.create_table(READINGS, partitioner="range", splits=_MONTHS[1:])
        written = [
            f"{month}-{day:02d}:{hour:02d}".encode() for month in _MONTHS for day in range(1, 29) for hour in (6, 18)
        ]
        shuffled = random.Random(2).sample(written, len(written))
        for first in range(0, len(shuffled), _BATCH):
            self._client.mput(dict.fromkeys(shuffled[first : first + _BATCH], _READING), table=READINGS)
        self.findings.in_order = [key for key, _ in self._client.scan(table=READINGS)] == written
        order = "in key order" if self.findings.in_order else "NOT in key order"
        self._report("range", f"a scan of {len(_MONTHS)} shards returns {len(written)} readings {order}")
        keys = self._read_mostly_last_month(written)
        by_shard = Counter(shard for _, shard in placement_stats.shards_of(self._map(), READINGS, keys))
        self.findings.hot_share = max(by_shard.values()) / len(keys)
        self._report("range", f"one shard gets {self.findings.hot_share:.0%} of the reads: a hot spot")
        reads = {str(shard): float(count) for shard, count in sorted(by_shard.items())}
        self._draw("hot-spot.svg", {"reads by shard; one shard per month": reads}, "reads")

    def spread_hot_spot(self) -> None:
        """Read mostly a few rows of a table with one shard, until splits spread the load over the nodes."""
        spot = HotSpot(self._client, lambda line: self._report("hot", line))
        self.findings.spread = spread = spot.spread
        spot.fill()
        with self._cluster.client() as load_client:
            first, last = spot.heat(load_client)
        path = self._folder / "hot-spread.svg"
        panels = {
            f"at the start, shards: {spread.shards_before}": first.loads,
            f"after {spread.took_s:.0f} s, shards: {spread.shards_after}": last.loads,
        }
        plots.draw_stacks(panels, "requests per second", path)
        self.findings.pictures.append(str(path))

    # Steps under the background load --------------------------------------------------------------------------------

    def _join(self) -> None:
        before = placement_stats.nodes_of_keys(self._map(), TABLE, self._rows)
        self._event("node4 joins")
        self._cluster.start("node4")
        self._wait_until(_has_share("node4"), "node4 has its fair share")
        after = placement_stats.nodes_of_keys(self._map(), TABLE, self._rows)
        findings = self.findings
        findings.copies = dict(sorted(placement_stats.replicas_by_node(after).items()))
        findings.moved_share = placement_stats.moved_share(before, after)
        findings.least_share = 1 / len(findings.copies)
        findings.modulo_share = placement_stats.moved_by_modulo(self._rows, 3, 4)
        self._report("join", f"node4 joined: {findings.moved_share:.1%} of the replicas moved, all of them to node4")
        self._report(
            "join",
            f"the minimum is 1/n = {findings.least_share:.1%}; hash(key) % n would move {findings.modulo_share:.1%}",
        )
        with_three = {node: float(count) for node, count in sorted(placement_stats.replicas_by_node(before).items())}
        with_four = {node: float(count) for node, count in findings.copies.items()}
        panels = {"three nodes": with_three, "four nodes": with_four}
        self._draw("copies-by-node.svg", panels, "replicas of rows")
        moved = {
            "hash ring": findings.moved_share * 100,
            "1/n": findings.least_share * 100,
            "hash % n": findings.modulo_share * 100,
        }
        self._draw("moved.svg", {"moved to the fourth node": moved}, "% of the replicas", digits=1)

    def _kill(self) -> None:
        self._event("node4 has its share; kill -9 node3")
        self._cluster.kill("node3")
        start = time.monotonic()
        self._wait_until(_is_empty("node3"), "the replicas of node3 are rebuilt")
        self.findings.heal_s = time.monotonic() - start
        result = f"all replicas were rebuilt on other nodes after {self.findings.heal_s:.1f} s"
        self._report("kill", f"kill -9 of node3: {result}, including {_GRACE_S:g} s of grace period")
        self._event("replicas rebuilt; node3 restarts")
        self._cluster.start("node3")
        self._wait_until(_has_share("node3"), "node3 has its fair share")
        self._report("kill", "node3 restarted, deleted its old replicas and has its fair share again")

    def _drain(self) -> None:
        self._event("node3 has its share; drain node1")
        start = time.monotonic()
        self._client.ask(admin.change_node("node1", "drain")).result()
        self._wait_until(_is_empty("node1"), "node1 has no replicas")
        self.findings.leave_s = time.monotonic() - start
        self._cluster.terminate("node1")
        self._client.ask(admin.change_node("node1", "remove")).result()
        self._event("node1 removed")
        self._report("drain", f"node1 was drained in {self.findings.leave_s:.1f} s, stopped and removed")

    # Helpers --------------------------------------------------------------------------------------------------------

    def _read_mostly_last_month(self, written: list[bytes]) -> list[bytes]:
        """Read 2,000 keys, most of them of the last month. Returns the keys."""
        rng = random.Random(3)
        last = [key for key in written if key.startswith(_MONTHS[-1].encode())]
        keys = [rng.choice(last if rng.random() < _HOT_SHARE else written) for _ in range(2_000)]
        with self._client.pipeline() as pipeline:
            futures = [pipeline.get(key, table=READINGS) for key in keys]
        self.findings.wrong_rows += sum(future.result() != _READING for future in futures)
        return keys

    def _read_all(self) -> None:
        keys = list(self._rows)
        for first in range(0, len(keys), _BATCH):
            batch = keys[first : first + _BATCH]
            self._check(batch, self._client.mget(batch, table=TABLE))

    def _check(self, keys: Iterable[bytes], read: dict[bytes, bytes | None]) -> None:
        self.findings.wrong_rows += sum(read[key] != self._rows[key] for key in keys)

    def _map(self) -> ShardMap:
        return ShardMap(self._client.shard_map())

    def _wait_until(self, condition: Callable[[ShardMap], bool], what: str, within_s: float = _WAIT_S) -> None:
        """Wait until the condition holds, no operator is running and every shard has all replicas. Raises Timeout."""
        deadline = time.monotonic() + within_s
        while not self._holds(condition):
            if time.monotonic() > deadline:
                message = f"not reached within {within_s:g} s: {what}"
                raise Timeout(message, advice="see the logs of the processes", effect="none")
            time.sleep(_POLL_S)

    def _holds(self, condition: Callable[[ShardMap], bool]) -> bool:
        shard_map = self._map()
        if not condition(shard_map) or below_replica_count(shard_map):
            return False
        try:
            return placement_stats.operators(self._client) == 0
        except ZkvError:
            return False

    def _event(self, label: str) -> None:
        self._events.append((time.monotonic() - self._started, label))

    def _draw(self, name: str, panels: dict[str, dict[str, float]], unit: str, *, digits: int = 0) -> None:
        path = self._folder / name
        plots.draw_bars(panels, unit, path, digits=digits)
        self.findings.pictures.append(str(path))


def _has_share(node: str) -> Callable[[ShardMap], bool]:
    return lambda shard_map: placement_stats.share_of(shard_map, TABLE, node) >= _FAIR


def _is_empty(node: str) -> Callable[[ShardMap], bool]:
    def is_empty(shard_map: ShardMap) -> bool:
        return all(voter.node != node for info in shard_map.shards.values() for voter in info.membership.voters)

    return is_empty
