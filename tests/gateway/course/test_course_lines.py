"""The `curl` lines of the course run as printed, against a cluster to which a fourth node is added."""

import json
import shlex
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress

import pytest

from tests.cluster.waits import wait_until
from tests.gateway.gateways import running_gateway
from tests.shared_data import SHARED
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(shutil.which("curl") is None, reason="needs curl")]

COURSE = SHARED / "seed.md"
FIRST = 5001
BEFORE = """\
curl -X POST -H "Content-Type: application/json" -d '{"key":"user1", "value":"Alice"}' http://localhost:5001/put
curl http://localhost:5002/get/user1
curl http://localhost:5001/status
""".splitlines()
JOIN = """\
curl -X POST -H "Content-Type: application/json" -d '{"node":"node:5004"}' http://localhost:5001/join
curl -X POST -H "Content-Type: application/json" -d '{"node":"node:5004"}' http://localhost:5002/join
curl -X POST -H "Content-Type: application/json" -d '{"node":"node:5004"}' http://localhost:5003/join
""".splitlines()
LEAVE = """\
curl -X POST -H "Content-Type: application/json" -d '{"node":"node:5003"}' http://localhost:5001/leave
curl -X POST -H "Content-Type: application/json" -d '{"node":"node:5003"}' http://localhost:5002/leave
curl -X POST -H "Content-Type: application/json" -d '{"node":"node:5004"}' http://localhost:5004/leave
""".splitlines()

Answer = dict[str, object]


@pytest.fixture(scope="module")
def first(zkv_cluster: Cluster) -> Iterator[int]:
    """The port of node1 at a gateway: 5001, or another one if a port of the course is in use."""
    with ClaimedPorts(1, beside=(1, 2, 3)) as claimed, ExitStack() as gateway:
        for port in (FIRST, claimed.ports[0]):
            with suppress(AssertionError):  # it did not start
                gateway.enter_context(running_gateway(zkv_cluster, "--course", f"127.0.0.1:{port}-{port + 2}"))
                break
        yield port


@pytest.fixture
def run(first: int) -> Callable[[str], Answer]:
    """Runs a line, and returns its answer with the HTTP status."""

    def run_line(line: str) -> Answer:
        for port in range(FIRST, FIRST + 4):
            line = line.replace(str(port), str(first + port - FIRST))
        words = [*shlex.split(line), "--silent", "--write-out", "%{http_code}"]
        output = subprocess.run(words, capture_output=True, text=True, check=False).stdout
        if output == "000":  # nothing listens
            return {"http": 0}
        text = output[:-3]
        for port in range(FIRST, FIRST + 4):
            text = text.replace(str(first + port - FIRST), str(port))
        return json.loads(text) | {"http": int(output[-3:])}

    return run_line


@pytest.mark.skipif(not COURSE.exists(), reason="needs public test data: the course")
def test_these_are_all_lines_of_the_course() -> None:
    printed = [line for line in COURSE.read_text().splitlines() if line.startswith("curl ")]
    assert printed == BEFORE + JOIN + LEAVE


def post(run: Callable[[str], Answer], route: str, **body: object) -> Answer:
    return run(f"curl -X POST -d {shlex.quote(json.dumps(body))} http://localhost:{route}")


def test_routes_of_the_coordinator_change_the_cluster(run: Callable[[str], Answer]) -> None:
    registered = post(run, "5001/register_node", node_port=5001)
    assert (registered["http"], registered["shards"][:6]) == (200, [1, 2, 3, 4, 5, 6])  # then the gateway's own
    assert post(run, "5001/balance") == {"status": "success", "moves": [], "http": 200}
    for refused, status in (
        (post(run, "5001/transfer_shard", shard_id=99, node="node:5003"), 409),
        (post(run, "5001/remove_node", node_port=5003), 409),  # two nodes would remain
        (post(run, "5001/remove_node", node_port=5009), 400),
    ):
        assert (refused["http"], refused["effect"]) == (status, "none")


def test_nodes_get_the_shards_that_the_routes_name(run: Callable[[str], Answer]) -> None:
    for route, node, port in (("5002/assign_shard", {}, 5002), ("5002/transfer_shard", {"node_port": 5003}, 5003)):
        assert post(run, route, shard_id=6, **node)["node"] == f"node:{port}"
        shards = run("curl http://localhost:5001/status")["shards"]
        assert isinstance(shards, dict)
        assert shards["6"] == f"node:{port}"


@pytest.mark.release
def test_course_lines_work_as_printed(run: Callable[[str], Answer], zkv_cluster: Cluster) -> None:
    put, get = map(run, BEFORE[:2])
    local_reads = [f"curl http://localhost:{port}/get_local/user1" for port in (5001, 5002, 5003)]
    wait_until(lambda: all(run(line)["http"] == 200 for line in local_reads), "each replica has applied the put")
    status = run(BEFORE[2])
    assert put.pop("replicated") in (2, 3)
    assert put == {"status": "success", "key": "user1", "failed_nodes": [], "http": 200}
    assert get == {"key": "user1", "value": "Alice", "node": 5002, "http": 200}
    assert (status["node_id"], status["port"], status["data_count"], status["http"]) == (1, 5001, 1, 200)
    assert set(status["distribution"]) == {"node:5001", "node:5002", "node:5003"}  # type: ignore[call-overload]

    roles = [run(line)["role"] for line in local_reads]
    assert sorted(map(str, roles)) == ["follower", "follower", "leader"]

    too_early = run(JOIN[0])
    assert (too_early["http"], too_early["error"]) == (409, "node:5004 does not run")
    assert "zkv node --id node4 " in str(too_early["advice"])

    zkv_cluster.start("node4")
    wait_until(lambda: run(JOIN[0])["http"] == 200, "the gateway sees node4")
    moved = {"status": "success", "complete": True, "keys": 1, "copies": 3, "http": 200}
    held = [run(f"curl http://localhost:{port}/status")["data_count"] for port in (5003, 5004)]
    assert [run(line) for line in JOIN[1:]] == [moved | {"node_added": "node:5004", "keys_moved": held[1]}] * 2

    left = moved | {"node_removed": "node:5003"}
    assert [run(line) for line in LEAVE[:2]] == [left | {"keys_moved": held[0]}, left | {"keys_moved": 0}]

    refused = run(LEAVE[2])  # two nodes would remain for three replicas
    assert (refused["http"], refused["effect"]) == (409, "none")
    assert "node:5004 cannot leave" in str(refused["error"])
    assert run("curl http://localhost:5004/get/user1") == get | {"node": 5004}
