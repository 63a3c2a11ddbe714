"""A restore without --replace destroys no write that clients make while it runs (rule 94)."""

from functools import partial

import pymongo
import pytest
import redis

from zkv import limits
from zkv.backup.restoring import Restore
from zkv.backup.row_writer import RowWriter
from zkv.cli.main import run
from zkv.core.protocol.new_forms import NewForm
from zkv.errors import ZkvError
from zkv.gateway.redis.model.tables import CHANNELS_TABLE
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
LARGE = bytes(limits.VALUE_BYTES_MAX + 1)


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1) as running:
        yield running


def restore_around(cluster, monkeypatch, path, tables, write):
    """Save and drop the tables. Restore them, with a call of `write` when they exist again."""

    def prepare_and_write(restore, prepare=Restore.prepare_tables):
        prepare(restore)
        write()

    words = [str(path), "--address", cluster.address, *[word for name in tables for word in ("-t", name)]]
    assert run(["backup", *words]) == 0
    with cluster.client(timeout_s=30) as client:
        for name in tables:
            client.drop_table(name)
    monkeypatch.setattr(Restore, "prepare_tables", prepare_and_write)
    return run(["restore", *words])


@pytest.mark.rule(94, cases=["blocks"])
@pytest.mark.parametrize("table", ["blocks", "puts"])
def test_rows_of_clients_stay_and_are_counted(cluster, tmp_path, monkeypatch, capsys, table):
    lasting = {b"kept": b"saved", b"same": b"saved", b"taken": b"saved", b"large": LARGE, b"taken large": LARGE}
    expiring = {b"token": b"saved", b"taken token": b"saved"}
    written = dict.fromkeys((b"taken", b"taken large", b"taken token", b"other"), b"new") | {b"same": b"saved"}
    if table == "puts":
        monkeypatch.setattr("zkv.core.client.block_writes.NEW_BLOCKS", NewForm(99, "as before an upgrade's finish"))
    with cluster.client(timeout_s=30) as client:
        client.create_table(table)
        client.mput(lasting, table=table)
        client.mput(expiring, table=table, ttl_s=3_600)
        code = restore_around(cluster, monkeypatch, tmp_path / "a", [table], lambda: client.mput(written, table=table))
        assert dict(client.scan(table=table)) == lasting | expiring | written
        assert client.get_entry("token", table=table).ttl_s
    assert (code, f"3 saved rows of {table} left out" in capsys.readouterr().err) == (1, True)


@pytest.mark.slow
def test_collection_and_redis_key_stay_but_a_watch_hides_no_saved_key(cluster, tmp_path, monkeypatch, capsys):
    with cluster.client(timeout_s=30) as client, redis.Redis.from_url(cluster.redis_url) as keys:
        shop, watcher = client.documents("shop"), keys.pipeline()

        def write():
            shop.orders.insert_one({"_id": "new"})
            keys.rpush("list", "new")
            watcher.watch("watched")

        shop.orders.insert_one({"_id": "saved"})
        keys.rpush("list", *range(20_000))
        keys.set("watched", "saved")
        assert restore_around(cluster, monkeypatch, tmp_path / "a", ["documents", "redis-0"], write) == 1
        watcher.reset()
        assert (keys.lrange("list", 0, -1), keys.get("watched")) == ([b"new"], b"saved")
        aside, name = sorted(shop.list_collection_names())
        assert [list(shop[one].find()) for one in (aside, name)] == [[{"_id": "new"}], [{"_id": "saved"}]]
    errors = capsys.readouterr().err
    assert (f"is in shop.{aside}" in errors, "1 saved row of redis-0" in errors) == (True, True)


def test_row_that_is_gone_again_keeps_no_saved_row_out(cluster, tmp_path, monkeypatch):
    """So it is with the marker of a Redis watch, which a gateway can delete at any time."""

    def delete_and_answer(writer, *arguments, done=RowWriter._done):
        if isinstance(arguments[-1], ZkvError):
            client.delete("key", table="brief")
        done(writer, *arguments)

    monkeypatch.setattr(RowWriter, "_done", delete_and_answer)
    with cluster.client(timeout_s=30) as client:
        client.create_table("brief")
        client.put("key", "saved", table="brief")
        write = partial(client.put, "key", "new", table="brief")
        code = restore_around(cluster, monkeypatch, tmp_path / "a", ["brief"], write)
        assert (code, client.get("key", table="brief")) == (0, b"saved")


@pytest.mark.slow
def test_idle_gateway_is_no_obstacle_and_gets_no_saved_message(tmp_path):
    path = str(tmp_path / "a")
    with Cluster(nodes=1, gateways=1) as saved, saved.client(timeout_s=30) as client:
        client.documents("shop").orders.insert_one({"_id": 1})
        client.create_table(CHANNELS_TABLE, "range", delimiter=b"/", if_not_exists=True)
        client.put("messages/", b"", table=CHANNELS_TABLE)
        assert run(["backup", path, "--address", saved.address]) == 0
    with Cluster(nodes=1) as new, new.client(timeout_s=30) as client, pymongo.MongoClient(new.mongo_uri) as driver:
        assert driver.shop.orders.find_one() is None
        with redis.Redis.from_url(new.redis_url) as keys:
            keys.publish("news", "the gateway has joined")
        assert run(["restore", path, "--address", new.address]) == 0
        assert (driver.shop.orders.find_one(), client.get("messages/", table=CHANNELS_TABLE)) == ({"_id": 1}, None)
