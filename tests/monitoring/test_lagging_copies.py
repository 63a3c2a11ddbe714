"""A cluster is healthy only if a majority can count on each running process (rule 68)."""

from collections.abc import Callable

import pytest
from msgspec import structs

from tests.core.coordinator.fake_cluster import serving_cluster
from tests.monitoring.clusters import NODES, Answers, answers_of, failures, state_with
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.lagging_copies import RecentCommits, read_until_caught_up
from zkv.monitoring.problems import all_missing, problems, warnings

pytestmark = pytest.mark.rule(68)


def check(change: Callable[[Answers, float], object]) -> tuple[list[str], float]:
    """Return the lines of health and the time that it took. `change` gets the answers and the time of each reading."""
    fake, pauses = serving_cluster(*NODES), list[float]()

    def read() -> ClusterState:
        answers = answers_of(fake)
        change(answers, sum(pauses))
        return state_with(fake, answers)

    state = read_until_caught_up(read, lambda: sum(pauses), pauses.append)
    assert list(problems(state)) == all_missing(state)
    return failures(state), sum(pauses)


def test_idle_cluster_needs_one_reading() -> None:
    assert check(lambda answers, _: None) == ([], 0)


@pytest.mark.parametrize("entries_per_s", [1, 50_000])
@pytest.mark.parametrize(("lag_s", "is_healthy"), [(2, True), (5, False)])
def test_lag_is_measured_in_time(entries_per_s: int, lag_s: int, is_healthy: bool) -> None:
    def write(answers: Answers, now_s: float) -> None:
        for node, behind_s in zip(NODES, (0, 0, lag_s), strict=True):
            answers[node]["shards"]["1"]["applied"] = int(100 + now_s - behind_s) * entries_per_s

    line = f"n3 has not caught up in shard 1; log entries left: {lag_s * entries_per_s:,}"
    assert check(write)[0] == ([] if is_healthy else [line])


@pytest.mark.parametrize("every_s", [1, 60])
@pytest.mark.parametrize(("lag_s", "lines"), [(2, 0), (5, 1)])
def test_regular_reader_finds_the_same_lag_without_waiting(every_s: int, lag_s: int, lines: int) -> None:
    fake, commits, counts = serving_cluster(*NODES), RecentCommits(), []
    answers = answers_of(fake)
    for now_s in range(100, 100 + 8 * every_s, every_s):
        for node, behind_s in zip(NODES, (0, 0, lag_s), strict=True):
            answers[node]["shards"]["1"]["applied"] = (now_s - behind_s) * 1_000
        counts.append(len(failures(commits.with_goals(state_with(fake, answers), now_s))))
    assert (counts[0], set(counts[3:])) == (0, {lines})
    assert len(commits._readings) <= 4


def test_voter_without_a_replica_lags() -> None:
    lines, _ = check(lambda answers, _: answers["n2"]["shards"].pop("2"))
    assert lines == ["n2 has not caught up in shard 2; log entries left: 10"]


def test_entries_that_no_voter_has_applied_count() -> None:
    assert len(check(lambda answers, _: answers["n1"]["shards"]["1"].update(committed=11))[0]) == 3


@pytest.mark.parametrize(("rate", "left_s"), [(30, 14), (0, None)])
def test_move_shows_the_time_left(rate: int, left_s: int | None) -> None:
    fake = serving_cluster(*NODES)
    answers = answers_of(fake)
    move = {"id": 1, "source": "n2", "kind": "move", "shard": 1, "step": "", "on": "n4", "why": ""}
    for name in answers.keys() - set(NODES):
        answers[name]["operators"] = [move]
    answers["n1"]["transfers"] = [{"shard": 1, "to": "n4", "sent": True, "bytes": 100, "of": 500, "bytes_per_s": rate}]
    assert [row["left_s"] for row in state_with(fake, answers).operator_rows()] == [left_s]


def test_snapshot_counts_only_for_a_voter() -> None:
    streams = [{"shard": 1, "to": node, "bytes": 1 << 20, "of": 5 << 20} for node in ("n2", "n4")]
    lines, _ = check(lambda answers, _: answers["n1"].update(transfers=streams))
    assert lines == ["n2 has not caught up in shard 1; log entries left: 0; left of running snapshots: 4.0 MiB"]


@pytest.mark.parametrize(
    ("process", "fields", "start"),
    [
        ("n2", {"flush_wait_ms": 30_000}, "the disk of n2 hangs: no flush has finished for 30 s"),
        ("c2:7400", {"flush_wait_ms": 30_000}, "the disk of coordinator c2 hangs"),
        ("c2:7400", {"disk_full": True}, "coordinator c2 has a full disk"),
        ("c2:7400", {"map_version": 1}, "coordinator c2 has not caught up"),
        ("c1:7400", {"nodes": [{"node": "n2", "unreachable_by": ["n1"]}]}, "n2 is not reachable at "),
    ],
)
def test_fault_of_a_running_process_is_named(process: str, fields: dict[str, object], start: str) -> None:
    (line,), _ = check(lambda answers, _: answers[process].update(fields))
    assert line.startswith(start)


def test_damaged_replica_is_named_and_is_no_copy() -> None:
    fake = serving_cluster(*NODES)
    answers = answers_of(fake)
    answers["n2"].update(damaged_shards=[3, 1])
    state, named = state_with(fake, answers), "n2 has damaged rows in shards 1 3"
    assert failures(state) == ["too few copies: shards 1 3", named]


def test_late_answer_raises_the_goal() -> None:
    def answer_late(answers: Answers, now_s: float) -> None:
        for node in ("n1", "n2"):
            answers[node]["shards"]["1"]["applied"] = 510
        if not now_s:
            answers.update(n1=None, n2=None)
            answers["n3"]["shards"]["1"].update(applied=9, committed=10)

    assert check(answer_late)[0] == ["n3 has not caught up in shard 1; log entries left: 500"]


def test_table_with_two_replicas_is_a_warning() -> None:
    fake = serving_cluster(*NODES)
    state = state_with(fake, answers_of(fake))
    table = state.map.table("default")
    state.map.tables[table.table] = structs.replace(table, replicas=2)
    (line,) = warnings(state)
    assert "need each of their nodes: default; " in line
