"""Measures the rows of `zkv bench ratios`. Each round measures each build of zkv, the other store and bare pyzmq."""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import cached_property, partial
from statistics import median
from typing import Final

import msgspec

from zkv.lab.bench.bare_server import bare_servers
from zkv.lab.bench.peers import zkv_side
from zkv.lab.bench.peers.callers import Callers, Figure
from zkv.lab.bench.peers.etcd import etcd_nodes
from zkv.lab.bench.peers.redis_cluster import redis_primary
from zkv.lab.bench.peers.rows import ROWS, Build, Calls, Pipelined, Row, Unit
from zkv.lab.bench.peers.store_process import PeerStore
from zkv.lab.bench.peers.zkv_builds import build_process
from zkv.lab.bench.peers.zkv_side import Round, checked_rate
from zkv.lab.bench.rounds import alternating
from zkv.lab.bench.worker import Worker

OTHER: Final = "other"
FLOOR: Final = "floor"
_STORE_LABELS: Final = {"redis": "Redis: ", "etcd": "etcd: ", "": ""}


class RowResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one row for one build of zkv.

    `figure` is zkv's result, `other` that of the other store, and `floor` that of bare sockets. Each is the median of
    the rounds, or 0 if it was not measured; for a wait, `figure` is the maximum. `ratio` is zkv's speed as a multiple
    of the other store's, by these medians. `turns` has zkv's result in each round. `hit_share` is the share of the
    reads of all rounds that zkv's read cache has answered, or None if the load reads through no cache.
    """

    row: str
    build: Build
    unit: Unit
    figure: float
    other: float
    floor: float
    ratio: float
    target: float
    is_met: bool | None  # None: there is no target
    turns: list[float]
    leader_nodes: list[int]
    hit_share: float | None = None


def result_of(name: str, build: Build, figures: Mapping[str, list[Figure]]) -> RowResult:
    """Return the result of the row `name` for one build. `figures` has the value of each round, by side."""
    row = ROWS[name]
    own, other, floor = ([figure.value for figure in figures.get(side, [])] for side in (build, OTHER, FLOOR))
    ratio, target = 0.0, row.target(build)
    if other:
        ratio = median(own) / median(other) if row.unit is Unit.rate else median(other) / median(own)
    lookups = sum(sum(figure.lookups) for figure in figures[build])
    is_wait = row.unit is Unit.wait
    return RowResult(
        row=name,
        build=build,
        unit=row.unit,
        figure=max(own) if is_wait else median(own),
        other=median(other or [0.0]),
        floor=median(floor or [0.0]),
        ratio=ratio,
        target=target,
        is_met=(max(own) <= target if is_wait else ratio >= target) if target else None,
        turns=own,
        leader_nodes=[figure.leader_nodes for figure in figures[build]],
        hit_share=sum(figure.lookups.hits for figure in figures[build]) / lookups if lookups else None,
    )


def measure(
    names: Sequence[str], builds: Sequence[Build], *, rounds: int, seconds: float, warmup_s: float
) -> Iterator[RowResult]:
    """Start a cluster for each build, measure the named rows, and yield a result for each row and build.

    A row with more requests in flight than the row before it first warms each cluster up, for about `warmup_s` or until
    one node leads all shards. A row that measures a wait has no warm-up.
    """
    with ExitStack() as stack:
        others = _Others(stack, seconds)
        clusters = {
            build: stack.enter_context(build_process(zkv_side.__name__, None, interpreted=build is Build.interpreted))
            for build in builds
        }
        in_flight = 0
        for name in names:
            row = ROWS[name]
            for cluster in clusters.values() if row.in_flight > in_flight and row.unit is not Unit.wait else ():
                _take(cluster, Round(name, seconds, warmup_s))
            in_flight = row.in_flight
            sides = {str(build): partial(_take, cluster, Round(name, seconds)) for build, cluster in clusters.items()}
            figures = alternating(sides | others.sides(row), rounds)
            yield from (result_of(name, build, figures) for build in builds)


def _take(cluster: Worker, request: Round) -> Figure:
    cluster.send(request)
    return cluster.receive(Figure)


class _Others:
    """Redis, etcd and the bare sockets. Each starts before the first row that needs it."""

    def __init__(self, stack: ExitStack, seconds: float) -> None:
        self._stack = stack
        self._seconds = seconds
        self._callers = stack.enter_context(Callers())

    def sides(self, row: Row) -> dict[str, Callable[[], Figure]]:
        sides: dict[str, Callable[[], Figure]] = {}
        if isinstance(row.own, Calls):
            sides[OTHER] = partial(self._call, replace(row.own, via=row.redis_via), self._redis.addresses[0])
        if isinstance(row.own, Pipelined):
            sides[OTHER] = partial(self._load, row.own, self._etcd if row.other_store == "etcd" else self._redis)
        if row.floor is not None:
            sides[FLOOR] = partial(self._call, row.floor, self._bare)
        return sides

    def _call(self, calls: Calls, address: str) -> Figure:
        return self._callers.measure(calls, address, self._seconds)

    def _load(self, load: Pipelined, store: PeerStore) -> Figure:
        result = store.measure(load.plan(self._seconds))
        return Figure(checked_rate(store.name, result.ops_per_s, result.errors))

    @cached_property
    def _redis(self) -> PeerStore:
        return self._stack.enter_context(redis_primary())

    @cached_property
    def _etcd(self) -> PeerStore:
        return self._stack.enter_context(etcd_nodes())

    @cached_property
    def _bare(self) -> str:
        return self._stack.enter_context(bare_servers(followers=1, is_durable=True))


def markdown(results: Sequence[RowResult], *, with_targets: bool = True) -> str:
    """Return the results as a Markdown table, with a line for each measured row and columns for each build.

    If a row has several results, the last one gives the figures of the other store and of bare pyzmq.
    """
    builds = [build for build in Build if any(result.build is build for result in results)]
    width = 2 if with_targets else 1  # the columns of one build
    columns = [
        "load",
        "unit",
        "other store",
        "bare pyzmq",
        *(word for build in builds for word in (build, "target")[:width]),
    ]
    lines = [columns, ["---"] * len(columns)]
    for name, row in ROWS.items():
        found = [result for result in results if result.row == name]
        if found:
            by_build = {result.build: result for result in found}
            cells = [cell for build in builds for cell in _cells(by_build.get(build))[:width]]
            other = _STORE_LABELS[row.other_store] + _number(found[-1].other)
            lines.append([row.title, row.unit, other, _number(found[-1].floor), *cells])
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def _cells(result: RowResult | None) -> tuple[str, str]:
    if result is None:
        return "", ""
    ratio = f" ({math.floor(result.ratio * 100 + 1e-9) / 100:.2f})" if result.ratio else ""  # a miss never rounds up
    verdict = "" if result.is_met is None else f"{result.target:g}: {'met' if result.is_met else 'not met'}"
    hits = "" if result.hit_share is None else f", {100 * result.hit_share:.0f} % hits"
    return _number(result.figure) + ratio + hits, verdict


def _number(value: float) -> str:
    if not value:
        return ""
    return f"{value:.1f}" if value < 10 else f"{value:,.0f}"
