"""Quotas on real processes, through each interface."""

import json
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pymongo
import pytest
import redis
from bson import Int64

import zkv
from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
VALUE = bytes(1_000)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, gateways=1) as running:
        yield running


@pytest.fixture
def client(cluster: Cluster) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=30) as connected:
        yield connected


def until_refused(write: Callable[[int], object], error: type[Exception]) -> Exception:
    refusals: list[Exception] = []
    numbers = iter(range(10**6))

    def is_refused() -> bool:
        try:
            write(next(numbers))
        except error as refusal:
            refusals.append(refusal)
        return bool(refusals)

    wait_until(is_refused, "a write is refused")
    return refusals[0]


def test_a_full_table_refuses_writes_but_not_deletions(cluster: Cluster, client: zkv.Client, capsys) -> None:
    client.create_table("full", shards=1)
    assert run(["table", "set", "full", "--max-bytes", "2kB", "--address", cluster.address]) == 0
    client.mput(dict.fromkeys("abcd", VALUE), table="full")
    refusal = until_refused(lambda number: client.put(str(number), "", table="full"), zkv.QuotaExceeded)
    assert refusal.effect == "none"
    with pytest.raises(urllib.error.HTTPError) as http:
        urllib.request.urlopen(urllib.request.Request(f"{cluster.http_url}/v1/tables/full/keys/k", b"v", method="PUT"))
    with http.value as reply:
        assert reply.code == 507
    put, delete = (
        client.ask(zkv.requests.put("k", "v", table="full")),
        client.ask(zkv.requests.delete("a", table="full")),
    )
    assert delete.result()
    with pytest.raises(zkv.QuotaExceeded):
        put.result()
    assert run(["table", "show", "full", "--json", "--address", cluster.address]) == 0
    shown = json.loads(capsys.readouterr().out)
    assert (shown["max_bytes"], shown["when_full"]) == client.quotas()["full"][:2] == (2_000, "refuse")
    client.set_quota("full", 0)
    wait_until(lambda: bool(client.put("k", "v", table="full")), "the table accepts writes")


def test_locks_and_leases_are_not_evicted(client: zkv.Client) -> None:
    client.create_table("evicting", shards=1)
    renewed, later = (client.lock(name, ttl_s=60, table="evicting") for name in ("renewed", "later"))
    with renewed, client.lease(ttl_s=60) as lease:
        lease.put("leased", "v", table="evicting")
        renewed.extend()
        client.mput(dict.fromkeys("abcd", VALUE), table="evicting", ttl_s=3_600)
        client.set_quota("evicting", 1_000, "evict")
        assert later.acquire(wait_s=0)
        wait_until(lambda: not any(client.mget(["a", "b", "c", "d"], table="evicting").values()), "rows are evicted")
        assert {key for key, _ in client.scan(table="evicting")} == {b"renewed", b"later", b"leased"}


def test_a_table_that_can_have_queues_cannot_evict(client: zkv.Client) -> None:
    client.queue("mail", table="jobs").put(1)
    with pytest.raises(zkv.InvalidRequest, match="work queues"):
        client.set_quota("jobs", 1, "evict")
    with pytest.raises(zkv.InvalidRequest, match="Redis database"):
        client.queue("mail", table="redis-1")


@pytest.mark.release
def test_an_excess_of_one_value_does_not_evict_one_from_each_shard(client: zkv.Client) -> None:
    client.create_table("spread", "range", splits=["b", "c", "d"])
    client.mput(dict.fromkeys("abcd", bytes(100_000)), table="spread")
    client.set_quota("spread", 350_000, "evict")
    wait_until(lambda: len(list(client.scan(table="spread"))) < 4, "a value is evicted")
    wait_until(lambda: client.quotas()["spread"].used_bytes <= 350_000, "the size is reported")
    assert len(list(client.scan(table="spread"))) == 3


@pytest.mark.release
def test_a_large_value_counts_and_goes_with_its_row(client: zkv.Client) -> None:
    client.create_table("large", shards=1)
    client.set_quota("large", 7_000_000, "evict")
    for key in "dcbae":
        client.put(key, key * 3_000_000, table="large")
    wait_until(lambda: b"b" not in dict(client.scan(table="large")), "the oldest values are evicted")
    wait_until(lambda: 6_000_000 < client.quotas()["large"].used_bytes < 6_001_000, "two values count")
    assert dict(client.scan(table="large")) == {key: key * 3_000_000 for key in (b"a", b"e")}
    client.set_quota("large", 1_000, "refuse")
    until_refused(lambda number: client.put(str(number), bytes(2_000_000), table="large"), zkv.QuotaExceeded)
    client.put("a", bytes(500_000), table="large")
    client.drop_table("large")


@pytest.mark.release
def test_redis_evicts_whole_keys_or_replies_oom(cluster: Cluster, client: zkv.Client) -> None:
    with redis.Redis.from_url(cluster.redis_url) as cache:
        cache.config_set("maxmemory", "200k", "maxmemory-policy", "allkeys-lru")
        for number in range(30):
            cache.rpush(f"list {number}", *[VALUE] * 20)
        wait_until(lambda: cache.dbsize() <= 10 and 0 < cache.info("memory")["used_memory"] <= 200_000, "evictions")
        assert cache.exists("list 29")
        wait_until(lambda: cache.info("stats")["evicted_keys"] == 30 - cache.dbsize(), "INFO counts keys, not pages")
        assert [len(cache.lrange(key, 0, -1)) for key in cache.keys("*")] in ([20] * count for count in range(7, 11))
        cache.config_set("maxmemory", "1k", "maxmemory-policy", "noeviction")
        until_refused(lambda number: cache.set(number, 1), redis.exceptions.OutOfMemoryError)
        assert (cache.lpop("list 29"), cache.expire("list 29", 100), cache.pipeline().watch("absent")) == (
            VALUE,
            True,
            True,
        )
        mixed = cache.pipeline(transaction=False).set("a", 1).llen("list 29").delete("list 29").set("b", 1).get("b")
        replies = mixed.execute(raise_on_error=False)
        assert (type(replies[0]), *replies[1:3]) == (redis.exceptions.OutOfMemoryError, 19, 1)
        plain = cache.pipeline(transaction=False).set("c", 1).get("c").execute(raise_on_error=False)
        assert (type(plain[0]), plain[1]) == (redis.exceptions.OutOfMemoryError, None)
        assert client.quotas()["redis-15"] == (1_000, "refuse", 0)
        cache.config_set("maxmemory", 0)


@pytest.mark.release
def test_documents_can_be_deleted_from_a_full_table(cluster: Cluster, client: zkv.Client) -> None:
    with pymongo.MongoClient(cluster.mongo_uri) as mongo:
        people = mongo.shop.people
        people.insert_many([{"_id": f"old {number}"} for number in range(3)])
        retryable = {"insert": "people", "documents": [{"_id": "once"}], "txnNumber": Int64(1_000)}
        session = mongo.start_session()
        assert mongo.shop.command(retryable, session=session)["n"] == 1
        client.set_quota("documents", 10)
        refusal = until_refused(lambda number: people.insert_one({"_id": number}), pymongo.errors.OperationFailure)
        assert refusal.code == 14031
        assert mongo.shop.command(retryable, session=session)["n"] == 1
        assert people.delete_one({"_id": "old 1"}).deleted_count == 1
        mongo.drop_database("shop")
        client.set_quota("documents", 0)


@pytest.mark.release
def test_a_backup_has_the_quotas(cluster: Cluster, client: zkv.Client, tmp_path: Path) -> None:
    client.create_table("saved", shards=1)
    client.mput(dict.fromkeys("abcd", VALUE), table="saved")
    client.set_quota("saved", 2_000, "evict-ttl")
    file = str(tmp_path / "backup")
    assert run(["backup", file, "--address", cluster.address]) == 0
    with Cluster(nodes=1) as other, other.client() as restored:
        assert run(["restore", file, "--address", other.address]) == 0
        assert restored.quotas()["saved"][:2] == (2_000, "evict-ttl")
        assert len(list(restored.scan(table="saved"))) == 4


@pytest.mark.release
def test_a_restore_keeps_the_quota_of_a_database_that_it_does_not_write(tmp_path: Path) -> None:
    file = str(tmp_path / "backup")
    with Cluster(nodes=1) as source, source.client() as saved:
        saved.get("the default table exists")
        for name in ("redis-5", "redis-6"):
            saved.set_quota(name, 100, "evict")
        assert run(["backup", file, "--address", source.address]) == 0
    with Cluster(nodes=1) as other, other.client() as live:
        live.get("the default table exists")
        live.create_table("redis-5", "range", delimiter="/")
        live.put("0000/hkey", VALUE, table="redis-5")
        assert run(["restore", file, "--address", other.address]) == 0
        assert list(live.quotas()) == ["redis-6"]


@pytest.mark.release
def test_a_shard_whose_keys_hit_in_a_read_cache_evicts_nothing(cluster: Cluster, client: zkv.Client) -> None:
    client.create_table("ages", "range", splits=["b", "c"])
    client.set_quota("ages", 500_000, "evict")
    used, unused = [[f"{shard}{number}" for number in range(200)] for shard in "ab"]
    client.mput(dict.fromkeys(used + unused, VALUE), table="ages")
    with zkv.connect(cluster.address, cache=10**7) as cached:

        def read_and_count() -> int:
            cached.mget(used, table="ages")
            return len(list(client.scan(table="ages")))

        for batch in range(10):
            client.mput({f"c{batch}-{number}": VALUE for number in range(20)}, table="ages")
            end_s = time.monotonic() + 0.4  # the rows need different ages
            wait_until(lambda end_s=end_s: read_and_count() < 500 and time.monotonic() > end_s, "evictions")
    assert len(list(client.scan(table="ages", prefix="a"))) == len(used)
