"""`zkv course check` passes right servers, and explains what is wrong with others."""

import json
import re
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from tests.course.student_servers import (
    BORDERS,
    DONE,
    MISSING,
    Coordinator,
    Node,
    RingNode,
    Skeleton,
    digest,
    serving,
    unwritten,
)
from tests.docs.pages import ROOT, blocks_of
from tests.docs.runner import is_shown
from zkv.cli.main import run

CHECK = ["course", "check", "--timeout=60"]


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


@pytest.fixture
def failure(capsys: pytest.CaptureFixture[str]):
    """Run a check that must fail, and return the title and explanation of the failed step."""

    def of(arguments: list[str]) -> str:
        assert run([*CHECK, *arguments, "--json"]) == 1
        failed, *later = [one for one in json.loads(capsys.readouterr().out) if one["result"] != "ok"]
        assert all(one["result"] == "skipped" for one in later)
        return "{step}: {seen} {advice}".format(**failed)

    return of


def shards(stack: ExitStack, node: type = Node, coordinator: type = Coordinator) -> list[str]:
    port = stack.enter_context(serving(coordinator()))
    nodes = [stack.enter_context(serving(node(port))) for _ in range(3)]
    return [f"--coordinator={port}", f"--nodes={','.join(map(str, nodes))}"]


def ring(stack: ExitStack) -> list[str]:
    nodes = [RingNode() for _ in range(3)]
    ports = [stack.enter_context(serving(node)) for node in nodes]
    for node in nodes:
        node.members.update(ports)
    return ["ring", f"--nodes={','.join(map(str, ports))}"]


def answering(stack: ExitStack, reply) -> list[str]:
    ports = [stack.enter_context(serving(SimpleNamespace(status=lambda: reply))) for _ in range(3)]
    return [f"--coordinator={ports[0]}", f"--nodes={ports[1]},{ports[2]}"]


def redirect(location: str, status: int = 307) -> list[str]:
    return [f"HTTP/1.0 {status} -\r\nLocation: {location}\r\n\r\n"]


class Redirects(Node):
    code = 307

    def forward(self, key, path, body=None):
        return redirect(f"http://localhost:{self.owner_of(key)}{path}", self.code)


class RedirectsWithoutBody(Redirects):
    code = 302


class ReadsOnlyItsOwnRows(Node):
    def get(self, key):
        return super().get(key) if self.shard_of(key) in self.shards else MISSING


class HashesByProcess(Node):
    def shard_of(self, key):
        return hash(f"{self.port}{key}") % len(BORDERS)  # the port stands for the hash seed of a process


class Hashes(Node):
    def shard_of(self, key):
        return digest(key)[0] % len(BORDERS)


class TransfersNoRows(Node):
    def transfer_shard(self, shard_id, node_port):
        self.shards[shard_id].clear()
        return super().transfer_shard(shard_id, node_port)


class KeepsTransferredShard(Node):
    def transfer_shard(self, shard_id, node_port):
        kept = dict(self.shards)
        super().transfer_shard(shard_id, node_port)
        self.shards = kept
        return DONE


class EmptiesAssignedShard(Node):
    def assign_shard(self, shard_id, rows):
        self.shards[shard_id] = rows
        return DONE


class DropsForwardedStatus(Node):
    def forward(self, key, path, body=None):
        return 200, super().forward(key, path, body)[1]


class ForgetsRowsOfLeavingNode(Coordinator):
    def remove_node(self, node_port):
        self.owners = {shard: owner for shard, owner in self.owners.items() if owner != node_port}
        return super().remove_node(node_port)


@pytest.mark.slow
@pytest.mark.parametrize("start", [shards, ring, lambda stack: shards(stack, Redirects)])
def test_solution_passes_twice(start, stack, capsys) -> None:
    arguments = [*CHECK, *start(stack)]
    assert [run(arguments), run(arguments)] == [0, 0]
    assert capsys.readouterr().out.endswith("PASSED\n")


def test_skeleton_fails_as_the_guide_shows(stack, capsys) -> None:
    steps = dict(step for block in blocks_of(ROOT / "docs/start/course-code.md") for step in block.steps())
    assert run([*CHECK, *shards(stack, Skeleton, Skeleton)]) == 1
    assert is_shown(re.sub(r"port \d+", "port 5001", capsys.readouterr().out), steps["zkv course check"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("server", "route"),
    [(Node, route) for route in ("get", "put", "transfer_shard", "status")]
    + [(Coordinator, route) for route in ("register_node", "remove_node", "balance", "status")],
)
def test_unwritten_route_is_named(server, route, stack, failure, monkeypatch) -> None:
    monkeypatch.setattr(server, route, unwritten)
    assert re.search(f"(GET|POST) /{route}.*still a TODO", failure(shards(stack)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("node", "coordinator", "named"),
    [
        (ReadsOnlyItsOwnRows, Coordinator, "^/get.*is not found through node.*must forward /get"),
        (HashesByProcess, Coordinator, r"hash\(\) of a string differs between processes"),
        (TransfersNoRows, Coordinator, "^/transfer_shard.*lost at the transfer"),
        (Node, ForgetsRowsOfLeavingNode, "^/remove_node.*lost at the leave"),
        (KeepsTransferredShard, Coordinator, "^/transfer_shard.*still has shard"),
        (EmptiesAssignedShard, Coordinator, "^/assign_shard.*must keep the rows"),
        (DropsForwardedStatus, Coordinator, "pass on the status"),
        (RedirectsWithoutBody, Coordinator, "^/put.*Use the status 307"),
        (Hashes, Coordinator, "A hash separates neighbouring keys"),
    ],
)
def test_planted_mistake_is_named(node, coordinator, named, stack, failure) -> None:
    assert re.search(named, failure(shards(stack, node, coordinator)))


@pytest.mark.slow
def test_ring_that_moves_no_rows_fails_at_the_leave(stack, failure, monkeypatch) -> None:
    monkeypatch.setattr(RingNode, "move_rows", lambda _: DONE)
    assert re.search(r"^/leave.*it is on none.*lost at the leave", failure(ring(stack)))


@pytest.mark.parametrize(
    ("reply", "named"),
    [
        (["HTTP/1.0 200 -\r\n\r\n<html>"], "an HTML page, not JSON"),
        (["HTTP/1.0 404 -\r\n\r\n<html>"], "lacks this route"),
        (["HTTP/1.0 200 -\r\n\r\n", "x" * 2**21], "more than 1,048,576 bytes"),
        (["hello\r\n"], "no valid HTTP reply"),
        ([], "no valid HTTP reply"),
        ((503, {}), "must get the status 200"),
        ((200, {}), "missing required field `shards`"),
        ((200, {"shards": [1]}), "Expected `object`, got `array`"),
        ((200, {"key_distribution": {}, "distribution": {}, "keys": 0}), "belongs to zkv itself"),
        (redirect("/status"), "still redirects"),
        (redirect(""), "not followed"),
    ],
)
def test_unusable_reply_is_explained(reply, named, stack, failure) -> None:
    assert named in failure(answering(stack, reply))


@pytest.mark.parametrize("start", ["http://127.0.0.1", "http://localhost", "//127.0.0.1", "http://a@127.0.0.1"])
def test_no_other_server_is_reached_by_redirect_or_proxy(start, stack, failure, monkeypatch) -> None:
    other = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    port = other.getsockname()[1]
    monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{port}")
    assert "not followed" in failure(answering(stack, redirect(f"{start}:{port}/status")))
    other.settimeout(0)
    with pytest.raises(BlockingIOError):
        other.accept()


def test_server_that_is_not_running_or_hangs_is_explained(stack, failure) -> None:
    first, second = (stack.enter_context(socket.socket()) for _ in range(2))
    for one in (first, second):
        one.bind(("127.0.0.1", 0))
    arguments = ["ring", f"--nodes={first.getsockname()[1]},{second.getsockname()[1]}"]
    assert "No server is running" in failure(arguments)
    first.listen()
    assert "no complete reply within 0.1 s" in failure([*arguments, "--timeout=0.1"])


def test_endless_reply_times_out(stack, failure) -> None:
    def parts() -> Iterator[str]:
        yield "HTTP/1.0 200 -\r\n\r\n"
        while True:
            time.sleep(0.01)
            yield " "

    assert "no complete reply" in failure([*answering(stack, parts()), "--timeout=0.1"])


@pytest.mark.parametrize("nodes", ["", "1", "1,1", "0,1", "1,65536", "localhost:1,2", "1,2,x", "1,5010"])
def test_nodes_must_be_different_ports(nodes, capsys, monkeypatch) -> None:
    monkeypatch.setattr(socket.socket, "connect", lambda *_: pytest.fail("the check has begun"))
    assert run([*CHECK, f"--nodes={nodes}"]) == 2
    assert "--nodes" in capsys.readouterr().err
