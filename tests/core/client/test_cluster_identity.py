"""A client keeps to its cluster (rule 39), and starts from a coordinator without a leader."""

import pytest

from tests.core.client.fake_cluster import FakeCluster
from tests.core.client.fake_shards import COORDINATOR
from zkv import errors
from zkv.core.access.rules import AccessPolicy
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.admin import access_rules
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.access_messages import PolicyAnswer, PolicyRequest
from zkv.core.protocol.frames import ReplyFrame, RequestFrame
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected
from zkv.ids import NodeId

pytestmark = pytest.mark.rule(39)

OTHER_CLUSTER = 99
NODES = ("n1:1", "n2:1", "n3:1")


class Replaced(FakeCluster):
    """The processes in `replaced` belong to the cluster `other`. Each has none yet when the client connects."""

    def __init__(self) -> None:
        super().__init__()
        self.replaced: set[str] = set()
        self.other = 0
        self.result(ops.get("warm"))
        self.run(for_ms=10)

    def replace(self, *addresses: str) -> None:
        for address in addresses:
            self.kill(address)
            self.restart(address)
        self.replaced |= {*addresses}
        self.run(for_ms=10)
        self.other = OTHER_CLUSTER
        self.sent.clear()

    def reply_to(self, address: str, frame: Message) -> Message | None:
        if address not in self.replaced:
            return super().reply_to(address, frame)
        match frame:
            case m.Hello():
                role = "coordinator" if address == COORDINATOR else "node"
                return m.Welcome(frame.id, PROTOCOL_VERSION, self.other, "new", role, 1)
            case PolicyRequest():
                return PolicyAnswer(frame.id, AccessPolicy())
            case RequestFrame():
                refusals = [Rejected(one.id, Reason.WRONG_CLUSTER, EFFECT_NONE, "another") for one in frame.groups]
                return ReplyFrame(1, NodeId("new"), tuple(refusals))
        return None


def test_new_coordinator_gets_no_command_and_the_old_nodes_serve() -> None:
    cluster = Replaced()
    cluster.replace(COORDINATOR)
    for request in (access_rules(), admin.drop_table("default")):
        error = cluster.result(request)
        assert isinstance(error, errors.Unavailable)
        assert "coordinator c:1 belongs to another cluster" in error.what
    assert cluster.result(admin.status()).keys() == {"n1", "n2", "n3"}
    assert {type(message) for address, message in cluster.sent if address == COORDINATOR} == {m.Hello}
    assert cluster.result(ops.put("k", "v")) == 1


def test_policy_of_the_next_process_at_the_address_is_ignored() -> None:
    cluster = Replaced()
    cluster.silent.add(COORDINATOR)
    call = cluster.ask(access_rules(), timeout_ms=500)
    cluster.run(for_ms=10)
    (request,) = [message for _, message in cluster.sent if isinstance(message, PolicyRequest)]
    cluster.replace(COORDINATOR)
    cluster.reply(COORDINATOR, PolicyAnswer(request.id, AccessPolicy()))
    cluster.run(call)
    assert isinstance(call.outcome, errors.ZkvError)


def test_coordinator_is_used_once_it_has_recovered_the_map() -> None:
    cluster = Replaced()
    cluster.replace(COORDINATOR)
    cluster.other = 0
    error = cluster.result(admin.create_table("new", 5 << 20), timeout_ms=500)
    assert "has no shard map" in error.what
    cluster.replaced.clear()
    assert cluster.result(admin.create_table("new", 5 << 20), timeout_ms=500) is None


@pytest.mark.parametrize("asked", [lambda: ops.get("k"), lambda: ops.put("k", "v"), admin.status, access_rules])
@pytest.mark.parametrize("nodes", [NODES, NODES[:1]], ids=["all addresses", "some addresses"])
def test_replaced_cluster_is_named_in_the_error(asked, nodes: tuple[str, ...]) -> None:
    cluster = Replaced()
    for address in NODES:
        cluster.kill(address)
    cluster.replace(COORDINATOR, *nodes)
    error = cluster.result(asked())
    assert isinstance(error, errors.ClusterReplaced)
    assert error.effect == "none"


def test_client_starts_from_a_coordinator_without_a_leader() -> None:
    cluster = FakeCluster(given=("c2:1",))
    cluster.followers, cluster.followers_name_nodes = {"c2:1": ""}, True
    cluster.kill(COORDINATOR)
    assert cluster.result(ops.put("k", "v")) == 1
    assert isinstance(cluster.result(ops.get("k", table="absent")), errors.NoSuchTable), "a node has sent its map"
