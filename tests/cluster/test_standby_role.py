"""A standby refuses each kind of client at once, and its gateways and workers wait for the promotion."""

import json
import urllib.error
import urllib.request
from contextlib import ExitStack
from typing import Any

import pymongo
import pytest
import redis

import zkv
from tests.cluster.waits import wait_until
from tests.worker.processes import logged, start_worker
from zkv.cli.cluster.status import load_whole_state
from zkv.core.client import roles
from zkv.core.protocol.roles import RoleKind
from zkv.monitoring.problem_kinds import Kind
from zkv.monitoring.problems import find_problems
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


def change(client: zkv.Client, kind: RoleKind) -> None:
    epoch = client.ask(roles.role()).result().epoch
    client.ask(roles.change_role(kind, epoch, epoch + 1, source=7)).result()


def test_each_client_is_refused_until_the_promotion() -> None:
    with (
        Cluster(nodes=1, gateways=1) as cluster,
        zkv.connect(*cluster.addresses(), timeout_s=30, keys=cluster.keys, cache=1 << 20) as client,
        redis.Redis.from_url(cluster.redis_url) as cache,
        pymongo.MongoClient[dict[str, Any]](cluster.mongo_uri) as mongo,
    ):
        users = mongo.shop.users
        users.insert_one({"_id": 1})
        cache.set("key", "value")
        client.put("row", "value")
        reads = [
            lambda: client.get("row"),
            lambda: client.transact(lambda transaction: transaction.get("row")),
            lambda: client.documents("shop").users.count_documents({}),
            lambda: cache.get("key"),
            lambda: cache.mget("key", "other"),
            lambda: cache.keys(),
            lambda: users.find_one(),
            lambda: mongo.shop.list_collection_names(),
            lambda: urllib.request.urlopen(f"{cluster.http_url}/v1/tables/default/keys/row").close() is None,
        ]
        writes = [
            lambda: client.put("row", "other"),
            lambda: client.create_table("new"),
            lambda: cache.set("key", "other"),
            lambda: users.insert_one({"_id": 2}),
            lambda: mongo.start_session().with_transaction(lambda session: users.insert_one({}, session=session)),
        ]
        assert all(read() for read in reads * 2)

        change(client, RoleKind.SWITCHED)
        assert all(read() for read in reads)
        assert all("switched" in refusal(write) for write in writes)
        assert [one.kind for one in find_problems(load_whole_state(client))] == [Kind.SWITCHED]

        change(client, RoleKind.STANDBY)
        assert all("is a standby" in refusal(call) for call in reads + writes)
        cluster.kill("gateway1")
        cluster.start("gateway1")
        assert "is a standby" in refusal(lambda: redis.Redis.from_url(f"{cluster.redis_url}/3").get("key"))
        with pymongo.MongoClient[dict[str, Any]](cluster.mongo_uri) as new:
            assert "is a standby" in refusal(new.shop.users.find_one)
        assert b'zkv_role{role="standby"} 1' in urllib.request.urlopen(f"{cluster.http_url}/metrics").read()
        assert [one.kind for one in find_problems(load_whole_state(client))] == [Kind.STANDBY_STALLS]

        change(client, RoleKind.SERVING)
        assert all(read() for read in reads)
        for write in writes:
            write()
        wait_until(lambda: bool(load_whole_state(client).gateways), "the gateway reports again")


def test_workers_wait_for_the_promotion(monkeypatch: pytest.MonkeyPatch) -> None:
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=30) as client, ExitStack() as stack:
        monkeypatch.setenv("ZKV_ADDRESS", ",".join(cluster.addresses()))
        app = zkv.App("shop", timeout_s=30)

        @app.task(name="echo")
        def echo(text: str) -> str:
            return text

        early = start_worker(stack, "shop")
        assert echo.enqueue("before").result(timeout_s=60) == "before"
        change(client, RoleKind.STANDBY)
        late = start_worker(stack, "shop")
        logged(early, "is a standby")
        logged(late, "is a standby")
        with pytest.raises(zkv.NotServing):
            echo.enqueue("refused")
        change(client, RoleKind.SERVING)
        assert echo.enqueue("after").result(timeout_s=60) == "after"
        assert (early.poll(), late.poll()) == (None, None)


def refusal(call: Any) -> str:
    with pytest.raises(
        (zkv.NotServing, redis.ReadOnlyError, pymongo.errors.OperationFailure, urllib.error.HTTPError)
    ) as caught:
        call()
    if isinstance(caught.value, urllib.error.HTTPError):
        with caught.value as reply:
            assert reply.code == 503
            return str(json.load(reply))
    return str(caught.value)
