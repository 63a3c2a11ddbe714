"""Reads of rows with their remaining time, from nodes whose protocol version may be unknown."""

from msgspec import structs

from tests.core.client.fake_cluster import FakeCluster
from zkv.core.client import operations as ops
from zkv.core.client.request import STAMPED
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shard.commands import GetWithTtl, ReadGroup, Values
from zkv.core.shard.request_groups import Group, GroupReply


class Nodes(FakeCluster):
    """Nodes that speak this protocol version."""

    def __init__(self, protocol: int) -> None:
        super().__init__()
        self.protocol = protocol
        self.lost_welcomes = 0  # of nodes, before the first one arrives
        self.fault = self.no_row

    def reply_to(self, address: str, frame: Message) -> Message | None:
        reply = super().reply_to(address, frame)
        if not isinstance(reply, m.Welcome):
            return reply
        if reply.role == "node" and self.lost_welcomes:
            self.lost_welcomes -= 1
            return None
        return structs.replace(reply, protocol=self.protocol)

    def no_row(self, address: str, group: Group) -> GroupReply | str:
        return Values(group.id, (None,))


def test_first_read_of_client_has_remaining_time() -> None:
    cluster = Nodes(PROTOCOL_VERSION)
    assert cluster.result(ops.get_entry("k")) is None
    assert [type(group) for _, group in cluster.groups(ReadGroup)] == [GetWithTtl]


def test_node_is_asked_again_for_its_protocol() -> None:
    cluster = Nodes(PROTOCOL_VERSION)
    cluster.lost_welcomes = 5  # more than one of each node
    assert cluster.result(ops.get_entry("k")) is None
    assert cluster.lost_welcomes == 0


def test_stamped_read_waits_until_its_node_has_stated_a_protocol() -> None:
    cluster, request = Nodes(PROTOCOL_VERSION), ops.get("k")
    cluster.lost_welcomes, request.level = 5, STAMPED
    assert cluster.result(request) is None
    assert cluster.lost_welcomes == 0
