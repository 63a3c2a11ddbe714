"""Backups, locks, queues and gateways work on slow links between real processes."""

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from urllib.request import urlopen

import pymongo
import pytest
import redis

from tests.cluster.proxied import proxied_cluster
from zkv.cli.main import run
from zkv.testing.links.host_links import HostLink
from zkv.testing.links.network import CLIENTS

pytestmark = [pytest.mark.cluster, pytest.mark.release]
FAR = HostLink(600, 5)


def test_distant_host_saves_under_writes_and_restores(tmp_path: Path) -> None:
    rows, is_saved = {b"%d" % number: os.urandom(2_000) for number in range(3_000)}, Event()
    with proxied_cluster(tmp_path, secure=True) as (cluster, proxies), cluster.client(timeout_s=60) as client:
        client.create_table("saved", shards=3)
        client.mput(rows, table="saved")
        words = [str(tmp_path / "far.zkv"), "--address", ",".join(cluster.addresses()), "--keys", str(cluster.keys)]
        words += ["--timeout", "60"]

        def write() -> None:
            while not is_saved.is_set():
                client.mput(dict.fromkeys("abcdefgh", "v"), table="saved")

        proxies.shape(HostLink(150))
        proxies.shape(FAR, CLIENTS)
        with ThreadPoolExecutor() as pool:
            writing, before = pool.submit(write), proxies.sent_bytes(target=CLIENTS)
            try:
                assert run(["backup", *words]) == 0
            finally:
                is_saved.set()
            writing.result()
        assert proxies.sent_bytes(target=CLIENTS) - before < 1.3 * 6e6
        client.delete(b"0", table="saved")
        before = proxies.sent_bytes(CLIENTS)
        assert run(["restore", *words, "--replace"]) == 0
        assert proxies.sent_bytes(CLIENTS) - before < 1.3 * 6e6
        proxies.shape(HostLink())
        assert client.mget(rows, table="saved") == rows


def test_distant_client_commits_and_holds_a_lock_and_a_job(tmp_path: Path) -> None:
    with proxied_cluster(tmp_path, secure=True) as (cluster, proxies):
        proxies.shape(HostLink(150))
        proxies.shape(FAR, CLIENTS)
        with cluster.client(timeout_s=60) as client, client.lock("lock"):
            queue = client.queue("jobs")
            queue.put("job")
            job = queue.claim(timeout_s=60)
            with client.transaction() as transaction:
                transaction.get("a")
                for key in "abcdefgh":
                    transaction.put(key, bytes(200_000))
            job.extend()
            job.ack()


@pytest.mark.parametrize("link", [HostLink(150, 20), HostLink(300, 100)], ids=["thin", "far"])
def test_gateways_serve_from_distant_nodes(tmp_path: Path, link: HostLink) -> None:
    with proxied_cluster(tmp_path) as (cluster, proxies):
        proxies.shape(link)
        cluster.start("gateway1", "gateway2")
        one, two = (redis.Redis(port=gateway.redis_port, socket_timeout=60) for gateway in cluster.gateways)
        with one, two, two.pubsub() as messages, pymongo.MongoClient(cluster.mongo_uri) as mongo:
            assert one.set("large", value := os.urandom(4 * 1024 * 1024))
            assert two.get("large") == value
            assert two.evalsha(one.script_load("return redis.call('incr', KEYS[1])"), 1, "count") == 1
            assert sorted(two.keys()) == [b"count", b"large"]
            one.config_set("notify-keyspace-events", "E$")
            messages.subscribe("news", "__keyevent@0__:set")
            assert [messages.get_message(timeout=60)["type"] for _ in range(2)] == ["subscribe"] * 2
            one.publish("news", "text")
            one.set("key", "v")
            assert {messages.get_message(timeout=60)["data"] for _ in range(2)} == {b"text", b"key"}
            mongo.shop.items.insert_one({"_id": 1})
            with mongo.start_session() as session, session.start_transaction():
                mongo.shop.items.update_one({"_id": 1}, {"$inc": {"sold": 1}}, session=session)
            assert mongo.shop.items.find_one() == {"_id": 1, "sold": 1}
        with urlopen(f"{cluster.http_url}/readyz") as response:
            assert response.status == 200
        assert "cannot renew" not in cluster.log("gateway1") + cluster.log("gateway2")


def test_gateway_commits_and_reads_many_megabytes_over_a_thin_link(tmp_path: Path) -> None:
    values = {b"%d" % number: os.urandom(70_000) for number in range(100)}
    with proxied_cluster(tmp_path) as (cluster, proxies):
        proxies.shape(HostLink(30, 5), CLIENTS)
        cluster.start("gateway1")
        with redis.Redis(port=cluster.gateways[0].redis_port, socket_timeout=60, retry=None) as client:
            assert client.mset(values)
            assert client.mget(values) == [*values.values()]
            assert client.hset("hash", mapping=values)
            assert client.hgetall("hash") == values
            for node in ("node1", "node2", "node3"):
                cluster.pause(node)
            with pytest.raises(redis.BusyLoadingError):
                client.mget(values)
