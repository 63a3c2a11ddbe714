"""Tests of a real cluster: request routing, map updates, lost disks and long outages."""

import shutil
import time

import pytest
import zmq

import zkv
from tests.cluster.waits import wait_until
from zkv.core.protocol.frames import ReplyFrame, RequestFrame
from zkv.core.shard.commands import ReadGroup, Reason, Rejected
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import partition_key
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import ShardId
from zkv.testing import Cluster
from zkv.wire import codec

pytestmark = pytest.mark.cluster

NODES = ("node1", "node2", "node3")


def counted(cluster: Cluster, message: str) -> int:
    """How many messages of this kind all processes together have received."""
    with cluster.client() as client:
        figures = client.status()
    return sum(int((own or {}).get("messages", {}).get(message, 0)) for own in figures.values())


@pytest.mark.parametrize("node", NODES)
def test_any_single_node_serves_all_keys(cluster: Cluster, node: str) -> None:
    rows = {b"%s-%d" % (node.encode(), number): b"v%d" % number for number in range(300)}
    with zkv.connect(cluster.address_of(node), direct=False) as client:
        client.mput(rows)
        assert client.mget(list(rows)) == rows
        assert client.increment(b"%s-sum" % node.encode(), 5) == 5
        assert dict(client.scan(prefix=b"%s-" % node.encode())) == rows | {b"%s-sum" % node.encode(): b"5"}
    with cluster.client() as other:
        assert other.mget(list(rows)) == rows


def test_idle_cluster_does_not_poll_the_map(cluster: Cluster) -> None:
    with cluster.client() as client:
        client.get("warm")
        before = client.status()
        quiet_until = time.monotonic() + 3.0
        wait_until(lambda: time.monotonic() > quiet_until, "three seconds without requests")
        after = client.status()
    for name, statistics in after.items():
        assert statistics is not None
        old = before[name]
        assert old is not None
        received, received_before = statistics["messages"], old["messages"]
        assert received.get("MapRequest", 0) == received_before.get("MapRequest", 0), name
        assert received.get("MapAnswer", 0) == received_before.get("MapAnswer", 0), name
        if name in NODES:
            assert received["MapVersion"] > received_before["MapVersion"], "broadcasts keep the map up to date"


def test_stale_map_is_corrected_by_the_next_reply(cluster: Cluster) -> None:
    with cluster.client(timeout_s=10.0) as client:
        client.put("moved", "1")
        cluster.kill("coordinator")
        victim = cluster.leader_of("moved")
        cluster.kill(victim)
        assert client.increment("moved") == 2
        before = client.shard_map()
        assert ShardMap(before).version > 0
        cluster.start(victim)
        cluster.start("coordinator")
        cluster.wait_until_whole()
        assert client.get("moved") == b"2"


def test_resumed_leader_serves_no_stale_read(cluster: Cluster) -> None:
    cluster.wait_until_whole()
    with cluster.client(timeout_s=20.0) as client:
        client.put("paused", "old")
        leader = cluster.leader_of("paused")
        shard, range_version = shard_of(client, b"paused")
        cluster.pause(leader)
        client.put("paused", "new")
    context = zmq.Context()
    dealer = context.socket(zmq.DEALER)
    dealer.connect(f"tcp://{cluster.address_of(leader)}")
    read = ReadGroup(7, shard, range_version, 5_000, False, (b"paused",))
    dealer.send(codec.encode(RequestFrame(0, 0, (read,), forwarding=False)))
    settled = time.monotonic() + 1.0
    wait_until(lambda: time.monotonic() > settled, "the request waits in the receive buffer of the paused leader")
    cluster.resume(leader)
    assert dealer.poll(10_000), "the read gets a reply"
    answers = codec.decode_to_client(dealer.recv())
    assert isinstance(answers, ReplyFrame)
    (answer,) = answers.replies
    # The reply to a read.
    assert isinstance(answer, Rejected) or answer.rows[0].endswith(b"new")  # type: ignore[union-attr]
    dealer.close(linger=0)
    context.term()


def shard_of(client: zkv.Client, key: bytes) -> tuple[ShardId, int]:
    """The shard of a key in the default table, and its range version."""
    shard_map = ShardMap(client.shard_map())
    table = shard_map.table("default")
    assert table is not None
    info = shard_map.locate(table.table, partition_key(Partitioner.HASH, key))
    assert info is not None
    return info.shard, info.range_version


def test_request_for_another_cluster_is_rejected(cluster: Cluster) -> None:
    context = zmq.Context()
    dealer = context.socket(zmq.DEALER)
    dealer.connect(f"tcp://{cluster.address_of('node1')}")
    dealer.send(codec.encode(RequestFrame(123, 0, (ReadGroup(1, ShardId(1), 1, 1000, False, (b"k",)),))))
    assert dealer.poll(5_000)
    answer = codec.decode_to_client(dealer.recv())
    assert isinstance(answer, ReplyFrame)
    refused = {(one.reason, one.effect) if isinstance(one, Rejected) else one for one in answer.replies}
    assert refused == {(Reason.WRONG_CLUSTER, 0)}
    dealer.close(linger=0)
    context.term()


@pytest.mark.release
def test_node_with_lost_disk_gets_new_replicas(cluster: Cluster) -> None:
    rows = {b"kept-%d" % number: b"v" * 100 for number in range(500)}
    with cluster.client() as client:
        client.mput(rows)
        before = {m.replica for info in client.shard_map().shards for m in info.membership.voters if m.node == "node3"}
    cluster.kill("node3")
    shutil.rmtree(cluster.data / "node3")
    cluster.start("node3")

    def replaced() -> bool:
        with cluster.client() as client:
            shards = client.shard_map().shards
        current = {m.replica for info in shards for m in info.membership.voters if m.node == "node3"}
        sizes = {len(info.membership.voters) for info in shards}
        return len(current) == len(before) and not current & before and sizes == {3}

    wait_until(replaced, "node3's replicas are replaced")
    cluster.wait_until_whole()
    cluster.kill("node1")
    with cluster.client(timeout_s=20.0) as client:
        assert client.mget(list(rows)) == rows
    cluster.start("node1")
    cluster.wait_until_whole()


@pytest.mark.release
def test_node_catches_up_after_a_long_outage(cluster: Cluster) -> None:
    cluster.kill("node2")
    with cluster.client(timeout_s=30.0) as client:
        for batch in range(60):
            client.mput({b"away-%d-%d" % (batch, number): b"x" * 10_000 for number in range(100)})
    cluster.start("node2")
    cluster.wait_until_whole(within_s=120)
