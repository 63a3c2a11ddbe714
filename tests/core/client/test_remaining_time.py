"""A client sends each kind of read at once, also before its node has answered the Hello."""

import pytest

from tests.core.client.fake_cluster import FakeCluster
from zkv.core.client import operations as ops
from zkv.core.client.request import LINEARIZABLE, STAMPED, WITH_TTL
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.shard.commands import GetWithTtl, ReadGroup, Values
from zkv.core.shard.stamped_reads import StampedRead


class WithoutWelcomes(FakeCluster):
    """The network loses each Welcome of a node."""

    def reply_to(self, address: str, frame: Message) -> Message | None:
        reply = super().reply_to(address, frame)
        return None if isinstance(reply, m.Welcome) and reply.role == "node" else reply


@pytest.mark.parametrize(("level", "kind"), [(LINEARIZABLE, ReadGroup), (WITH_TTL, GetWithTtl), (STAMPED, StampedRead)])
def test_first_read_has_its_final_form(level: int, kind: type) -> None:
    cluster, request = WithoutWelcomes(), ops.get("k")
    cluster.fault = lambda address, group: Values(group.id, (None,))
    request.level = level
    assert cluster.result(request) is None
    assert [type(group) for _, group in cluster.groups(ReadGroup)] == [kind]
