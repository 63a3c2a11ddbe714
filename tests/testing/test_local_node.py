"""`zkv.start_local` runs a durable node for a script or notebook."""

import asyncio
import multiprocessing
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import zkv
from zkv.client.io import default_address, socket_loop
from zkv.testing.single_node import SingleNode

KILLED = """
import os, sys, zkv
client = zkv.start_local(sys.argv[1])
if os.fork() == 0:
    client.close()
    sys.exit()
os.wait()
client.documents("notes").runs.insert_one({"_id": 1})
os.kill(os.getpid(), 9)
"""


@pytest.mark.cluster
def test_data_outlasts_a_killed_script_and_a_close(tmp_path: Path) -> None:
    script = [sys.executable, "-c", KILLED, str(tmp_path)]
    assert subprocess.run(script, check=False).returncode == -9
    with zkv.start_local(tmp_path) as client:
        assert zkv.start_local(f"{tmp_path}/node1/..") is client
        assert client.documents("notes").runs.find_one() == {"_id": 1}
        assert "StartError" in subprocess.run(script, capture_output=True, text=True, check=False).stderr
        client.put("key", "value")
    with zkv.start_local(tmp_path) as again, zkv.connect(again.address) as other:
        assert other.status()["node1"] is not None  # the first map has the node's new port
        client.close()
        assert other.get("key") == b"value"


@pytest.mark.cluster
def test_next_call_restarts_a_node_that_has_died(tmp_path: Path) -> None:
    with zkv.start_local(tmp_path) as client:
        client.put("key", "value", timeout_s=30)
        node = int((tmp_path / "node1" / "pid").read_text())
        os.kill(node, signal.SIGKILL)
        os.waitpid(node, 0)
        assert zkv.start_local(tmp_path) is client
        assert client.get("key", timeout_s=30) == b"value"


def test_directory_of_several_nodes_is_refused(tmp_path: Path) -> None:
    (tmp_path / "node2").mkdir()
    with pytest.raises(zkv.StartError, match="several nodes"):
        zkv.start_local(tmp_path)


@pytest.mark.cluster
def test_forked_child_does_not_keep_the_node_from_closing(tmp_path: Path) -> None:
    child = multiprocessing.get_context("fork").Process(target=signal.pause, daemon=True)
    with zkv.start_local(tmp_path):
        child.start()
    assert child.is_alive()
    child.kill()
    child.join()


def move_default(monkeypatch: pytest.MonkeyPatch, address: str) -> None:
    """Use this address in place of that of `zkv up`."""
    monkeypatch.delenv("ZKV_ADDRESS", raising=False)
    for module in (default_address, socket_loop):
        monkeypatch.setattr(module, "LOCAL_ADDRESS", address)


@pytest.fixture
def without_default_cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        move_default(monkeypatch, f"127.0.0.1:{unused.getsockname()[1]}")
        yield


@pytest.mark.cluster
@pytest.mark.interpreted
@pytest.mark.usefixtures("without_default_cluster")
def test_app_follows_the_latest_open_node(tmp_path: Path) -> None:
    app = zkv.App("desk", timeout_s=30)
    notes = app.collection("notes")
    with pytest.raises(zkv.Unavailable):
        app.client.get("key", timeout_s=0.05)
    with asyncio.Runner() as loop:

        def ids() -> list[int]:
            found = notes.distinct("_id")
            assert loop.run(app.aio.collection("notes").distinct("_id")) == found
            return found

        with zkv.start_local(tmp_path / "a") as first:
            notes.insert_one({"_id": 1})
            assert ids() == first.documents("desk").notes.distinct("_id") == [1]
            with zkv.start_local(tmp_path / "b"):
                notes.insert_one({"_id": 2})
                assert ids() == [2]
            assert ids() == [1]
        with zkv.start_local(tmp_path / "b"):
            assert ids() == [2]


@pytest.mark.cluster
@pytest.mark.interpreted
@pytest.mark.usefixtures("without_default_cluster")
def test_app_that_has_a_cluster_keeps_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def count(*address: str) -> int:
        app = zkv.App("desk", *address, timeout_s=30)
        with app.client:
            return app.collection("notes").count_documents({})

    with zkv.start_local(tmp_path / "a") as own, zkv.start_local(tmp_path / "b"):
        own.app("desk").collection("notes").insert_one({})
        assert count(own.address) == 1
        monkeypatch.setenv("ZKV_ADDRESS", own.address)
        assert count() == 1
        move_default(monkeypatch, own.address)
        with pytest.raises(zkv.InvalidRequest, match="or the cluster of `zkv up`"):
            count()


@pytest.mark.cluster
@pytest.mark.slow
def test_app_chooses_between_the_node_and_an_earlier_setting(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    app = zkv.App("desk", timeout_s=30)
    notes = app.collection("notes")
    with SingleNode() as real, app.client:
        monkeypatch.setenv("ZKV_ADDRESS", real.address)
        notes.insert_one({})
        with zkv.start_local(tmp_path) as local:
            for call in lambda: notes.delete_many({}), zkv.connect:
                with pytest.raises(zkv.InvalidRequest, match="or the cluster of ZKV_ADDRESS"):
                    call()
            monkeypatch.setenv("ZKV_ADDRESS", local.address)
            assert notes.count_documents({}) == 0
            monkeypatch.setenv("ZKV_ADDRESS", real.address)
        assert notes.count_documents({}) == 1
