"""`zkv bench ratios`: how rounds become a table, and a short run of each row."""

import json
import subprocess
import sys

import pytest

from zkv.errors import Unavailable
from zkv.lab.bench.peers import stores
from zkv.lab.bench.peers.callers import Figure, Lookups
from zkv.lab.bench.peers.ratios import FLOOR, OTHER, RowResult, markdown, result_of
from zkv.lab.bench.peers.rows import ROWS, Build
from zkv.lab.bench.peers.stores import StoreName
from zkv.lab.bench.peers.zkv_side import checked_rate
from zkv.lab.bench.rounds import alternating


def result(row: str, own: list[float], other: list[float], build: Build = Build.compiled) -> RowResult:
    sides = {build: own, OTHER: other, FLOOR: [80.0] if ROWS[row].floor else []}
    return result_of(row, build, {side: [*map(Figure, values)] for side, values in sides.items()})


def test_sides_alternate() -> None:
    clock = iter(range(6))
    figures = alternating(dict.fromkeys("ab", lambda: Figure(next(clock))), 3)
    assert {side: [one.value for one in found] for side, found in figures.items()} == {"a": [0, 3, 4], "b": [1, 2, 5]}


def test_ratio_is_that_of_the_medians_and_more_is_faster() -> None:
    assert result("get", [100, 400, 1_000], [50, 100, 800]).ratio == 0.25
    assert result("puts", [100, 400, 1_000], [50, 100, 800]).ratio == 4


def test_longest_wait_counts() -> None:
    assert [result("killed-gateway", [400, 400, last], []).is_met for last in (600, 601)] == [True, False]


def test_rate_with_errors_is_refused() -> None:
    with pytest.raises(Unavailable, match="Timeout"):
        checked_rate("zkv", 1_000, {"Timeout": 1})


def test_table_has_each_build_with_its_verdict() -> None:
    results = [
        result("puts", [13_000], [20_000]),
        result("puts", [9_000], [20_000], Build.interpreted),
        result("get", [143], [60]),
        result("get", [150], [60], Build.interpreted),
    ]
    assert markdown(results).splitlines()[2:] == [
        "| one caller: get | µs | Redis: 60 | 80 | 150 (0.40) | 0.35: met | 143 (0.41) | 0.42: not met |",
        "| 64 outstanding: puts | 1/s | Redis: 20,000 |  | 9,000 (0.45) |  | 13,000 (0.65) | 0.65: met |",
    ]
    of_manual = markdown(results, with_targets=False).splitlines()
    assert of_manual[0] == "| load | unit | other store | bare pyzmq | interpreted | compiled |"
    assert of_manual[2] == "| one caller: get | µs | Redis: 60 | 80 | 150 (0.40) | 143 (0.41) |"


def test_table_names_etcd_and_the_hits_of_the_cache() -> None:
    rounds = [Figure(2, lookups=Lookups(10, 10)), Figure(2, lookups=Lookups(80, 0))]
    cached = result_of("cached-get", Build.compiled, {Build.compiled: rounds, OTHER: [Figure(100)]})
    table = markdown([cached, result("transactions", [30], [20])])
    assert "| 2.0 (50.00), 90 % hits |" in table
    assert "| etcd: 20 |" in table


@pytest.mark.release
@pytest.mark.timing
def test_each_row_is_measured() -> None:
    if StoreName.redis in stores.missing():
        pytest.skip(stores.missing()[StoreName.redis])
    options = ["--build", "interpreted", "--turns", "1", "--seconds", "0.2", "--warmup", "0", "--json"]
    output = subprocess.check_output([sys.executable, "-m", "zkv", "bench", "ratios", *options])
    found = {one["row"]: one for one in json.loads(output)}
    assert set(ROWS) - set(found) == ({"transactions"} if StoreName.etcd in stores.missing() else set())
    cached = {name for name, one in found.items() if one["hit_share"] is not None}
    assert cached == {"cached-get", "gateway-get", "gateway-mix"}
    for name, one in found.items():
        measured = one["figure"] > 0, one["ratio"] > 0, one["floor"] > 0
        assert measured == (True, bool(ROWS[name].other_store), ROWS[name].floor is not None), name
