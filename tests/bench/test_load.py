"""Short measurements on a real cluster."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import pytest

from zkv.cli.main import run
from zkv.lab.bench import goals, idle_restart
from zkv.lab.bench.goals import Effort, Goal, Report
from zkv.lab.bench.load import Result, loaded_table, run_load
from zkv.lab.bench.plan import BATCH, Plan, Shell, Workload
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]  # they test the benchmark, which is run by hand

KEYS, SECONDS = 500, 0.2
ONCE = Effort(
    rounds=1, seconds=0.3, warmup=0.1, few_keys=500, many_keys=2_000, sustained_s=2.0, many_shards=13, many_clients=3
)  # the shortest measurement that has results


def plan(workload: Workload = Workload.put, **changes: object) -> Plan:
    fields: dict[str, object] = {"outstanding": 8, "seconds": SECONDS, "warmup": 0.05, "keys": KEYS, "value_bytes": 20}
    return Plan(workload=workload, **(fields | changes))  # type: ignore[arg-type]


def measured(cluster: Cluster, load: Plan, operations_min: int) -> Result:
    """Repeat with a longer duration until there are enough operations: a busy machine can stall a short measurement."""
    while True:
        result = run_load(cluster.address, load)
        if result.ops_per_s * result.seconds >= operations_min or load.seconds > 10:
            return result
        load = msgspec.structs.replace(load, seconds=4 * load.seconds)


@pytest.mark.parametrize("workload", list(Workload))
def test_workload_is_measured_on_temporary_table(workload: Workload, zkv_cluster: Cluster) -> None:
    result = measured(zkv_cluster, plan(workload), 8 * workload.operations)
    assert result.ops_per_s * result.seconds >= 8 * workload.operations
    assert result.errors == {}
    assert 0 < result.p50_ms <= result.p90_ms <= result.p99_ms <= result.p999_ms <= result.max_ms
    assert (result.workload, result.nodes, result.batch) == (workload.value, 3, workload.operations)
    assert set(result.leaders) <= {"node1", "node2", "node3"}
    with zkv_cluster.client() as client:
        assert [table.name for table in client.shard_map().tables] == ["default"]


@pytest.mark.parametrize(
    "changes",
    [
        {"shell": Shell.aio},
        {"shell": Shell.sync},
        {"shell": Shell.bound},
        {"shell": Shell.aio, "workload": Workload.scan, "outstanding": 2},
        {"shell": Shell.sync, "workload": Workload.mget, "outstanding": 2},
        {"clients": 5, "outstanding": 1},
        {"clients": 3, "processes": 2, "outstanding": 2},
        {"rate": 200.0, "outstanding": 100},
        {"w": "1", "r": "any", "workload": Workload.a},
        {"shards": 3, "workload": Workload.scan},
    ],
    ids=str,
)
def test_every_client_type_gets_replies(changes: dict[str, object], zkv_cluster: Cluster) -> None:
    load = plan(**changes)  # type: ignore[arg-type]
    result = measured(zkv_cluster, load, load.clients)
    assert result.ops_per_s * result.seconds >= load.clients
    assert set(result.errors) <= (
        {"unsent"} if load.rate else set()
    )  # requests can be left if the machine stalls at the end
    assert (result.clients, result.processes, result.shell) == (load.clients, load.processes, load.shell)


def test_open_loop_keeps_rate(zkv_cluster: Cluster) -> None:
    result = run_load(zkv_cluster.address, plan(rate=50.0, seconds=1.0))
    assert result.ops_per_s in range(40, 52)


def test_failed_requests_are_counted(zkv_cluster: Cluster) -> None:
    result = run_load(zkv_cluster.address, plan(w="5", outstanding=1))
    assert result.ops_per_s == 0
    assert set(result.errors) == {"InvalidRequest"}


def test_usage_per_operation_covers_every_process(zkv_cluster: Cluster) -> None:
    with loaded_table(zkv_cluster.address, plan()) as table:
        spent = table.measure(plan(outstanding=1, seconds=1.0)).usage
        reads = table.measure(plan(Workload.get, outstanding=1)).usage
    assert set(spent.cpu_us_per_op) == {"load", "coordinator", "node1", "node2", "node3"}
    assert spent.cpu_us_per_op["load"] > 0
    assert spent.cpu_us_per_op_total == pytest.approx(sum(spent.cpu_us_per_op.values()), abs=0.1)
    # A put needs a request, a reply, an append and its acknowledgement, and two flushes for three replicas. Deferred
    # appends to the third replica and heartbeats are extra. The samples of nodes and load differ a little in time.
    assert round(spent.messages_per_op) >= 4
    assert spent.wire_bytes_per_op > 3 * (16 + 20)
    assert spent.flushed_bytes_per_op > 3 * (16 + 20)
    assert spent.ops_per_flush is not None
    assert 0.5 < spent.ops_per_flush < 2
    assert reads.messages_per_op < spent.messages_per_op
    assert reads.flushed_bytes_per_op < 20


def test_bench_json_is_one_object(zkv_cluster: Cluster, capfd: pytest.CaptureFixture[str]) -> None:
    words = "bench --workload put --outstanding 4 --seconds 0.2 --keys 100 --value-bytes 10 --json --against-ceiling"
    assert run([*words.split(), "--turns", "1", "--address", zkv_cluster.address]) == 0
    found = json.loads(capfd.readouterr().out)
    assert (found["workload"], found["outstanding"], found["keys"], found["value_bytes"]) == ("put", 4, 100, 10)
    assert found["ops_per_s"] > 0
    assert found["share"] == round(found["ops_per_s"] / found["ceiling_ops_per_s"], 3)


def test_bench_prints_usage_and_writes_plot(
    zkv_cluster: Cluster, capfd: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    picture = tmp_path / "put.png"
    words = f"bench --workload mput --outstanding 2 --seconds 1.2 --keys {BATCH} --plot {picture}"
    assert run([*words.split(), "--address", zkv_cluster.address]) == 0
    lines = capfd.readouterr().out.splitlines()
    assert lines[0].startswith("mput        2 outstanding")
    assert "node3" in lines[1]
    assert "bytes flushed" in lines[2]
    assert picture.read_bytes().startswith(b"\x89PNG")


def ignore_report(line: str) -> None:
    assert line


@pytest.mark.parametrize(
    ("measure", "lines"),
    [(goals.growth, 1), (goals.clients, 2), (goals.shards, 1), (goals.sustained, 2)],
    ids=["growth", "clients", "shards", "sustained"],
)
def test_goal_groups_yield_positive_shares(
    measure: Callable[[str, Effort, Report], Iterator[Goal]], lines: int, zkv_cluster: Cluster
) -> None:
    shares = [goal.share for goal in measure(zkv_cluster.address, ONCE, ignore_report)]
    assert [share for share in shares if share is not None and share > 0] == shares
    assert len(shares) == lines


def test_restart_goal_measures_killed_node(zkv_cluster: Cluster) -> None:
    (goal,) = idle_restart.restart(zkv_cluster, ONCE, ignore_report)
    assert goal.figure == "restart after kill -9 with 1,000 keys, s"
    assert 0 < goal.measured < 60
    assert set(zkv_cluster.running()) == set(zkv_cluster.names)
