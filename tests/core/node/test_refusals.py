"""A node whose registration is refused: when it stops, and when it continues."""

import random

from zkv.core.node.node import Node
from zkv.core.node.registration import NodeIdentity
from zkv.core.protocol import messages as m
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.ready import Timing
from zkv.core.shardmap.messages import MapSnapshot, MapVersion, NodeInfo
from zkv.ids import NodeId
from zkv.storage.memory import MemoryEngine

CLUSTER, GROUP, FOLDER = 5, 1, 7
ME = NodeId("n1")


def map_of(version: int, *nodes: NodeInfo) -> MapSnapshot:
    return MapSnapshot(GROUP, version, CLUSTER, (), (), (), nodes, ())


def welcomed() -> Node:
    node = Node(NodeIdentity(ME, FOLDER, "n1:1", "", 1.0), CLUSTER, MemoryEngine(), random.Random(1), Timing())
    node.load({}, 0)
    node.tick(10)
    node.from_coordinator(m.Registered(CLUSTER, map_of(1, NodeInfo(ME, "n1:1", FOLDER)), PROTOCOL_VERSION))
    assert not node.turn().stop
    return node


def refused(node: Node) -> str:
    node.from_coordinator(m.RegisterRefused("no"))
    return node.turn().stop


def test_refusal_by_foreign_coordinator_does_not_stop_node() -> None:
    assert refused(welcomed()) == ""


def test_removed_node_stops_once_map_lacks_it() -> None:
    node = welcomed()
    node.from_coordinator(m.HeartbeatAck(1, known=False))
    node.broadcast(MapVersion(GROUP, 9))  # the deltas in between are lost
    assert refused(node) == ""
    node.tick(1_000_000)
    assert any(isinstance(message, m.MapRequest) for message in node.turn().coordinator)
    node.from_coordinator(m.MapAnswer(0, map_of(9)))
    assert refused(node) == "no"


def test_node_with_replaced_data_directory_stops() -> None:
    node = welcomed()
    node.from_coordinator(m.MapAnswer(0, map_of(2, NodeInfo(ME, "n1:1", FOLDER + 1))))
    assert refused(node) == "no"
