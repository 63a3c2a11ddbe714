"""The first line of the console, and the latencies that it calls old."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.gateway.dashboard.large_cluster import shard_map, statuses
from zkv.gateway.dashboard.headline import headline_of
from zkv.gateway.dashboard.history import History
from zkv.gateway.dashboard.overview_stream import picture_of
from zkv.monitoring.cluster_state import state_of

MAP = shard_map([b"g", b"m", b"t"], nodes=4)


@pytest.mark.parametrize(
    ("silent", "text", "level"),
    [
        ("", "The cluster serves", "good"),
        ("01", "The cluster serves in part: no leader in 3 of 4 shards", "bad"),
        ("012", "The cluster does not serve: no shard has a leader", "bad"),
        ("0123", "The cluster does not serve: no node answers", "bad"),
    ],
)
def test_nodes_that_do_not_answer_count_as_down_before_the_map_says_so(silent: str, text: str, level: str) -> None:
    answers = statuses(MAP, *[f"node{number}" for number in silent])
    assert headline_of(state_of(answers, MAP)) == (text, level)


def test_full_disks_are_named() -> None:
    answers: Any = statuses(MAP)
    answers["node1"]["disk_full"] = True
    text = "The cluster serves in part: full disks stop writes to 1 of 4 shards"
    assert headline_of(state_of(answers, MAP)) == (text, "bad")


def test_a_cluster_without_tables_serves() -> None:
    empty = replace(MAP, tables=(), shards=())
    assert headline_of(state_of(statuses(empty), empty)).level == "good"


def test_latencies_are_old_without_recent_requests_or_without_leaders() -> None:
    def old(*silent: str) -> Any:
        answers: Any = statuses(MAP, *silent) | {"coordinator": None}
        answers["node0"]["latencies"] = {"read": {"p99_ms": 2, "latest_p50_ms": 1}, "write": {"p99_ms": 3}}
        nodes: Any = picture_of(state_of(answers, MAP)).summary["nodes"]
        return nodes[0]["old"]

    assert (old(), old("node1", "node2", "node3")) == (["write_p99_ms"], ["read_p99_ms", "write_p99_ms"])


def test_the_chart_has_no_latency_for_a_time_without_requests() -> None:
    history = History()
    for now_s, reads in enumerate([0, 5, 5]):
        history.add({"node": {"role": "node", "reads": reads, "latencies": {"read": {"p99_ms": 2.5}}}}, now_s)
    assert [point.read_p99_ms for point in history.points(2)] == [2.5, None]
