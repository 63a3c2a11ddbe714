"""After the loss of any range of rows, exactly those Redis keys are gone that had a needed row there."""

import asyncio
import os
from random import Random

import pytest

from tests.documents.store.memory import REPLY, MemoryStore
from tests.gateway.redis.conftest import RedisClient
from tests.gateway.redis.memory_rows import MemoryRows
from tests.lost_parts.ranges import some_range, table_named, with_clients
from zkv.core.client.request import READ
from zkv.core.shard.key_layout import pack_row
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer
from zkv.lost_parts.losses import Loss, has_key
from zkv.lost_parts.tables import repair_table

SEEDS = int(os.environ.get("ZKV_LOSS_SEEDS", "12"))


class Database(MemoryStore):
    """The rows of a Redis database, which `redis` changes by a command."""

    def __init__(self, loop):
        super().__init__()
        self.has_table, self._of_gateway = True, MemoryRows()
        self._client = RedisClient(RedisServer(self._of_gateway, 6379, Channels()), loop)

    def redis(self, *words):
        before = dict(self._of_gateway.rows)
        self._client(*words)
        for address in {*before, *self._of_gateway.rows}:
            if (row := self._of_gateway.rows.get(address)) != before.get(address):
                self.store(address.key, row and (row.version, row.value))

    def on_rows(self, request):
        if request.kind != READ:
            return super().on_rows(request)
        row = self.rows.get(request.items[0])
        return request.convert(row and pack_row(*row), REPLY)

    def names(self):
        return {key[r.SLOT_BYTES + 1 :].decode() for key in self.keys if r.is_metadata(key)}

    def pages(self, name):
        key = r.metadata_key(name.encode())
        prefix = r.pages_prefix_of(key, self.rows[key][1])
        return [page for page in self.keys if prefix and page.startswith(prefix)]


@pytest.fixture
def database(monkeypatch):
    monkeypatch.setattr(limits, "PAGE_BYTES", 100)
    monkeypatch.setattr(limits, "RENAME_COPIED_BYTES", 100)
    loop = asyncio.new_event_loop()
    yield Database(loop)
    loop.close()


def fill(database, name, count):
    members = [f"member{number}" for number in range(count)]
    pairs = [word for pair in enumerate(members) for word in pair]
    for command, words in {"SET": ["text"], "RPUSH": members, "SADD": members, "HSET": pairs, "ZADD": pairs}.items():
        database.redis(command, name + command, *words)
    database.redis("HEXPIRE", name + "HSET", 1_000, "FIELDS", count, *range(count))
    for member in members[:12]:
        database.redis("XADD", name + "XADD", "*", "field", member)
    database.redis("XGROUP", "CREATE", name + "XADD", "group", 0)
    database.redis("XREADGROUP", "GROUP", "group", "reader", "STREAMS", name + "XADD", ">")


def repair(loss, said):
    return repair_table(table_named("redis-0"), [loss], None, said.append)


@pytest.mark.slow
def test_exactly_the_keys_with_a_lost_row_are_deleted(database):
    for name, count in {"small": 2, "large": 100, "{tag}": 30, "old": 30}.items():
        fill(database, name, count)
    for name in sorted(name for name in database.names() if name.startswith("old")):
        database.redis("RENAME", name, "new" + name)
    rows, pages = dict(database.rows), {name: database.pages(name) for name in database.names()}
    for seed in range(5 * SEEDS):
        database.rows, database.keys, said = dict(rows), sorted(rows), []
        loss = some_range(Random(seed), database.keys, lambda key: r.is_metadata(key) or key[14:15])
        for key in [key for key in rows if has_key([loss], key)]:
            database.store(key, None)
        left = database.names()
        broken = {name for name in left if any(has_key([loss], page) for page in pages[name])}
        database.run(repair(loss, said))
        assert database.names() == left - broken
        assert sorted(line.split("'")[1] for line in said) == sorted(broken)


def test_a_sorted_set_with_one_outdated_tree_is_deleted(database):
    fill(database, "", 30)
    before, said = dict(database.rows), []
    database.redis("ZADD", "ZADD", 3.5, "member3")
    border = next(page for page in database.pages("ZADD") if page[14] == 1)
    loss = Loss(1, border, b"", is_outdated=True)
    database.run(repair(loss, said))
    assert said == []
    database.rows |= {key: row for key, row in before.items() if key >= border}
    database.run(repair(loss, said))
    assert said == ["Deleted the Redis key 'ZADD' of table redis-0: part of its data was lost."]


@pytest.mark.rule(85)
@pytest.mark.parametrize(
    ("command", "left"), [(("SET", "a", "new"), {"a"}), (("RENAME", "a", "b"), set()), (("RPUSH", "a", "x"), set())]
)
@pytest.mark.parametrize("moment", range(10))
def test_a_client_can_change_the_key_during_the_repair(database, command, left, moment):
    database.redis("RPUSH", "a", *range(100))
    page, requests = database.pages("a")[1], iter(range(100))
    database.store(page, None)

    def change():
        yield from ()
        if next(requests) == moment and database.names():
            database.redis(*command)
            expected.update(left)

    expected = set()
    database.run(with_clients(repair(Loss(1, page, page + b"\0"), []), change))
    assert database.names() == expected
