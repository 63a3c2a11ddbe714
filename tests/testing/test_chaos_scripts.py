"""What a user's chaos script needs: links that `Cluster` cuts, and a `History`. The guide's script uses both."""

import runpy
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import zkv
from tests.docs.pages import ROOT, blocks_of
from zkv.testing import Cluster, History
from zkv.testing.cluster import Place
from zkv.testing.links.proxy import SOCKETS

SCRIPT = ROOT / "examples/chaos/failover.py"
needs_proxy = pytest.mark.skipif(not SOCKETS.exists(), reason="the proxy needs Linux")


def test_guide_shows_the_script() -> None:
    shown, _ = [block.code for block in blocks_of(ROOT / "docs/guides/chaos.md") if block.language == "python"]
    assert shown in SCRIPT.read_text()


@needs_proxy
@pytest.mark.cluster
def test_script_passes_on_zkv(capsys: pytest.CaptureFixture[str]) -> None:
    runpy.run_path(str(SCRIPT), run_name="__main__")
    assert capsys.readouterr().out.startswith("passed: ")


@needs_proxy
@pytest.mark.cluster
def test_script_finds_a_planted_loss(monkeypatch: pytest.MonkeyPatch) -> None:
    kill = Cluster.kill

    def kill_and_lose_one_increment(cluster: Cluster, name: str) -> None:
        kill(cluster, name)
        with cluster.client(timeout_s=30) as client:
            client.increment("visits", -1)

    monkeypatch.setattr(Cluster, "kill", kill_and_lose_one_increment)
    with pytest.raises(AssertionError, match="violation: key 'visits'") as failure:
        runpy.run_path(str(SCRIPT), run_name="__main__")
    assert "key 'guest'" not in str(failure.value)


@needs_proxy
@pytest.mark.cluster
def test_cuts_hold_for_each_address_and_for_an_added_node() -> None:
    with Cluster(1, links=True, secure=True) as cluster, cluster.client(timeout_s=30) as client:
        cluster.start("node2")
        assert cluster.addresses() == [*map(cluster.address_of, cluster.names)]
        cluster.cut("clients", "node1", one_way=True)
        with pytest.raises((zkv.Timeout, zkv.Unavailable)):
            client.get("key", timeout_s=0.5)
        cluster.heal()
        assert client.get("key") is None

        cluster.cut("node2")
        cluster.cut("coordinator", "clients")
        for address in (cluster.address, cluster.publish_address, cluster.address_of("node2")):
            assert not greets(address, 0.2)
        assert greets(cluster.address_of("node1"), 30)
        cluster.heal()
        assert greets(cluster.address_of("node2"), 30)
        with pytest.raises(zkv.InvalidRequest, match=r"'gateway1'.*coordinator, node1, node2, clients"):
            cluster.cut("node1", "gateway1")
        cluster.stop()  # the block stops it again


def greets(address: str, within_s: float) -> bool:
    """Whether the first bytes of ZeroMQ's handshake arrive."""
    host, _, port = address.rpartition(":")
    with socket.create_connection((host, int(port)), within_s) as connection:
        try:
            return bool(connection.recv(1))
        except TimeoutError:
            return False


def test_links_refuse_an_address_that_would_avoid_the_proxy(tmp_path: Path) -> None:
    with pytest.raises(zkv.StartError, match="advertise"):
        Cluster(data=tmp_path, links=True, places={"node1": Place(advertise="127.0.0.1:1")})


@pytest.mark.cluster
class TestOneNode:
    """Histories without faults."""

    @pytest.fixture(scope="class")
    @classmethod
    def cluster(cls) -> Iterator[Cluster]:
        with Cluster(1) as cluster:
            yield cluster

    @pytest.fixture
    def client(self, cluster: Cluster) -> Iterator[zkv.Client]:
        with cluster.client(timeout_s=30) as client:
            yield client

    def test_cut_names_its_option(self, cluster: Cluster) -> None:
        with pytest.raises(zkv.InvalidRequest, match="links=True"):
            cluster.cut("node1")

    def test_all_calls_pass_also_on_older_rows(self, client: zkv.Client) -> None:
        version = client.put("old", b"\xff")
        client.increment("count", 5)
        history = History(client)
        assert history.get("old", r="any") == history.get("old") == b"\xff"
        assert history.increment("count", 2) == 7
        refused: dict[str, Any]
        for refused in ({"if_absent": True}, {"if_version": 0}, {"if_version": version + 99}):
            with pytest.raises(zkv.ConditionFailed):
                history.put("old", "refused", **refused)
        assert history.delete("old", if_version=history.put("old", "año", if_version=version))
        assert not history.delete("old")
        history.put("old", bytes(2 << 20), if_absent=True)
        with pytest.raises(zkv.ZkvError):
            history.increment("old")
        assert history.check() == 15

    def test_loss_is_found_without_a_read_of_the_script(self, client: zkv.Client) -> None:
        history = History(client)
        history.put("lost", "value")
        client.delete("lost")
        with pytest.raises(AssertionError, match="violation: key 'lost'"):
            history.check()

    def test_history_without_a_write_fails(self, client: zkv.Client) -> None:
        history = History(client)
        history.get("unwritten")
        with pytest.raises(AssertionError, match="no write was acknowledged"):
            history.check()
