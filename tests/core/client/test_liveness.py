"""The client waits for slow connections, and replaces dead ones."""

from functools import partial

import pytest

from tests.core.client.fake_cluster import FakeCluster
from tests.core.client.fake_shards import REQUEST_LOST
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.liveness import SILENT_MS, Traffic
from zkv.core.message import Message
from zkv.core.protocol.frames import ReplyFrame
from zkv.core.protocol.messages import StatsRequest
from zkv.core.shard.commands import ReadGroup
from zkv.errors import Timeout

LARGE = bytes(1_000_000)


class Cluster(FakeCluster):
    """A silent connection works again when it is replaced. Replies to requests take `reply_ms`."""

    def __init__(self) -> None:
        super().__init__(shards=3)
        self.replaced: set[str] = set()
        self.reply_ms = 1
        self.result(ops.get(b"k"))
        self.run(for_ms=100)
        self.sent.clear()

    def _turn(self) -> None:
        super()._turn()
        if addresses := self.router.endpoints.to_reconnect:
            self.replaced |= addresses
            self.silent -= addresses
            super()._turn()

    def reply(self, address: str, message: Message, *, after_ms: int = 1) -> None:
        super().reply(address, message, after_ms=self.reply_ms if isinstance(message, ReplyFrame) else after_ms)


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


@pytest.mark.parametrize("shard", [1, 2, 3])
@pytest.mark.parametrize("size", [1, len(LARGE)])
def test_forgotten_connections_are_replaced_together(cluster: Cluster, shard: int, size: int) -> None:
    cluster.silent |= set(cluster.router.endpoints.by_address)
    cluster.router.liveness.traffic = lambda address: Traffic(is_stuck=size > 1 and address in cluster.silent)
    assert cluster.result(ops.put(cluster.key_in(shard), LARGE[:size]), timeout_ms=2_000) == 1
    assert not cluster.silent


def test_unanswered_status_leads_to_new_connections(cluster: Cluster) -> None:
    cluster.silent |= set(cluster.router.endpoints.by_address)
    cluster.result(admin.status())
    cluster.run(for_ms=SILENT_MS)
    assert not cluster.silent


def test_only_dead_connections_are_replaced(cluster: Cluster) -> None:
    cluster.silent |= {"n1:1", "c:1"}
    cluster.ask(ops.get(cluster.key_in(1)))
    cluster.run(for_ms=2 * SILENT_MS)
    assert cluster.replaced == {"n1:1", "c:1"}


def test_connection_with_progress_is_kept(cluster: Cluster) -> None:
    cluster.silent.add("n1:1")
    cluster.router.liveness.traffic = lambda address: Traffic(quiet_ms=0)
    cluster.ask(ops.get(cluster.key_in(1)))
    cluster.run(for_ms=4 * SILENT_MS)
    assert (len(cluster.groups(ReadGroup)), cluster.replaced) == (1, set())


@pytest.mark.parametrize("size", [1, len(LARGE)])
def test_lost_write_is_repeated_on_busy_connection(cluster: Cluster, size: int) -> None:
    cluster.router.liveness.traffic = lambda address: Traffic(quiet_ms=0)
    cluster.fault = lambda address, group: REQUEST_LOST if len(cluster.groups()) == 1 else None
    assert cluster.result(ops.put(cluster.key_in(1), LARGE[:size])) == 1


def test_large_write_waits_for_slow_replication(cluster: Cluster) -> None:
    cluster.reply_ms = 3_500
    assert cluster.result(ops.put(b"k", LARGE)) == 1
    assert len(cluster.groups()) == 1


def test_large_write_leaves_killed_leader_at_once(cluster: Cluster) -> None:
    cluster.silent.add("n1:1")
    call = cluster.ask(ops.put(cluster.key_in(1), LARGE))
    cluster.run(for_ms=500)
    cluster.set_leader(1, "n2", publish=False)
    cluster.kill("n1:1")
    cluster.run(call, for_ms=10)
    assert call.outcome == 1


def test_too_short_timeout_of_distant_status_blames_no_node(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = FakeCluster()
    monkeypatch.setattr(cluster, "reply", partial(cluster.reply, after_ms=599))
    cluster.stopped |= {"n1:1", "n2:1", "n3:1"}  # their handshakes have not ended
    error = cluster.result(admin.status(), timeout_ms=3_000)
    assert isinstance(error, Timeout)
    assert "600 ms away" in str(error)


def test_status_waits_for_node_that_is_farther_than_coordinator() -> None:
    cluster = FakeCluster()
    cluster.stopped.add("n3:1")
    call = cluster.ask(admin.status())
    cluster.run(for_ms=1_500)
    cluster.restart("n3:1")
    cluster.run(call)
    assert cluster.count(StatsRequest) == 4


def test_fast_replies_correct_the_distance_of_a_busy_start(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = FakeCluster(shards=1)
    monkeypatch.setattr(cluster, "reply", partial(cluster.reply, after_ms=300))
    cluster.run(for_ms=2_000)
    monkeypatch.undo()
    cluster.result(ops.get(b"k"))
    cluster.silent.add("n1:1")
    cluster.set_leader(1, "n2", publish=False)
    assert cluster.result(ops.put(b"k", b""), timeout_ms=600) == 1
