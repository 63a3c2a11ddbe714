"""Commands that change the nodes and settings of a real cluster."""

import json
import threading
from collections.abc import Callable, Iterator

import pytest

from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

Result = tuple[int, str, str]  # exit code, stdout, stderr
Zkv = Callable[..., Result]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=3) as running:
        yield running


@pytest.fixture
def zkv(cluster: Cluster, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Zkv:
    """Return a function that runs one command line."""
    monkeypatch.setenv("ZKV_ADDRESS", cluster.address)

    def command(*words: str) -> Result:
        code = run(list(words))
        output = capfd.readouterr()
        return code, output.out, output.err

    return command


def shards_of(zkv: Zkv, node: str) -> int:
    rows = json.loads(zkv("nodes", "--json")[1])["nodes"]
    return next((row["shards"] for row in rows if row["id"] == node), 0)


def test_drain_remove_replace_need_spare_node(zkv: Zkv) -> None:
    code, _, err = zkv("nodes", "drain", "node1")
    assert code == 1
    assert "without it there would be 2 nodes: add a node first" in err
    code, _, err = zkv("nodes", "replace", "node1", "node2", "--yes")
    assert (code, "without it there would be 2 nodes: add a node first; nothing was written" in err) == (1, True)
    code, _, err = zkv("nodes", "remove", "node1", "--yes")
    assert (code, "node1 is up and holds replicas" in err, "; nothing was written; " in err) == (1, True, True)
    code, _, err = zkv("nodes", "remove", "node9", "--yes")
    assert (code, "there is no node node9" in err) == (1, True)
    assert zkv("nodes", "set", "node1")[0] == 2
    assert zkv("nodes", "set", "node1", "--weight", "0")[0] == 2
    assert zkv("operators", "cancel", "77")[0] == 1
    assert zkv("operators", "cancel", str(2**64))[0] == 2


def test_remove_unknown_coordinator_fails(zkv: Zkv) -> None:
    code, _, err = zkv("coordinators", "remove", "nope", "--yes")
    assert (code, err) == (1, "zkv: there is no coordinator nope; nothing was written; see `zkv coordinators`\n")


@pytest.mark.release
def test_node_joins_and_drains_without_failed_requests(cluster: Cluster, zkv: Zkv) -> None:
    increments = [0]
    failed: list[Exception] = []
    stopping = threading.Event()

    def load() -> None:
        with cluster.client() as client:
            while not stopping.is_set() and not failed:
                try:
                    client.increment("counted")
                    client.put(f"key {increments[0] % 500}", b"x" * 200)
                    increments[0] += 1
                except Exception as error:  # no error at all is expected
                    failed.append(error)

    thread = threading.Thread(target=load)
    thread.start()
    try:
        cluster.start("node4")
        wait_until(lambda: shards_of(zkv, "node4") == 9, "node4 has its fair share")
        wait_until(lambda: zkv("operators", "--json")[1] == '{"operators": []}\n', "no operator is running")
        assert "it has 9 replicas" in zkv("explain", "node", "node4")[1]
        code, plan, _ = zkv("plan", "drain", "node4", "--json")
        moves = json.loads(plan)["moves"]
        assert (code, len(moves), {move["from"] for move in moves}) == (0, 9, {"node4"})
        (cluster.data / "plan.json").write_text(plan)
        code, out, err = zkv("apply", str(cluster.data / "plan.json"), "--yes")
        assert (code, out) == (0, "")
        assert err.startswith("replicas left on node4: ")
        assert err.endswith("node4 has no replicas\n")
        assert shards_of(zkv, "node4") == 0
        assert {one["id"]: one["duty"] for one in json.loads(zkv("nodes", "--json")[1])["nodes"]}["node4"] == "drained"
        shards = json.loads(zkv("shards", "--json")[1])
        homes = {shard["shard"]: shard["replicas"] for shard in shards}
        assert all(move["to"] in homes[move["shard"]] for move in moves)
        code, _, err = zkv("apply", str(cluster.data / "plan.json"), "--yes")
        assert (code, "map has changed since the plan was made" in err) == (1, True)
        assert cluster.terminate("node4") == 0
        assert zkv("nodes", "remove", "node4", "--yes")[0] == 0
        wait_until(lambda: "node4" not in zkv("nodes", "--json")[1], "node4 is removed")
    finally:
        stopping.set()
        thread.join()
    assert failed == []
    with cluster.client() as client:
        assert client.get("counted") == str(increments[0]).encode()


def test_explain_key_matches_explain_shard(zkv: Zkv) -> None:
    code, words, _ = zkv("explain", "key", "greeting")
    lines = words.splitlines()
    assert code == 0
    assert "CRC-32" in lines[0]
    assert lines[-1] == "no operator is running for this shard"
    number = lines[0].partition("shard ")[2].split()[0]

    def is_the_same() -> bool:
        return zkv("explain", "key", "greeting")[1].splitlines()[1:] == zkv("explain", "shard", number)[1].splitlines()

    wait_until(is_the_same, "no leader changes between the two commands")
    assert zkv("explain", "shard", "999")[0] == 1


def test_tune_changes_and_shows_settings(zkv: Zkv) -> None:
    mib = 1024 * 1024
    defaults = {"balance": "on", "grace_s": 60.0, "moves_per_node": 1, "bytes_per_s": 64 * mib}
    defaults |= {"split_bytes": 1024 * mib, "split_requests": 1_000, "merge_bytes": 16 * mib}
    defaults |= {"hot_s": 20.0, "cold_s": 3_600.0, "gather": "on"}
    defaults |= {"scrub_bytes_per_s": mib, "scrub_every_s": 86_400, "election_s": 0.6, "history_bytes": 64 * mib}
    assert json.loads(zkv("tune", "--json")[1]) == defaults
    words = "--balance off --grace 5s --moves 3 --rate 2MB --split off --merge off --hot off --hot-for 5 --cold 1m"
    code, output, _ = zkv("tune", *words.split(), "--gather", "off", "--scrub", "off", "--json")
    changed = {"balance": "off", "grace_s": 5.0, "moves_per_node": 3, "bytes_per_s": 2_000_000, "gather": "off"}
    changed |= {
        "scrub_bytes_per_s": 0,
        "scrub_every_s": 86_400,
        "election_s": 0.6,
        "history_bytes": 64 * mib,
    }
    assert (code, json.loads(output)) == (
        0,
        changed | {"split_bytes": 0, "split_requests": 0, "merge_bytes": 0, "hot_s": 5, "cold_s": 60},
    )
    words = f"--balance on --grace 60 --moves 1 --rate {64 * mib} --split {1024 * mib} --merge {16 * mib}"
    words += " --hot 1000 --hot-for 20 --cold 3600 --gather on --scrub 1048576"
    assert zkv("tune", *words.split())[0] == 0
    assert json.loads(zkv("tune", "--json")[1]) == defaults
    assert zkv("tune", "--merge", "much")[0] == 2
    assert zkv("tune", "--hot", "much")[0] == 2
    for wrong in ("much", "10"):
        assert zkv("tune", "--split", wrong)[0] == 2


def test_nodes_set_changes_weight_and_zone(zkv: Zkv) -> None:
    assert zkv("nodes", "set", "node1", "--weight", "1.05", "--zone", "attic")[0] == 0
    rows = json.loads(zkv("nodes", "--json")[1])["nodes"]
    assert (rows[0]["id"], rows[0]["weight"], rows[0]["zone"]) == ("node1", 1.05, "attic")
