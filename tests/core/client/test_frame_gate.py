"""Small requests share frames when several nodes are in use. None waits for long, unless the node is overloaded."""

from collections.abc import Callable
from random import Random

import pytest

from tests.core.client.fake_cluster import LATENCY_MS, Call, FakeCluster
from zkv.core.client import operations as ops
from zkv.core.client.request import Request
from zkv.core.client.scan import Scan
from zkv.core.client.sending.frame_gate import HOLD_MS, HOLD_MS_MAX
from zkv.core.message import Message
from zkv.core.protocol.frames import RequestFrame

MakeRequest = Callable[[bytes], Request[object]]
WRITE: MakeRequest = lambda key: ops.put(key, "v")  # noqa: E731
READ: MakeRequest = lambda key: ops.get(key)  # noqa: E731


class SlowCluster(FakeCluster):
    """Six shards on three nodes. Replies take 1 to `most_ms` ms."""

    def __init__(self, most_ms: int = 1) -> None:
        super().__init__(shards=6)
        self.most_ms = most_ms
        self._random = Random(1)
        assert self.result(ops.get("warm")) is None
        self.run(for_ms=100)
        self.sent.clear()

    def reply(self, address: str, message: Message, *, after_ms: int = LATENCY_MS) -> None:
        super().reply(address, message, after_ms=self._random.randint(1, self.most_ms))

    def busy(self, make: MakeRequest, address: str) -> Call:
        """Submit a request for a shard of this node."""
        shard = next(shard for shard in range(1, 7) if self.leader_address(shard) == address)
        return self.ask(make(self.key_in(shard)))

    def sent_to(self, address: str) -> int:
        return sum(to == address and isinstance(message, RequestFrame) for to, message in self.sent)


@pytest.mark.parametrize("make", [WRITE, READ], ids=["write", "read"])
def test_requests_in_closed_loop_share_frames(make: MakeRequest) -> None:
    cluster = SlowCluster(most_ms=5)
    keys = [key for shard in range(1, 7) for key in cluster.keys_in(shard, 50)]
    random, slots = Random(2), [Call(ended_ms=0) for _ in range(60)]
    count = 0
    while count < 3_000:
        for number, call in enumerate(slots):
            if call.done:
                slots[number] = cluster.ask(make(random.choice(keys)))
                count += 1
        cluster.run(for_ms=1)
    assert count / cluster.count(RequestFrame) > 9


@pytest.fixture
def cluster() -> SlowCluster:
    """Each node has a write and a read without a reply."""
    cluster = SlowCluster()
    cluster.silent |= {"n1:1", "n2:1", "n3:1"}
    for address in sorted(cluster.silent):
        cluster.busy(WRITE, address)
        cluster.busy(READ, address)
    cluster.run(for_ms=1)
    return cluster


@pytest.mark.parametrize("make", [WRITE, READ], ids=["write", "read"])
def test_request_waits_at_most_hold_ms_for_silent_node(cluster: SlowCluster, make: MakeRequest) -> None:
    before = cluster.sent_to("n1:1")
    cluster.busy(make, "n1:1")
    cluster.run(for_ms=HOLD_MS - 2)
    assert cluster.sent_to("n1:1") == before
    cluster.run(for_ms=2)
    assert cluster.sent_to("n1:1") == before + 1


@pytest.mark.parametrize(("round_trip_ms", "hold_ms"), [(32, 30), (900, HOLD_MS_MAX)])
def test_request_waits_longer_for_overloaded_node(round_trip_ms: int, hold_ms: int) -> None:
    cluster = SlowCluster()
    for address in ("n1:1", "n2:1", "n3:1"):
        endpoint = cluster.router.endpoints.by_address[address]
        endpoint.round_trip_ms, endpoint.fastest_ms = float(round_trip_ms), 2
        cluster.silent.add(address)
        cluster.busy(WRITE, address)
    cluster.run(for_ms=1)
    before = cluster.sent_to("n1:1")
    cluster.busy(WRITE, "n1:1")
    cluster.run(for_ms=hold_ms - 2)
    assert cluster.sent_to("n1:1") == before
    cluster.run(for_ms=2)
    assert cluster.sent_to("n1:1") == before + 1


@pytest.mark.parametrize(
    "make",
    [lambda key: ops.put(key, b"v" * 10_000), lambda key: Scan("default").next_request()],
    ids=["large-value", "scan"],
)
def test_scan_and_large_value_leave_at_once(cluster: SlowCluster, make: MakeRequest) -> None:
    before = cluster.count(RequestFrame)
    cluster.busy(make, "n1:1")
    cluster.run(for_ms=1)
    assert cluster.count(RequestFrame) == before + 1


@pytest.mark.parametrize("other", [WRITE, READ], ids=["write", "read"])
def test_scan_and_large_value_hold_up_no_request(other: MakeRequest) -> None:
    cluster = SlowCluster()
    cluster.silent |= {"n1:1", "n2:1", "n3:1"}
    for address in sorted(cluster.silent):
        cluster.busy(lambda key: ops.put(key, b"v" * 10_000), address)
    cluster.ask(Scan("default").next_request())  # type: ignore[arg-type]  # there is a first page
    cluster.run(for_ms=1)
    before = cluster.count(RequestFrame)
    cluster.busy(other, "n1:1")
    cluster.run(for_ms=1)
    assert cluster.count(RequestFrame) == before + 1


def test_read_does_not_wait_for_write() -> None:
    cluster = SlowCluster()
    cluster.silent |= {"n1:1", "n2:1", "n3:1"}
    for address in sorted(cluster.silent):
        cluster.busy(WRITE, address)
    cluster.run(for_ms=1)
    before = cluster.count(RequestFrame)
    cluster.busy(READ, "n1:1")
    cluster.run(for_ms=1)
    assert cluster.count(RequestFrame) == before + 1


def test_writes_to_one_node_share_the_next_frame() -> None:
    cluster = SlowCluster()
    cluster.silent.add("n1:1")
    for _ in range(4):
        cluster.busy(WRITE, "n1:1")
        cluster.run(for_ms=1)
    assert cluster.count(RequestFrame) == 1
    cluster.run(for_ms=HOLD_MS)
    assert [group.count for _, group in cluster.groups()] == [1, 3]


def test_second_read_leaves_at_once_if_one_node_is_in_use() -> None:
    cluster = SlowCluster()
    cluster.silent.add("n1:1")
    for _ in range(3):
        before = cluster.count(RequestFrame)
        cluster.busy(READ, "n1:1")
        cluster.run(for_ms=1)
        assert cluster.count(RequestFrame) == before + 1
