"""The performance goals of zkv and their measurements, for `bin/bench`.

Each round measures both a load and its baseline. The ratio of a goal is the median of the load over the median of the
baseline.
"""

from collections.abc import Callable, Iterator
from functools import partial
from statistics import median

import msgspec

from zkv.lab.bench import ceiling
from zkv.lab.bench.compare import shape_of
from zkv.lab.bench.load import LoadedTable, loaded_table, run_load
from zkv.lab.bench.plan import Plan, Shell, Workload
from zkv.lab.bench.rounds import alternating

Report = Callable[[str], None]  # prints a line of progress


class Effort(msgspec.Struct, frozen=True, kw_only=True):
    """Duration and size of the measurements."""

    rounds: int
    seconds: float
    warmup: float
    few_keys: int  # the keys of each table, except in the measurements of growth and restart
    many_keys: int  # the keys of the table that is compared with a table of `few_keys`
    sustained_s: float
    many_shards: int
    many_clients: int


FULL = Effort(
    rounds=5,
    seconds=3.0,
    warmup=1.0,
    few_keys=10_000,
    many_keys=2_000_000,
    sustained_s=600.0,
    many_shards=300,
    many_clients=500,
)
SHORT = msgspec.structs.replace(
    FULL, rounds=1, seconds=1.0, warmup=0.5, many_keys=100_000, sustained_s=15.0, many_shards=60, many_clients=100
)
FEW_SHARDS = 12


class Goal(msgspec.Struct, frozen=True, kw_only=True):
    """One performance goal and its measured value: a line in the table of `bin/bench`.

    `share` is `measured` divided by the baseline `over`. Without a baseline, `measured` is compared with `wanted`.
    """

    figure: str
    measured: float
    over: float | None = None
    share: float | None = None
    wanted: float
    at_most: bool = False

    @property
    def reached(self) -> bool:
        """Whether the ratio, or else the measured value, is at least `wanted`; with `at_most`, at most `wanted`."""
        value = self.measured if self.share is None else self.share
        return value <= self.wanted if self.at_most else value >= self.wanted


def share_of(figure: str, measured: list[float], over: list[float], wanted: float) -> Goal:
    """Return a goal named `figure`: the median of `measured` must reach `wanted` times the median of `over`."""
    value, baseline = median(measured), median(over)
    share = round(value / baseline, 3) if baseline else 0.0
    return Goal(figure=figure, measured=round(value), over=round(baseline), share=share, wanted=wanted)


_SIZES = (1, 64, 256)
_RATE_GOALS = (
    ("put, 1 outstanding / ceiling `durable`", "put 1", "durable 1", 0.75),
    ("put, 64 outstanding / ceiling `durable`", "put 64", "durable 64", 0.70),
    ("put, 256 outstanding / ceiling `durable`", "put 256", "durable 256", 0.70),
    ("linearizable get, 64 outstanding / ceiling `get`", "get 64", "get-ceiling 64", 0.75),
    ("linearizable get, 256 outstanding / ceiling `get`", "get 256", "get-ceiling 256", 0.75),
    ("put, asyncio client, 64 outstanding / callback client", "put async", "put 64", 0.70),
    ("get, asyncio client, 64 outstanding / callback client", "get async", "get 64", 0.70),
    ("put, sync client, 64 threads / callback client", "put sync", "put 64", 0.50),
    ("get, sync client, 64 threads / callback client", "get sync", "get 64", 0.50),
    ("put, sync client, 64 threads on one processor / callback client", "put sync-bound", "put 64", 0.50),
    ("get, sync client, 64 threads on one processor / callback client", "get sync-bound", "get 64", 0.50),
    ("mput of 100 rows, 8 outstanding, rows/s / ceiling `durable` at 256", "mput", "durable 256", 1.5),
    ("mget of 100 rows, 8 outstanding, rows/s / ceiling `get` at 256", "mget", "get-ceiling 256", 4.0),
)
SCAN_ROWS_WANTED = 300_000


def rates(addresses: str, effort: Effort, report: Report) -> Iterator[Goal]:
    """Measure the throughput of each kind of request and its baseline in rounds, and yield a goal for each."""
    plan = _puts(effort)
    with loaded_table(addresses, plan) as hashed, loaded_table(addresses, _of(plan, Workload.scan)) as ranged:
        report(f"rates: {effort.rounds} rounds")
        values = alternating(dict(_rate_sides(plan, hashed, ranged)), effort.rounds)
    for figure, measured, over, wanted in _RATE_GOALS:
        yield share_of(figure, values[measured], values[over], wanted)
    scanned = round(median(values["scan"]))
    yield Goal(figure="scan of 100 rows, 8 outstanding, rows/s", measured=scanned, wanted=SCAN_ROWS_WANTED)


def _rate_sides(plan: Plan, hashed: LoadedTable, ranged: LoadedTable) -> Iterator[tuple[str, Callable[[], float]]]:
    def bare(kind: ceiling.Kind, size: int) -> float:
        return ceiling.measure(kind, shape_of(_of(plan, Workload.put, outstanding=size))).ops_per_s

    for size in _SIZES:
        yield f"durable {size}", partial(bare, ceiling.Kind.durable, size)
        yield f"put {size}", _rate(hashed, _of(plan, Workload.put, outstanding=size))
        yield f"get-ceiling {size}", partial(bare, ceiling.Kind.get, size)
        yield f"get {size}", _rate(hashed, _of(plan, Workload.get, outstanding=size))
    for workload in (Workload.put, Workload.get):
        for shell in (Shell.aio, Shell.sync, Shell.bound):
            yield f"{workload} {shell}", _rate(hashed, _of(plan, workload, shell=shell))
    for workload, table in ((Workload.mput, hashed), (Workload.mget, hashed), (Workload.scan, ranged)):
        yield workload, _rate(table, _of(plan, workload, outstanding=8))


def growth(addresses: str, effort: Effort, report: Report) -> Iterator[Goal]:
    """Measure puts to a table with many keys and to one with few, and yield the goal for their ratio."""
    few = _puts(effort)
    many = msgspec.structs.replace(few, keys=effort.many_keys)
    report(f"growth: storing {effort.many_keys:,} keys")
    yield _in_rounds(
        f"put, table of {effort.many_keys:,} keys / table of {effort.few_keys:,} keys",
        addresses,
        many,
        few,
        0.8,
        effort,
    )


def clients(addresses: str, effort: Effort, report: Report) -> Iterator[Goal]:
    """Measure many clients with one request each against one client with 64. Yield a goal for puts and for gets."""
    for workload in (Workload.put, Workload.get):
        one = _of(_puts(effort), workload)
        many = msgspec.structs.replace(one, clients=effort.many_clients, outstanding=1)
        report(f"{effort.many_clients} clients: {workload}")
        figure = f"{workload}, {effort.many_clients} clients with 1 outstanding / one client with 64"
        yield _in_rounds(figure, addresses, many, one, 1.0, effort)


def shards(addresses: str, effort: Effort, report: Report) -> Iterator[Goal]:
    """Measure puts to a table with many shards and to one with few, and yield the goal for their ratio."""
    few = _puts(effort, shards=FEW_SHARDS)
    many = msgspec.structs.replace(few, shards=effort.many_shards)
    report(f"{effort.many_shards} shards")
    figure = f"put, 64 outstanding, {effort.many_shards} active shards / {FEW_SHARDS} shards"
    yield _in_rounds(figure, addresses, many, few, 0.75, effort)


def sustained(addresses: str, effort: Effort, report: Report) -> Iterator[Goal]:
    """Send puts at half the maximum rate for a long time. Yield the goals for tail latency and steady throughput."""
    closed = _puts(effort, outstanding=256)
    maximum = run_load(addresses, closed).ops_per_s
    rate = max(1, maximum // 2)
    report(f"sustained: {rate:,} puts/s for {effort.sustained_s:g} s")
    plan = msgspec.structs.replace(closed, outstanding=4_096, rate=float(rate), seconds=effort.sustained_s)
    result = run_load(addresses, plan)
    per_second = [second.requests for second in result.timeline]
    part = min(60, max(1, len(per_second) // 3))
    length = f"{effort.sustained_s / 60:g} minutes"
    yield Goal(
        figure=f"put, half the maximum rate, open loop, {length}: p99.9 / median, ms",
        measured=result.p999_ms,
        over=result.p50_ms,
        share=round(result.p999_ms / result.p50_ms, 2) if result.p50_ms else 0.0,
        wanted=10.0,
        at_most=True,
    )
    yield share_of(
        f"put, half the maximum rate: puts/s in the last {part} s / first {part} s",
        [sum(per_second[-part:]) / part],
        [sum(per_second[:part]) / part],
        0.9,
    )


def _in_rounds(figure: str, addresses: str, plan: Plan, baseline: Plan, wanted: float, effort: Effort) -> Goal:
    """Measure `plan` and `baseline` in alternation, and return the goal for the ratio of their throughputs.

    Each plan keeps its table for all rounds. `wanted` is the least ratio that reaches the goal.
    """
    with loaded_table(addresses, plan) as table, loaded_table(addresses, baseline) as other:
        measured, over = alternating(
            {"plan": _rate(table, plan), "baseline": _rate(other, baseline)}, effort.rounds
        ).values()
    return share_of(figure, measured, over, wanted)


def _puts(effort: Effort, **changes: object) -> Plan:
    plan = Plan(workload=Workload.put, seconds=effort.seconds, warmup=effort.warmup, keys=effort.few_keys)
    return msgspec.structs.replace(plan, **changes)


def _rate(table: LoadedTable, plan: Plan) -> Callable[[], float]:
    return lambda: table.measure(plan).ops_per_s


def _of(plan: Plan, workload: Workload, **changes: object) -> Plan:
    return msgspec.structs.replace(plan, workload=workload, **changes)
