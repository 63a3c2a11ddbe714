"""The tour: its statistics, its plots, and a run on real processes."""

import json
import sys
from pathlib import Path
from typing import cast
from xml.etree import ElementTree

import pytest

import zkv
from tests.cluster.waits import wait_until
from tests.core.coordinator.builders import node, shard, snapshot, table
from zkv.cli.main import run
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import Unavailable
from zkv.ids import NodeId
from zkv.lab.tour import background_load, hot_load, hotspot, placement_stats, plots
from zkv.lab.tour.background_load import BackgroundLoad, RequestRecord
from zkv.lab.tour.hotspot import Spread
from zkv.lab.tour.tour import Findings
from zkv.testing import Cluster

pytestmark = pytest.mark.release

A, B, C, D = (NodeId(name) for name in "abcd")


def texts_of(picture: Path | str) -> list[str | None]:
    return [element.text for element in ElementTree.parse(picture).iter("{http://www.w3.org/2000/svg}text")]


def test_moved_share_counts_replicas_on_new_nodes() -> None:
    before = {b"1": frozenset({A, B}), b"2": frozenset({A, C})}
    assert placement_stats.moved_share(before, before) == 0
    assert placement_stats.moved_share(before, {b"1": frozenset({A, D}), b"2": frozenset({A, C})}) == 1 / 4
    assert placement_stats.moved_share(before, {b"1": frozenset({C, D}), b"2": frozenset({B, D})}) == 1
    assert placement_stats.replicas_by_node(before) == {A: 2, B: 1, C: 1}


def test_modulo_placement_moves_most_keys() -> None:
    keys = [b"user:%d" % number for number in range(4_000)]
    assert placement_stats.moved_by_modulo(keys, 3, 3) == 0
    assert 0.70 < placement_stats.moved_by_modulo(keys, 3, 4) < 0.80  # three in four


@pytest.mark.parametrize(("leaders", "is_even"), [((1, 1, 1, 2, 2, 3), True), ((1, 1, 1, 1, 2, 3), False)])
def test_leaders_are_even_up_to_one_above_the_mean(leaders: tuple[int, ...], is_even: bool) -> None:
    borders = [b"", b"1", b"2", b"3", b"4", b"5", b""]
    shards = tuple(
        shard(number + 1, start=borders[number], end=borders[number + 1], leader=leader)
        for number, leader in enumerate(leaders)
    )
    nodes = tuple(map(node, ("n1", "n2", "n3")))
    assert (
        placement_stats.has_even_leaders(ShardMap(snapshot(tables=(table(1),), nodes=nodes, shards=shards))) == is_even
    )


def test_placement_stats_match_cluster(zkv_cluster: Cluster) -> None:
    with zkv_cluster.client() as client:
        # Operators of earlier tests must end first.
        wait_until(lambda: placement_stats.operators(client) == 0, "no operator is running")
        shard_map = ShardMap(client.shard_map())
        keys = [b"%d" % number for number in range(100)]
        placement = placement_stats.nodes_of_keys(shard_map, "default", keys)
        assert set(placement.values()) == {frozenset(NodeId(f"node{number}") for number in (1, 2, 3))}
        assert placement_stats.keys_by_leader(shard_map, "default", keys).total() == len(keys)
        assert placement_stats.share_of(shard_map, "default", "node1") == pytest.approx(1.0)
        assert placement_stats.share_of(shard_map, "default", "node9") == 0


class _FaultyClient:
    """A client whose requests all fail, or return a wrong value."""

    def __init__(self, *, answers: bool) -> None:
        self._answers = answers

    def get(self, key: bytes, *, table: str) -> bytes:
        return self._answer(b"other")

    def put(self, key: bytes, value: bytes, *, table: str) -> None:
        self._answer(b"")

    def increment(self, key: bytes, *, table: str) -> None:
        self._answer(b"")

    def _answer(self, value: bytes) -> bytes:
        if not self._answers:
            raise Unavailable("no node answers", effect="unknown")
        return value


@pytest.mark.parametrize("answers", [True, False])
def test_background_load_counts_failures_and_wrong_values(answers: bool) -> None:
    load = BackgroundLoad(cast(zkv.Client, _FaultyClient(answers=answers)), "t", {b"k": b"v"}, 0.0)
    for verb in ("get", "put", "increment"):
        load.requests.append(RequestRecord(0.0, 0.0, load._request(verb, b"k")))
    assert load.failed == (0 if answers else 3)
    assert load.wrong == ([b"k"] if answers else [])
    assert (load.increments, load.unknown) == ((1, 0) if answers else (0, 1))


def test_findings_pass_only_without_faults() -> None:
    spread = Spread(even=True)
    assert Findings(in_order=True, spread=spread).passed
    assert not Findings(spread=spread).passed
    assert not Findings(in_order=True, failed=1, spread=spread).passed
    assert not Findings(in_order=True, wrong_rows=1, spread=spread).passed
    assert not Findings(in_order=True, counter_off=1, spread=spread).passed
    for fault in (Spread(), Spread(even=True, failed=1), Spread(even=True, wrong=1)):
        assert not Findings(in_order=True, spread=fault).passed


def test_plots_are_written_as_svg(tmp_path: Path) -> None:
    plots.draw_bars({"one": {"a": 1.0, "b": 2.5}, "two": {"a": 3.0}}, "rows", tmp_path / "bars.svg", digits=1)
    requests = [RequestRecord(0.1, 0.01, True), RequestRecord(2.0, 0.5, False)]
    plots.draw_timeline(requests, [(1.0, "a <b> & c")], tmp_path / "timeline.svg")
    stacks = {"one": {"a": {"all": 2.0}, "b": {}}, "two": {"a": {"left": 1.0}, "b": {"right": 1.0}}}
    plots.draw_stacks(stacks, "requests a second", tmp_path / "stacks.svg")
    assert {"one", "rows", "b", "2.5", "3.0"} <= {*texts_of(tmp_path / "bars.svg")}
    assert "a <b> & c" in texts_of(tmp_path / "timeline.svg")
    assert {"all", "left", "right", "mean"} <= {*texts_of(tmp_path / "stacks.svg")}


def test_tour_loses_no_row_and_no_request(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "matplotlib", None)  # as after a plain installation
    # Two shards on two of three nodes are enough here: each gets half of the requests, 1.5 times the mean.
    monkeypatch.setattr(hotspot, "BUSIEST_MAX", 2.0)
    # Some hundred requests per second make a shard hot, too, and cost less CPU time.
    monkeypatch.setattr(hot_load, "_PAUSE_S", 0.1)
    monkeypatch.setattr(background_load, "_PAUSE_S", 0.02)
    assert run(["tour", "--rows", "2000", "--out", str(tmp_path), "--json"]) == 0
    out, err = capfd.readouterr()
    found = json.loads(out)
    assert (found["failed"], found["wrong_rows"], found["counter_off"], found["in_order"]) == (0, 0, 0, True)
    assert found["least_share"] == 0.25
    assert 0.7 * 0.25 <= found["moved_share"] <= 1.2 * 0.25
    assert found["requests"] > 100
    assert sum(found["led"].values()) == 2000
    assert len(found["led"]) == 3
    assert "kill -9 of node3" in err
    spread = found["spread"]
    assert (spread["even"], spread["failed"], spread["wrong"]) == (True, 0, 0)
    assert (spread["shards_before"], spread["busiest_before"]) == (1, 3.0)
    assert len(spread["borders"]) == spread["shards_after"] - 1 >= 1
    assert 1.0 <= spread["busiest_after"] <= 2.0
    assert all("order:05" <= border < "order:051" for border in spread["borders"])  # within the hot keys
    assert all(texts_of(path) for path in found["pictures"])
    assert {Path(path).name for path in found["pictures"]} == {path.name for path in tmp_path.iterdir()}
