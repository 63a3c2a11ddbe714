"""The hot spot of the tour: load samples, the read load, and a hot spot that is not spread in time."""

import time
from typing import cast

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import Unavailable
from zkv.lab.tour import hot_load, hotspot
from zkv.lab.tour.hot_load import HotKeyLoad
from zkv.lab.tour.hotspot import HotSpot, LoadSample
from zkv.lab.tour.placement_stats import NO_LEADER
from zkv.testing import Cluster

pytestmark = pytest.mark.release


def test_load_sample_compares_busiest_node_with_mean() -> None:
    sample = LoadSample({"a": {"to m": 30.0, "from m": 30.0}, "b": {"x": 30.0}, "c": {}}, ["m", "x"])
    assert (sample.rate, sample.busiest) == (90.0, 2.0)
    assert sample.text() == "reads/s: a 60, b 30, c 0; busiest node 2.00 times the mean"
    assert LoadSample({"a": {}, "b": {}}, []).busiest == 0


def test_layout_changes_with_leaders_not_with_rates() -> None:
    sample = LoadSample({"a": {"to m": 1.0}, "b": {"from m": 1.0}}, ["m"])
    assert sample.layout == LoadSample({"a": {"to m": 2.0}, "b": {"from m": 3.0}}, ["m"]).layout
    assert sample.layout != LoadSample({"a": {}, "b": {"to m": 1.0, "from m": 1.0}}, ["m"]).layout


class _Future:
    def __init__(self, value: bytes | None) -> None:
        self._value = value

    def result(self) -> bytes:
        if self._value is None:
            raise Unavailable("no node answers", effect="none")
        return self._value


class _Client:
    """Answers every get with the same value, or with an error for None. It is its own pipeline."""

    def __init__(self, value: bytes | None) -> None:
        self._value = value

    def pipeline(self) -> "_Client":
        return self

    def __enter__(self) -> "_Client":
        return self

    def __exit__(self, *error: object) -> None:
        pass

    def get(self, key: bytes, *, table: str) -> _Future:
        return _Future(self._value)


@pytest.mark.parametrize(("value", "failed", "wrong"), [(b"v", 0, 0), (b"other", 0, 1), (None, 1, 0)])
def test_hot_load_counts_failed_and_wrong_reads(value: bytes | None, failed: int, wrong: int) -> None:
    rows = {b"%d" % number: b"v" for number in range(1_000)}
    started = time.monotonic()
    with HotKeyLoad(cast(zkv.Client, _Client(value)), "t", rows, [b"7"]) as load:
        wait_until(lambda: load.requests >= 1_000, "1,000 requests")
    assert (load.failed, load.wrong) == (failed * load.requests, wrong * load.requests)
    answered = load.answered(started)
    assert len(answered) == load.requests - load.failed - load.wrong
    assert load.answered(time.monotonic()) == []
    if value == b"v":
        assert hot_load.HOT_SHARE - 0.05 < answered.count(b"7") / len(answered) < hot_load.HOT_SHARE + 0.05


def test_load_is_assigned_to_shard_leaders(zkv_cluster: Cluster) -> None:
    with zkv_cluster.client() as client:
        client.create_table(hotspot.TABLE, partitioner="range", splits=["m"])
        keys = [b"a"] * 30 + [b"m"] * 10
        wait_until(lambda: NO_LEADER not in _sample(client, keys).loads, "all shards have a leader")
        sample = _sample(client, keys)
        assert set(sample.loads) == {"node1", "node2", "node3"}
        assert (sample.rate, sample.split_keys) == (20.0, ["m"])
        assert {shard: rate for shards in sample.loads.values() for shard, rate in shards.items()} == {
            "to m": 15,
            "from m": 5,
        }
        assert sample.busiest == pytest.approx(max(sum(shards.values()) for shards in sample.loads.values()) / (20 / 3))
        client.drop_table(hotspot.TABLE)


def test_hot_spot_without_split_is_reported(zkv_cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hotspot, "TIMEOUT_S", 2.0)  # a shard splits only after 4 s of high load
    lines: list[str] = []
    with zkv_cluster.client() as client, zkv_cluster.client() as load_client:
        spot = HotSpot(client, lines.append)
        spot.fill()
        first, last = spot.heat(load_client)
        client.drop_table(hotspot.TABLE)
    assert first.layout == last.layout
    assert not spot.spread.even
    assert not spot.spread.passed
    assert spot.spread.busiest_after == 3.0
    assert lines[-2].startswith("NOT spread within 2 s: busiest node 3.00 times the mean")


def _sample(client: zkv.Client, keys: list[bytes]) -> LoadSample:
    return hotspot.load_sample(ShardMap(client.shard_map()), keys, 2.0)
