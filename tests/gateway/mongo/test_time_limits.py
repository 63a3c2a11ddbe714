"""How long commands go on, over a store in memory. The clock of the event loop advances with each request."""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.time_slices import ENDLESS
from zkv.client.io.read_cache import NO_CACHE
from zkv.core.client.request import Request as ClusterRequest
from zkv.documents.errors import Code
from zkv.documents.store.layout import limits as store_limits
from zkv.documents.store.operations.expiry_schedule import ExpirySchedule
from zkv.errors import Timeout
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.background_jobs import keep_tidy
from zkv.gateway.mongo.call import Gateway, Peer
from zkv.gateway.mongo.dispatch import reply_to
from zkv.gateway.mongo.frames import Request
from zkv.gateway.mongo.replica_set import ReplicaSet
from zkv.net import machine

COUNT = 40
UPDATE = {"update": "users", "updates": [{"q": {}, "u": {"$set": {"done": 1}}, "multi": True}]}
INDEX = {"createIndexes": "users", "indexes": [{"key": {"a": 1}, "name": "a_1"}]}
FIND = {"find": "users", "filter": {"a": 1}}


class SlowCluster:
    """Each request takes `request_s`. `on_request` is called before it."""

    _cache = NO_CACHE

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        for name in ("PAGE_ROWS", "FIRST_PAGE_ROWS", "MODIFY_PAGE_ROWS", "BUILD_PAGE_ROWS", "MOMENT_ROWS"):
            monkeypatch.setattr(store_limits, name, 2)
        monkeypatch.setattr(machine, "monotonic_s", lambda: self.now_s)
        self.shop = Shop()
        self.shop.insert(*({"_id": number} for number in range(COUNT)))
        self.now_s = 0.0
        self.request_s = 1.0
        self.on_request: Callable[[], object] = lambda: None
        self.gateway = Gateway(self, ReplicaSet(None, ["db1:27017"]), store=self.shop.client)
        self.peer = Peer(1, "db1:27017", "")

    async def ask(self, request: ClusterRequest[Any], *, timeout_s: float) -> Any:
        self.on_request()
        self.now_s += min(self.request_s, timeout_s)
        if timeout_s < self.request_s:
            raise Timeout("no answer")
        return self.shop.memory.ask(request)

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        with asyncio.Runner() as runner:
            runner.get_loop().time = lambda: self.now_s
            return runner.run(work)

    def command(self, body: dict[str, Any], **fields: Any) -> dict[str, Any]:
        request = Request(1, next(iter(body)), {**body, **fields, "$db": "shop"}, {}, 0)
        return self.run(reply_to(self.gateway, self.peer, request))


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> SlowCluster:
    return SlowCluster(monkeypatch)


@pytest.mark.parametrize("body", [UPDATE, INDEX, FIND], ids=["update", "index", "find"])
def test_a_command_has_no_time_limit_of_its_own(cluster: SlowCluster, body: dict[str, Any]) -> None:
    cluster.request_s = 10
    reply = cluster.command(body)
    assert (reply["ok"], reply.get("writeErrors")) == (1, None)
    assert cluster.now_s > 10 * limits.REQUEST_S


@pytest.mark.parametrize("body", [UPDATE, INDEX, FIND, {"explain": FIND}], ids=["update", "index", "find", "explain"])
def test_max_time_ends_a_command(cluster: SlowCluster, body: dict[str, Any]) -> None:
    assert cluster.command(body, maxTimeMS=5_500)["code"] == Code.MaxTimeMSExpired
    assert cluster.now_s == 5.5


def test_max_time_counts_all_batches_of_a_cursor_but_not_the_pauses(cluster: SlowCluster) -> None:
    reply = cluster.command({"find": "users", "batchSize": 2, "maxTimeMS": 8_000})
    more, batches = {"getMore": next(iter(cluster.gateway.cursors._open)), "collection": "users", "batchSize": 2}, 0
    while reply["ok"]:
        cluster.now_s += 100
        reply, batches = cluster.command(more), batches + 1
    assert (reply["code"], cluster.now_s - 100 * batches) == (Code.MaxTimeMSExpired, 8)


@pytest.mark.parametrize("fields", [{}, {"maxTimeMS": 600_000}])
def test_an_unavailable_cluster_ends_a_command(cluster: SlowCluster, fields: dict[str, int]) -> None:
    cluster.request_s = 1_000
    assert cluster.command(FIND, **fields)["code"] == Code.HostUnreachable
    assert cluster.now_s == limits.REQUEST_S


def test_without_its_client_a_read_ends_at_once_and_a_write_later(
    cluster: SlowCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.peer.closed_s = cluster.now_s
    assert (cluster.command(FIND)["ok"], cluster.now_s) == (0, 0)
    assert cluster.command(UPDATE)["nModified"] == COUNT
    monkeypatch.setattr(limits, "ORPHANED_WRITE_S", cluster.now_s + 5)
    assert "connection has closed" in cluster.command(INDEX)["errmsg"]


def test_a_stopped_gateway_interrupts_a_command(cluster: SlowCluster) -> None:
    cluster.on_request = lambda: setattr(cluster.gateway, "is_stopped", cluster.now_s >= 5)
    assert "shutting down" in cluster.command(INDEX)["errmsg"]
    assert cluster.now_s == 6


def test_housekeeping_finishes_a_build_although_expiry_fails(
    cluster: SlowCluster, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def fail() -> Any:
        yield 1 // 0

    monkeypatch.setattr(store_limits, "LEASE_MS", 1)
    monkeypatch.setattr(limits, "HOUSEKEEPING_S", 0)
    monkeypatch.setattr(ReplicaSet, "is_primary", True)
    monkeypatch.setattr(ExpirySchedule, "run_round", lambda *_: fail())
    assert cluster.command(INDEX, maxTimeMS=3_000)["code"] == Code.MaxTimeMSExpired

    async def keep_house() -> None:
        task = asyncio.create_task(keep_tidy(cluster.gateway))
        for _ in range(20):
            await asyncio.sleep(0)
        task.cancel()

    with caplog.at_level(logging.ERROR, "zkv"):
        cluster.run(keep_house())
    assert len(cluster.shop.run(cluster.shop.client.list_indexes(USERS))) == 2
    assert caplog.text.count("cannot delete expired documents") > 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "body",
    [{"find": "users", "filter": {"$expr": ENDLESS}}, {"listCollections": 1, "filter": {"$expr": ENDLESS}}],
    ids=["find", "listCollections"],
)
@pytest.mark.parametrize("end", ["maxTimeMS", "closed connection", "stop"])
def test_an_endless_expression_ends(cluster: SlowCluster, body: dict[str, Any], end: str) -> None:
    async def scene() -> dict[str, Any]:
        request = Request(1, next(iter(body)), {**body, "maxTimeMS": 500, "$db": "shop"}, {}, 0)
        reply = asyncio.ensure_future(reply_to(cluster.gateway, cluster.peer, request))
        for _ in range(20):  # the loop runs beside the computation
            await asyncio.sleep(0)
        assert not reply.done()
        cluster.now_s += end == "maxTimeMS"
        cluster.peer.closed_s = -limits.ORPHANED_WRITE_S if end == "closed connection" else None
        cluster.gateway.is_stopped = end == "stop"
        return await reply

    cluster.request_s = 0
    assert cluster.run(scene())["code"] == (Code.MaxTimeMSExpired if end == "maxTimeMS" else Code.HostUnreachable)
