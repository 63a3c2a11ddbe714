"""Processes with different protocol versions.

Versions that are one apart work together, others are refused with an error.
"""

import subprocess

import pytest
import zmq

import zkv
from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.core.protocol import versions
from zkv.core.protocol.frames import PeerFrame
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.errors import ProtocolError
from zkv.exit_codes import Exit
from zkv.ids import NodeId
from zkv.testing import Cluster
from zkv.wire import codec

pytestmark = pytest.mark.cluster

RUN_WITH_VERSION = """
import sys
from zkv.__main__ import main
from zkv.core.protocol import versions
versions.PROTOCOL_VERSION = int(sys.argv.pop(1))
main()
"""
_START_S = 60.0
NEIGHBOURS = (PROTOCOL_VERSION - 1, PROTOCOL_VERSION + 1)
TOO_NEW = PROTOCOL_VERSION + 2


def with_version(protocol: int, command: list[str]) -> list[str]:
    """The given command line of `Cluster.command`, run by a zkv that reports another protocol version."""
    python, _, module, *arguments = command
    assert module == "zkv"
    return [python, "-c", RUN_WITH_VERSION, str(protocol), *arguments]


@pytest.mark.promise("protocols")
def test_node_one_version_ahead_is_a_full_member(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The node is one of three voters of each shard. While another voter is down, each write needs its copy."""
    usual, protocol = cluster.command, PROTOCOL_VERSION + 1
    monkeypatch.setattr(cluster, "command", lambda name: with_version(protocol, usual(name)))
    cluster.kill("node1")
    cluster.start("node1")
    cluster.wait_until_whole()
    cluster.kill("node2")
    with cluster.client(timeout_s=30) as client:
        pairs = {f"{protocol} {number}": b"v" for number in range(100)}
        client.mput(pairs)
        assert client.mget(list(pairs)) == {key.encode(): b"v" for key in pairs}
    monkeypatch.undo()
    cluster.start("node2")
    cluster.kill("node1")
    cluster.start("node1")
    cluster.wait_until_whole()


def test_coordinator_one_version_ahead_is_accepted(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    usual = cluster.command
    monkeypatch.setattr(cluster, "command", lambda name: with_version(PROTOCOL_VERSION + 1, usual(name)))
    cluster.kill("coordinator")
    cluster.start("coordinator")
    with cluster.client(timeout_s=30) as client:
        client.create_table("next")
        client.put("k", "v", table="next")
    monkeypatch.undo()
    cluster.kill("coordinator")
    cluster.start("coordinator")
    cluster.wait_until_whole()


def test_node_two_versions_apart_is_refused_at_start(cluster: Cluster) -> None:
    cluster.kill("node1")
    command = with_version(TOO_NEW, cluster.command("node1"))
    completed = subprocess.run(command, capture_output=True, text=True, timeout=_START_S, check=False)
    line = f"node node1 speaks protocol {TOO_NEW}, this coordinator {PROTOCOL_VERSION}: more than one version apart"
    assert completed.returncode == Exit.STORAGE
    assert f"the coordinator refuses this node: {line}" in completed.stderr
    assert f"refused a registration: {line}" in cluster.log("coordinator")
    cluster.start("node1")
    cluster.wait_until_whole()


def test_peer_two_versions_apart_is_refused(cluster: Cluster) -> None:
    with cluster.client() as client:
        shard_map = client.shard_map()
    (incarnation,) = [info.incarnation for info in shard_map.nodes if info.node == "node1"]
    frame = PeerFrame(shard_map.cluster, NodeId("node9"), incarnation, (), protocol=TOO_NEW)
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    socket = context.socket(zmq.DEALER)
    socket.connect(f"tcp://{cluster.address_of('node1')}")
    try:
        socket.send(codec.encode(frame))
        line = f"refused node node9: it speaks protocol {TOO_NEW}, this node {PROTOCOL_VERSION}: more than one version"
        wait_until(lambda: line in cluster.log("node1"), "node1 logs the refusal")
    finally:
        context.destroy(linger=0)
    with cluster.client() as client:
        client.put("after", "that")


@pytest.mark.promise("protocols")
def test_client_two_versions_apart_is_refused(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("ZKV_ADDRESS", cluster.address)
    for protocol in NEIGHBOURS:
        monkeypatch.setattr(versions, "PROTOCOL_VERSION", protocol)
        assert run(["put", "greeting", str(protocol)]) == 0
        capfd.readouterr()
        assert run(["get", "greeting"]) == 0
        assert capfd.readouterr().out == f"{protocol}\n"
    monkeypatch.setattr(versions, "PROTOCOL_VERSION", TOO_NEW)
    line = f"speaks protocol {PROTOCOL_VERSION}, this client {TOO_NEW}: more than one version apart"
    assert run(["get", "greeting"]) == 1
    printed = capfd.readouterr()
    assert (printed.out, printed.err.count("\n"), line in printed.err) == ("", 1, True)
    for address in (cluster.address, cluster.address_of("node1")):
        with pytest.raises(ProtocolError, match=line), zkv.connect(address) as client:
            client.get("greeting")
