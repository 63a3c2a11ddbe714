"""The fixture `zkv_client`, in a run of pytest like that of a user."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.cluster, pytest.mark.release]

ISOLATED = """
import asyncio, os
import pymongo, pytest, redis, zkv

db, async_db, loop = zkv.LazyClient(cache=1 << 20), zkv.AsyncLazyClient(cache=1 << 20), asyncio.new_event_loop()
users, mail, calls = db.documents("app").users, db.queue("mail"), []

@db.table("pages", codec=int).memoize(ttl_s=600)
def page():
    return len(calls)

async def read(key):
    return await async_db.get(key)

@pytest.fixture(scope="session")
def kept(zkv_shared_cluster):
    with zkv.connect(zkv_shared_cluster.address, cache=1 << 20) as client:
        yield client

def test_another_cluster_comes_first(zkv_cluster, monkeypatch):
    monkeypatch.setenv("ZKV_ADDRESS", zkv_cluster.address)
    db.put("key", "other")
    mail.put(0)
    users.insert_one({})
    assert loop.run_until_complete(read("key")) == b"other"

@pytest.mark.parametrize("number", range(3))
def test_python(zkv_client, kept, number):
    assert db.get("key") is kept.get("key") is loop.run_until_complete(read("key")) is None
    assert list(zkv_client.scan()) == kept.documents("app").list_collection_names() == []
    with db.transaction() as txn:
        mail.put(1, txn=txn)
    assert mail.counts() == zkv.QueueCounts(ready=1, delayed=0, claimed=0, dead=0)
    assert mail.claim(timeout_s=5).value == 1
    mail.put(2, delay_s=600)
    zkv_client.mput({"key": "value", bytes(1): "first", bytes([255] * 9): "last"})
    zkv_client.put("large", bytes(3 << 20))
    assert [db.get("key"), kept.get("key")] == [db.get("key"), kept.get("key")] == [b"value"] * 2
    kept.documents("app").users.insert_many([{"_id": 1}, {"_id": 2}])
    assert users.count_documents({}) == 2
    users.delete_one({})
    kept.documents("app").users.create_index("email", unique=True)
    db.create_table("pages", if_not_exists=True)
    calls.append(number)
    assert page() == page() == len(calls)

@pytest.mark.parametrize("number", range(2))
def test_gateway(zkv_client, zkv_shared_cluster, number):
    with redis.Redis.from_url(zkv_shared_cluster.redis_url) as server:
        assert (server.rpush("list", 1), server.dbsize()) == (1, 1)
    with pymongo.MongoClient(zkv_shared_cluster.mongo_uri) as mongo:
        mongo.app.users.insert_one({"_id": 1})

def test_the_other_cluster_is_unchanged(zkv_cluster):
    assert os.environ["ZKV_ADDRESS"] == zkv_cluster.address
    with zkv_cluster.client() as client:
        assert client.get("key") == b"other"
"""


def test_each_test_begins_without_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("ZKV_ADDRESS", raising=False)
    (tmp_path / "test_application.py").write_text(ISOLATED)
    subprocess.run([sys.executable, "-m", "pytest", "-qx", "--tb=short"], cwd=tmp_path, check=True)
