"""`zkv bench ratios`: how rounds become a table, and a short run of each row."""

import json
import subprocess
import sys

import pytest

from zkv.errors import Unavailable
from zkv.lab.bench.peers import stores
from zkv.lab.bench.peers.ratios import FLOOR, OTHER, RowResult, alternating, markdown, result_of
from zkv.lab.bench.peers.rows import ROWS, Build
from zkv.lab.bench.peers.stores import StoreName
from zkv.lab.bench.peers.zkv_side import Figure, checked_rate


def result(row: str, own: list[float], other: list[float], build: Build = Build.compiled) -> RowResult:
    sides = {build: own, OTHER: other, FLOOR: [80.0] if ROWS[row].floor else []}
    return result_of(row, build, {side: [*map(Figure, values)] for side, values in sides.items()})


def test_sides_alternate() -> None:
    clock = iter(range(6))
    figures = alternating(dict.fromkeys("ab", lambda: Figure(next(clock))), 3)
    assert {side: [one.value for one in found] for side, found in figures.items()} == {"a": [0, 3, 4], "b": [1, 2, 5]}


def test_ratio_is_the_median_of_the_rounds_and_more_is_faster() -> None:
    assert result("get", [100, 400, 1_000], [50, 100, 800]).ratio == 0.5  # the medians alone would give 0.25
    assert result("puts", [100, 400, 1_000], [50, 100, 800]).ratio == 2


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
        "| one caller: get | µs | 60 | 80 | 150 (0.40) | 0.35: met | 143 (0.41) | 0.42: not met |",
        "| 64 outstanding: puts | 1/s | 20,000 |  | 9,000 (0.45) |  | 13,000 (0.65) | 0.65: met |",
    ]
    of_manual = markdown(results, with_targets=False).splitlines()
    assert of_manual[0] == "| load | unit | Redis | bare pyzmq | interpreted | compiled |"
    assert of_manual[2] == "| one caller: get | µs | 60 | 80 | 150 (0.40) | 143 (0.41) |"


@pytest.mark.release
@pytest.mark.timing
def test_each_row_is_measured() -> None:
    if StoreName.redis in stores.missing():
        pytest.skip(stores.missing()[StoreName.redis])
    options = ["--build", "interpreted", "--turns", "1", "--seconds", "0.2", "--warmup", "0", "--json"]
    output = subprocess.check_output([sys.executable, "-m", "zkv", "bench", "ratios", *options])
    found = {one["row"]: one for one in json.loads(output)}
    assert set(ROWS) - set(found) == ({"transactions"} if StoreName.etcd in stores.missing() else set())
    for name, one in found.items():
        measured = one["figure"] > 0, one["ratio"] > 0, one["floor"] > 0
        assert measured == (True, bool(ROWS[name].other_store), ROWS[name].floor is not None), name
