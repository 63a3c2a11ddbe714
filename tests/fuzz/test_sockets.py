"""Invalid input on every port of a test cluster, during a checked load."""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest
import zmq

from tests.cluster.load import CheckedLoad
from tests.fuzz.sockets import INPUTS, Peer, connections, invalid_messages, random_frames
from zkv import limits
from zkv.core.message import Message
from zkv.core.protocol.frames import RequestFrame
from zkv.core.protocol.messages import Hello, MapRequest, Register, RegisterRefused, StatsRequest, Welcome
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shard.commands import ReadGroup, ScanGroup
from zkv.core.shardmap.messages import MapSnapshot
from zkv.core.shardmap.partitioner import partition_key
from zkv.testing import Cluster
from zkv.wire import codec

pytestmark = pytest.mark.cluster

CONNECTIONS = 200
FRAMES = 1_500
NODES = ("node1", "node2", "node3")
OTHER_GROWTH_BYTES_MAX = 96 * 1024 * 1024  # for the rows of the load, the replies of one turn, and received messages
MEMORY_BYTES_MAX = 1_200 * 1024 * 1024  # of any process, at its peak


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=3) as running:
        yield running


@pytest.fixture
def load(cluster: Cluster, request: pytest.FixtureRequest) -> Iterator[CheckedLoad]:
    """A load during the test. Afterwards, no write may be lost, and no process may have restarted."""
    before = {name: cluster.pid(name) for name in cluster.names}
    running = CheckedLoad(cluster.address, outstanding=16, clients=1, readers=2, tag=request.node.name)
    running.start()
    yield running
    running.wait_until_all_advanced()
    assert running.stop().faults == []
    assert cluster.running() == cluster.names
    assert {name: cluster.pid(name) for name in cluster.names} == before
    peaks = {name: peak_memory_bytes(pid) for name, pid in before.items()}
    assert {name: peak for name, peak in peaks.items() if peak > MEMORY_BYTES_MAX} == {}


def peak_memory_bytes(pid: int) -> int:
    """Return the peak resident memory of the process."""
    [line] = [line for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith("VmHWM")]
    return int(line.split()[1]) * 1024


def ports(cluster: Cluster) -> dict[str, str]:
    return {name: cluster.address_of(name) for name in ("node1", "coordinator")} | {"publish": cluster.publish_address}


def map_of(cluster: Cluster) -> MapSnapshot:
    with cluster.client() as client:
        client.get("warm")
        return client.shard_map()


def bad_frames(cluster: Cluster, name: str) -> int:
    return metric(cluster, name, "bad_frames")


def metric(cluster: Cluster, process: str, name: str) -> int:
    with cluster.client() as client:
        metrics = client.status()[process]
    assert metrics is not None
    value = metrics[name]
    assert isinstance(value, int)
    return value


@pytest.mark.parametrize("port", ["node1", "coordinator", "publish"])
def test_invalid_connections_do_not_stop_the_cluster(cluster: Cluster, load: CheckedLoad, port: str) -> None:
    with connections(ports(cluster)[port], random.Random(port), CONNECTIONS) as sent:
        assert (sum(sent.values()), sent.keys()) == (CONNECTIONS, INPUTS.keys())
        load.wait_until_all_advanced()
        with cluster.client() as client:
            client.put(b"amid-%s" % port.encode(), b"garbage")
            assert client.get(b"amid-%s" % port.encode()) == b"garbage"


@pytest.mark.parametrize("port", ["node1", "coordinator"])
def test_invalid_frames_do_not_stop_the_cluster(cluster: Cluster, load: CheckedLoad, port: str) -> None:
    shard_map = map_of(cluster)
    before = bad_frames(cluster, port)
    with Peer(cluster.address_of(port)) as peer:
        for frame in random_frames(random.Random(port), shard_map, FRAMES):
            peer.send(frame)
        load.wait_until_all_advanced()
    for name, frames in invalid_messages().items():
        with Peer(cluster.address_of(port)) as peer:
            peer.send(*frames)
            peer.send(codec.encode(StatsRequest(1)))
            load.wait_until_all_advanced()
        assert cluster.running() == cluster.names, name
    assert bad_frames(cluster, port) - before > FRAMES // 5, "invalid frames are counted"


def test_client_that_never_reads_does_not_stop_the_cluster(cluster: Cluster, load: CheckedLoad) -> None:
    with cluster.client() as client:
        client.put("big", b"x" * 500_000)
    leader = cluster.leader_of("big")
    shard_map = map_of(cluster)
    reads = [ReadGroup(1, info.shard, info.range_version, 5_000, False, (b"big",)) for info in shard_map.shards]
    requests = {
        leader: [codec.encode(RequestFrame(shard_map.cluster, shard_map.version, (read,))) for read in reads],
        "coordinator": [codec.encode(MapRequest(1)), codec.encode(StatsRequest(2))],
    }
    for name, frames in requests.items():
        with Peer(cluster.address_of(name)) as peer:
            for number in range(2_000):
                peer.send(frames[number % len(frames)])
            load.wait_until_all_advanced()


@pytest.mark.parametrize("route", ["at the leader", "through another node"])
def test_unread_replies_use_bounded_memory(cluster: Cluster, load: CheckedLoad, route: str) -> None:
    with cluster.client() as client:
        client.put("vast", b"x" * limits.VALUE_BYTES_MAX)
        shard_map = client.shard_map()
    leader = cluster.leader_of("vast")
    receiver = leader if route == "at the leader" else next(name for name in NODES if name != leader)
    key = partition_key(shard_map.tables[0].partitioner, b"vast")
    [shard] = [info for info in shard_map.shards if info.start <= key and (not info.end or key < info.end)]
    scan = ScanGroup(1, shard.shard, shard.range_version, 5_000, False, key, b"", b"", 1, False)
    get = ReadGroup(2, shard.shard, shard.range_version, 5_000, False, (b"vast",))
    before = {name: metric(cluster, name, "memory_bytes") for name in NODES}
    with Peer(cluster.address_of(receiver)) as peer:
        for _ in range(60):
            for _ in range(10):  # each reply has a million bytes
                peer.send(codec.encode(RequestFrame(shard_map.cluster, shard_map.version, (scan,))))
                peer.send(codec.encode(RequestFrame(shard_map.cluster, shard_map.version, (get,))))
            metric(cluster, receiver, "pid")  # so that the node handles them in different turns
        load.wait_until_all_advanced()
        assert metric(cluster, receiver, "unread_bytes") > limits.SEND_BUFFER_BYTES_PER_CLIENT_MAX // 4, (
            "the client is backlogged"
        )
        for name in NODES:
            assert metric(cluster, name, "unread_bytes") <= limits.SEND_BUFFER_BYTES_PER_CLIENT_MAX + 1_000_000, name
            growth = metric(cluster, name, "memory_bytes") - before[name]
            assert growth < limits.SEND_BUFFER_BYTES_PER_CLIENT_MAX + OTHER_GROWTH_BYTES_MAX, name


@pytest.mark.parametrize("name", ["node1", "coordinator"])
def test_incompatible_version_gets_reply_with_own_version(cluster: Cluster, load: CheckedLoad, name: str) -> None:
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    socket = context.socket(zmq.DEALER)
    socket.connect(f"tcp://{cluster.address_of(name)}")
    messages: list[Message] = [Hello(1, PROTOCOL_VERSION + 2, 0)]
    if name == "coordinator":
        messages.append(Register("strange", 1, 0, "127.0.0.1:1", "", 1.0, PROTOCOL_VERSION + 2, ()))
    try:
        for message in messages:
            socket.send(codec.encode(message))
        replies = [socket.recv() for _ in messages if socket.poll(5_000)]
    finally:
        context.destroy(linger=0)
    welcome = codec.decode_to_client(replies[0])
    assert isinstance(welcome, Welcome)
    assert welcome.protocol == PROTOCOL_VERSION, "the client compares it with its own version"
    for refusal in replies[1:]:
        registration = codec.decode_from_coordinator(refusal)
        assert isinstance(registration, RegisterRefused)
        versions = f"protocol {PROTOCOL_VERSION + 2}, this coordinator {PROTOCOL_VERSION}"
        assert f"node strange speaks {versions}: more than one version apart" in registration.what
    assert len(replies) == len(messages)
    load.wait_until_all_advanced()
