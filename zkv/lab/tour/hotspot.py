"""The hot spot of the tour: a range table with one shard and few hot keys, until splits spread the load."""

import random
import time
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

import msgspec

import zkv
from zkv.core.client import admin
from zkv.core.shard.descriptor import ShardDescriptor, leader_of
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import ZkvError
from zkv.lab.tour import placement_stats
from zkv.lab.tour.hot_load import HOT_SHARE, HotKeyLoad

TABLE: Final = "orders"
ROWS: Final = 10_000
HOT_KEYS: Final = ROWS // 100  # adjacent, so that one shard has all of them
HOT_REQUESTS: Final = 100  # requests per second that make a shard hot; a slow machine reaches it, too
HOT_S: Final = 4.0  # time above HOT_REQUESTS before a split; shorter than the default to keep the tour short
BUSIEST_MAX: Final = 1.25  # highest load of a node as a multiple of the mean, when the load counts as balanced
_BATCH = 500
_VALUE_BYTES = 100
_WINDOW_S = 3.0  # length of a load measurement without splits and leader transfers
TIMEOUT_S: Final = 180.0
_POLL_S = 0.2

Loads = dict[str, dict[str, float]]  # requests per second by node and shard


class Spread(msgspec.Struct):
    """Result for the hot spot. `busiest_...` is the load of the busiest node as a multiple of the mean."""

    shards_before: int = 0
    shards_after: int = 0
    busiest_before: float = 0.0
    busiest_after: float = 0.0
    borders: list[str] = []  # split keys at the end
    took_s: float = 0.0  # from the first request until the load was balanced
    asked: int = 0
    failed: int = 0
    wrong: int = 0
    even: bool = False  # whether the load was balanced within TIMEOUT_S

    @property
    def passed(self) -> bool:
        """Whether the load was balanced and every request returned the correct value."""
        return self.even and not (self.failed or self.wrong)


class LoadSample(NamedTuple):
    """The load of each node and shard, and the split keys of the table."""

    loads: Loads
    split_keys: list[str]

    @property
    def rate(self) -> float:
        """Requests per second to all nodes."""
        return sum(self._by_node().values())

    @property
    def busiest(self) -> float:
        """The load of the busiest node as a multiple of the mean, or 0 without load."""
        loads = self._by_node()
        return max(loads.values()) * len(loads) / self.rate if self.rate else 0.0

    @property
    def layout(self) -> list[tuple[str, list[str]]]:
        """The shards that each node leads."""
        return [(node, list(shards)) for node, shards in self.loads.items()]

    def text(self) -> str:
        """Return a sentence with the load of each node."""
        loads = ", ".join(f"{node} {rate:,.0f}" for node, rate in self._by_node().items())
        return f"reads/s: {loads}; busiest node {self.busiest:.2f} times the mean"

    def _by_node(self) -> dict[str, float]:
        return {node: sum(shards.values()) for node, shards in self.loads.items()}


def load_sample(shard_map: ShardMap, keys: Iterable[bytes], seconds: float) -> LoadSample:
    """Return the reads per second by leader node and shard, given the keys that were read within `seconds`."""
    shards = shard_map.shards_of(shard_map.tables_by_name[TABLE].table)
    loads: Loads = {node: {} for node, info in sorted(shard_map.nodes.items()) if info.accepts_replicas}
    counts = Counter(shard for _, shard in placement_stats.shards_of(shard_map, TABLE, keys))
    for info in shards:
        loads.setdefault(leader_of(info) or placement_stats.NO_LEADER, {})[_range_of(info)] = (
            counts[info.shard] / seconds
        )
    return LoadSample(loads, [info.start.decode() for info in shards[1:]])


def _range_of(info: ShardDescriptor) -> str:
    """Return the range of the shard as a label for a plot."""
    start = f"from {info.start.decode()}" if info.start else ""
    end = f"to {info.end.decode()}" if info.end else ""
    return f"{start}\n{end}".strip() or "all keys"


class HotSpot:
    """The step of the tour that makes a hot spot: call `fill`, then `heat`. `report` receives the lines to print."""

    def __init__(self, client: zkv.Client, report: Callable[[str], None]) -> None:
        rng = random.Random(4)
        self.spread = Spread()
        self._client = client
        self._report = report
        self._rows = {b"order:%05d" % number: rng.randbytes(_VALUE_BYTES) for number in range(ROWS)}

    def fill(self) -> None:
        """Create the table with one shard and write its rows."""
        self._client.create_table(TABLE, partitioner="range")
        keys = list(self._rows)
        for first in range(0, ROWS, _BATCH):
            self._client.mput({key: self._rows[key] for key in keys[first : first + _BATCH]}, table=TABLE)

    def heat(self, load_client: zkv.Client) -> tuple[LoadSample, LoadSample]:
        """Read the hot keys until splits have balanced the load, or `TIMEOUT_S` has passed.

        It lowers the cluster's threshold for splits by load, fills in `spread`, and returns the first and the last
        sample of the load.
        """
        self._client.ask(admin.set_load_split(HOT_REQUESTS, HOT_S)).result()
        hot_keys = list(self._rows)[ROWS // 2 :][:HOT_KEYS]
        with HotKeyLoad(load_client, TABLE, self._rows, hot_keys) as load:
            first, last = self._watch(load)
        spread = self.spread
        spread.shards_before, spread.shards_after = len(first.split_keys) + 1, len(last.split_keys) + 1
        spread.busiest_before, spread.busiest_after = first.busiest, last.busiest
        spread.borders = last.split_keys
        spread.asked, spread.failed, spread.wrong = load.requests, load.failed, load.wrong
        self._report(self._outcome())
        self._report(f"{spread.asked:,} reads, {spread.failed} failed, {spread.wrong} returned a wrong value")
        return first, last

    def _outcome(self) -> str:
        spread = self.spread
        if spread.even:
            return f"the load is spread; split keys: {', '.join(spread.borders)}"
        result = f"NOT spread within {spread.took_s:.0f} s: busiest node {spread.busiest_after:.2f} times the mean"
        return f"{result} (see `zkv explain shard N` and the logs of the processes)"

    def _watch(self, load: HotKeyLoad) -> tuple[LoadSample, LoadSample]:
        started = time.monotonic()
        deadline = started + TIMEOUT_S
        first = last = self._stable_sample(load, deadline)
        self._report(f"one shard with {ROWS:,} rows; {HOT_SHARE:.0%} of the reads go to {HOT_KEYS} of them")
        self._report(f"{first.text()}; a shard splits after {HOT_S:.0f} s of high load")
        while not self._is_balanced(last) and time.monotonic() < deadline:
            previous, last = last, self._stable_sample(load, deadline)
            if last.layout != previous.layout:
                elapsed_s = time.monotonic() - started
                self._report(f"after {elapsed_s:.0f} s, {len(last.split_keys) + 1} shards: {last.text()}")
        self.spread.took_s = time.monotonic() - started
        self.spread.even = self._is_balanced(last)
        return first, last

    def _stable_sample(self, load: HotKeyLoad, deadline: float) -> LoadSample:
        """Return the load in a window without splits and leader changes, or in the last window before `deadline`."""
        since, shard_map = time.monotonic(), self._map()
        while (now := time.monotonic()) < min(since + _WINDOW_S, deadline):
            time.sleep(min(_POLL_S, max(since + _WINDOW_S - now, 0.0)))
            previous, shard_map = shard_map, self._map()
            if _layout(shard_map) != _layout(previous):
                since = time.monotonic()  # earlier requests went to another layout
        return load_sample(shard_map, load.answered(now - _WINDOW_S), _WINDOW_S)

    def _is_balanced(self, sample: LoadSample) -> bool:
        """Whether the load is high, no node has much more than the mean, and the coordinator runs no operator.

        It is False if no leading coordinator answers.
        """
        try:
            has_operators = placement_stats.operators(self._client) > 0
        except ZkvError:
            return False
        return not has_operators and sample.rate > HOT_REQUESTS and sample.busiest <= BUSIEST_MAX

    def _map(self) -> ShardMap:
        return ShardMap(self._client.shard_map())


def _layout(shard_map: ShardMap) -> list[tuple[bytes, str]]:
    """Return the start key and the leader of each shard of the table."""
    return [(info.start, leader_of(info)) for info in shard_map.shards_of(shard_map.tables_by_name[TABLE].table)]
