"""Makes a coordinator lose its shard map."""

from tests.core.coordinator.fake_cluster import FakeCluster, FakeNode
from tests.core.coordinator.map_rows import DictRows
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.coordinator_group import CoordinatorInfo
from zkv.ids import NodeId

OWN = (CoordinatorInfo(NodeId("coordinator"), "c:1", "c:2"),)


def lose_map(cluster: FakeCluster) -> None:
    """Restart the coordinator with an empty directory. All nodes keep running and answer its request for their map."""
    cluster.rows = DictRows()
    cluster.start_coordinator()
    cluster.coordinator.search.is_over = False
    cluster.coordinator.search.group = OWN
    cluster.coordinator.search.start(cluster.now_ms)

    def answer(node: FakeNode, message: Message) -> bool:
        if isinstance(message, m.MapRequest) and node.follower.map is not None:
            cluster.coordinator.receive(node.source, m.MapAnswer(message.id, node.follower.map.snapshot()))
        return True

    cluster.on_order = answer
