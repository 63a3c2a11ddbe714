"""The events that a page gets for its cluster, and their size."""

import json

import pytest

from tests.gateway.dashboard.large_cluster import shard_map, statuses
from zkv.gateway.dashboard.overview_stream import event, picture_of, shard_event
from zkv.monitoring.cluster_state import state_of
from zkv.net import machine


def data_of(sent: bytes) -> object:
    """The data of one event, which is one line."""
    name, data, *end = sent.decode().split("\n")
    assert (name.partition(": ")[0], end) == ("event", ["", ""])
    return json.loads(data.removeprefix("data: "))


def test_summary_has_the_problems_and_the_nodes() -> None:
    snapshot = shard_map([b"m"])
    summary, shards = picture_of(state_of(statuses(snapshot, "node1"), snapshot))
    assert summary["warnings"] == ["node1 does not answer; start it, or remove it from the cluster"]
    assert [row["id"] for row in summary["nodes"]] == ["node0", "node1", "node2"]  # type: ignore[attr-defined]
    assert [(row["range"], row["leader"], row["share"]) for row in shards.values()] == [
        (" .. 'm'", "node1", None),
        ("'m' .. ", "node2", None),
    ]


def test_shards_are_sent_when_they_change() -> None:
    snapshot = shard_map([b"m"])

    def shards(rows: int) -> dict[object, dict[str, object]]:
        return dict(picture_of(state_of(statuses(snapshot, rows=rows), snapshot)).shards)

    before, after = shards(10), shards(10)
    assert len(data_of(shard_event(None, before))) == 2  # type: ignore[arg-type]
    assert shard_event(before, after) == b""
    after[2] = shards(11)[2]
    assert shard_event(before, after).startswith(b"event: changed\n")
    assert data_of(shard_event(before, after)) == [after[2]]
    del after[2]
    assert shard_event(before, after).startswith(b"event: shards\n")


def test_a_large_cluster_with_long_keys_has_small_events() -> None:
    bounds = [b"%04d" % number + b"k" * 4_000 for number in range(1_999)]
    snapshot = shard_map(bounds, nodes=20)
    summary, shards = picture_of(state_of(statuses(snapshot), snapshot))
    assert len(shards) == 2_000
    assert len(event("summary", summary)) < 20_000
    assert len(shard_event(None, shards)) < 600_000


def test_a_cluster_with_many_problems_lists_some() -> None:
    snapshot = shard_map([b"%03d" % number for number in range(99)], nodes=60)
    summary, _ = picture_of(state_of(statuses(snapshot, *[f"node{number}" for number in range(50)]), snapshot))
    warnings = summary["warnings"]
    assert isinstance(warnings, list)
    assert (len(warnings), warnings[-1]) == (21, "there are more problems; `zkv status` lists all")


def test_line_ends_in_keys_begin_no_event() -> None:
    snapshot = shard_map([b"\n\nevent: summary\ndata: 1"])
    _, shards = picture_of(state_of(statuses(snapshot), snapshot))
    assert data_of(shard_event(None, shards)) == list(shards.values())


def test_summary_has_the_ages_of_backups(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "wall_s", lambda: 5_000.5)
    snapshot = shard_map([])

    def ages(**coordinator: object) -> object:
        answers = statuses(snapshot) | {"coordinator": {"role": "coordinator", **coordinator}}
        return picture_of(state_of(answers, snapshot)).summary["backup_ages_s"]

    assert ages(leading=True) == {}
    assert ages(leading=True, backups={"full": 1_400, "continuous": 5_003}) == {"full": 3_600, "continuous": 0}
    assert ages(leading=False, backups={"full": 1_400}) is None


def test_estimated_counts_are_marked() -> None:
    snapshot = shard_map([b"m"])
    answers = statuses(snapshot)
    answers["node1"]["shards"]["1"]["estimated"] = True  # type: ignore[index]
    summary, shards = picture_of(state_of(answers, snapshot))
    assert summary["totals"]["keys_estimated"]  # type: ignore[index]
    assert [row["keys_estimated"] for row in shards.values()] == [True, False]
