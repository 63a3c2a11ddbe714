"""Coordinators, gateways, tables and lag in the problems and the metrics of a fake cluster."""

import time

import pytest

from tests.core.coordinator.fake_cluster import serving_cluster, status_of
from tests.monitoring.clusters import COORDINATORS, NODES, answers_of, failures, gateway, parsed, samples, state_with
from zkv.cli.cluster import health
from zkv.cli.main import run
from zkv.core.prometheus import Metrics, add_statuses
from zkv.errors import Unavailable
from zkv.monitoring import cluster_state
from zkv.monitoring.gateways import DOWN_S, replaced_by
from zkv.monitoring.problems import all_missing, problems, warnings


def test_healthy_cluster_misses_nothing() -> None:
    fake = serving_cluster(*NODES)
    state = state_with(fake, answers_of(fake), [gateway("g1", DOWN_S - 1)])
    assert (all_missing(state), list(problems(state))) == ([], [])
    assert [(row["id"], row["state"]) for row in state.coordinator_rows()] == [(name, "up") for name in COORDINATORS]


def test_dead_coordinator_and_gateway_are_problems() -> None:
    fake = serving_cluster(*NODES)
    answers, gateways = answers_of(fake, "c3"), [gateway("g1"), gateway("g2", 120)]
    state = state_with(fake, answers, gateways)
    assert all_missing(state) == list(problems(state))
    assert all_missing(state) == [
        "coordinator c3 is down; start it, or remove it from the cluster",
        "gateway g2 is down; its last report came 2 min ago; start it, or `zkv gateways forget g2`",
    ]
    down = [name for name, value in samples(fake, answers, gateways).items() if "zkv_up{" in name and not value]
    assert down == ['zkv_up{process="c3"}', 'zkv_up{process="gateway/g2"}']


def test_coordinators_are_named_without_a_leader_and_without_any_answer() -> None:
    fake = serving_cluster(*NODES)
    leaderless, *silent = failures(state_with(fake, answers_of(fake, "c1", "c3")))
    assert leaderless.startswith("no coordinator leads")
    assert silent == ["coordinator c1 does not answer", "coordinator c3 does not answer"]
    (address,) = fake.map.coordinators
    assert samples(fake, answers_of(fake, *COORDINATORS))[f'zkv_up{{process="{address}"}}'] == 0


def test_coordinator_that_answers_is_missing_while_it_does_not_vote() -> None:
    fake = serving_cluster(*NODES)
    answers = answers_of(fake)
    members = answers["c1:7400"]["coordinators"]
    members[1]["state"] = "silent"  # it reaches the client, but not the leader
    members[2:] = [members[2] | {"state": "lost"}, members[2] | {"role": "learner"}]
    assert failures(state_with(fake, answers)) == [
        "coordinator c2 is down",
        "coordinator c3 has a new data directory, and is not a voter again yet",
    ]


def test_process_that_does_not_answer_is_missing_before_it_is_marked_down() -> None:
    fake = serving_cluster(*NODES)
    answers = answers_of(fake) | {"n2": None}
    del answers["c3:7400"]
    silent = ["n2 does not answer; its last message came 0 s ago", "coordinator c3 does not answer"]
    assert failures(state_with(fake, answers)) == silent


@pytest.mark.parametrize(("full", "is_read"), [(0, True), (1, True), (2, False)])
def test_gateways_are_unknown_while_full_disks_refuse_their_reports(
    monkeypatch: pytest.MonkeyPatch, full: int, is_read: bool
) -> None:
    monkeypatch.setattr(cluster_state, "TABLE", "default")
    fake = serving_cluster(*NODES)
    answers = answers_of(fake)
    for shard in fake.map.shards:
        answers["n3"]["shards"][str(shard.shard)] |= {"role": "leader", "term": shard.term}
    for name in NODES[:full]:
        answers[name]["disk_full"] = True
    assert (next(cluster_state.with_gateways(state_with(fake, answers)), None) is not None) == is_read
    answers["n3"]["disk_full"] = True
    assert next(cluster_state.with_gateways(state_with(fake, answers)), None) is None


def test_no_shard_has_a_leader_without_a_majority() -> None:
    fake = serving_cluster(*NODES)
    shards = len(fake.map.shards)
    assert samples(fake, answers_of(fake, "n2", "n3", "c2", "c3"))["zkv_shards_without_leader"] == shards
    fake.kill("n2")
    fake.kill("n3")
    fake.run(5_000)
    assert any(info["leader"] == "n1" for info in status_of(fake)["shards"].values())
    own = Metrics()
    add_statuses(own, {"c1": status_of(fake)})
    of_gateway = samples(fake, answers_of(fake, "n2", "n3"))
    assert parsed(own.text())["zkv_shards_without_leader"] == of_gateway["zkv_shards_without_leader"] == shards
    assert of_gateway['zkv_table_shards_without_leader{table="default"}'] == shards
    assert 'zkv_table_rows{table="default"}' not in of_gateway


def test_metrics_of_tables_lag_and_versions() -> None:
    fake = serving_cluster(*NODES)
    answers, shards = answers_of(fake), len(fake.map.shards)
    answers["n2"]["shards"][str(fake.map.shards[0].shard)]["applied"] = 3
    del answers["n3"]["version"]
    found = samples(fake, answers, [gateway("g1")])
    assert [found[f'zkv_table_{name}{{table="default"}}'] / shards for name in ("shards", "rows", "bytes")] == [
        1,
        5,
        100,
    ]
    assert [found[f'zkv_replica_lag_entries{{process="{name}"}}'] for name in NODES] == [0, 7, 0]
    assert found['zkv_version_info{process="n3",role="node",version="unknown"}'] == 1
    assert found['zkv_version_info{process="gateway/g1",role="gateway",version="0.3.0"}'] == 1


def test_new_gateway_replaces_only_one_with_its_ports_that_failed_before_its_start() -> None:
    known = [gateway("old", 900), gateway("last", 40), gateway("later", 15), gateway("other", 40, 7481), gateway("up")]
    assert [one.report.name for one in replaced_by(gateway("new").report, 20, known)] == ["last", "old"]
    assert replaced_by(gateway("127.0.0.1").report, 20, known) == []  # it serves none of their clients


def test_health_waits_for_a_cluster_that_does_not_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    def connected(address: str, timeout_s: float) -> None:
        raise Unavailable("no process answers")

    monkeypatch.setattr(health.o, "connected", connected)
    began_s = time.monotonic()
    assert run(["health", "--wait", "0.1"]) == 4
    assert time.monotonic() - began_s >= 0.1


def test_low_disk_is_a_warning_and_a_full_one_is_not_healthy() -> None:
    fake = serving_cluster(*NODES)
    answers = answers_of(fake)
    answers["n1"] |= {"disk_low": True, "disk_free_bytes": 300 << 20, "disk_reserve_bytes": 200 << 20}
    state = state_with(fake, answers)
    (warning,) = warnings(state)
    assert warning.startswith("the disk of n1 fills up: 300 MiB are free, and writes end at 200 MiB; delete rows")
    assert (all_missing(state), list(problems(state))) == ([], [warning])
    answers["n1"]["disk_full"] = True
    state = state_with(fake, answers)
    (missing,) = all_missing(state)
    assert missing.startswith("n1 has a full disk and accepts no writes except deletes; delete rows")
    assert (warnings(state), list(problems(state))) == ([], [missing])
