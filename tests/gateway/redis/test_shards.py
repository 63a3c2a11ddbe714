"""Two gateways in this process, on a cluster whose databases have two shards."""

import asyncio
from contextlib import asynccontextmanager
from fnmatch import fnmatchcase
from itertools import cycle

import pytest

import zkv
from tests.gateway.redis.direct_client import Connection
from zkv.client.aio import shard_starts
from zkv.core.client import admin, key_tallies
from zkv.core.client.request import SCAN
from zkv.core.client.scan import ScanPage
from zkv.errors import Unavailable
from zkv.gateway.redis.cluster.cluster_rows import ClusterRows
from zkv.gateway.redis.cluster.table_drops import TableDrops
from zkv.gateway.redis.engine.shortcut.group_commit import WriteGroups
from zkv.gateway.redis.engine.sweeper import Sweeper
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.tables import has_table
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisService
from zkv.gateway.service import Listener
from zkv.net import machine

pytestmark = pytest.mark.cluster

LONG = ["x" * 100] * 300
DATABASES = cycle(range(1, 16))


@pytest.fixture
def on_shards(zkv_cluster, loop, monkeypatch):
    """Returns a client of each gateway, a client of the cluster, and the table of a new database.

    The keys `a` and `b` are in different shards.
    """

    async def start():
        clients = [await zkv.connect_async(*zkv_cluster.addresses(), timeout_s=30) for _ in range(2)]
        if f"redis-{database}" in await clients[0].tables():
            await clients[0].drop_table(f"redis-{database}")
        await clients[0].create_table(f"redis-{database}", "range", delimiter=b"/", splits=[b"2000/"])
        services = [RedisService(client, [Listener("127.0.0.1", 0)]) for client in clients]
        for service in services:
            await service.start()
        connections = [Connection(service) for service in services]
        for connection in connections:
            await connection("SELECT", database)
        return clients, services, connections

    monkeypatch.setattr(limits, "SWEEP_KEYS_S", 0.05)
    database = next(DATABASES)
    clients, services, connections = loop.run_until_complete(start())
    yield *connections, clients[0], f"redis-{database}"
    for ending in (*[service.stop() for service in services], *[client.close() for client in clients]):
        loop.run_until_complete(ending)


@asynccontextmanager
async def repeated(write):
    """Awaits `write` with rising numbers during the block. Yields the list of its results."""
    results, is_ended = [await write(0)], False

    async def repeat():
        while not is_ended:
            results.append(await write(len(results)))

    task = asyncio.create_task(repeat())
    try:
        yield results
    finally:
        is_ended = True
        await task


async def row_keys(client, table):
    return [key async for key, _ in client.scan(table=table)]


def test_reads_and_pipelines_keep_their_order_over_shards(on_shards, loop):
    one, other, _, _ = on_shards

    async def run():
        async with repeated(lambda number: one.pipeline(("SET", "a", number), ("SET", "b", number))) as written:
            while len(written) < 30:
                a, b = await other("MGET", "a", "b")
                assert a == b
                flag, data = await other.pipeline(("GET", "b"), ("GET", "a"))
                assert int(data) >= int(flag)
                assert int(await other("GET", "b")) <= int(await other("GET", "a"))
        for number in range(10):
            keys = (f"{{a}}{number}", f"{{b}}{number}")
            replies = await asyncio.gather(
                one.pipeline(("SET", keys[0], 1), ("GET", keys[1])),
                other.pipeline(("SET", keys[1], 1), ("GET", keys[0])),
            )
            assert [b"OK", b"1"] in replies

    loop.run_until_complete(run())


def test_large_reads_end_beside_a_writer(on_shards, loop, monkeypatch):
    one, other, _, _ = on_shards
    for name, value in {"LOAD_ROWS_MAX": 2, "SCAN_ROWS_MAX": 2, "READ_CONFLICTS_MAX": 0}.items():
        monkeypatch.setattr(limits, name, value)

    async def run():
        await one("RPUSH", "a", *LONG)
        await one("SET", "{a}moved", 1)
        move = "redis.call('RPOPLPUSH', 'a', 'b'); redis.call('RENAME', KEYS[1], KEYS[2])"
        lengths = "return #redis.call('LRANGE', 'a', 0, -1) + #redis.call('LRANGE', 'b', 0, -1)"
        names = ["{a}moved", "{b}moved"]
        async with repeated(lambda number: one("EVAL", move, 2, *names[:: -1 if number % 2 else 1])):
            for _ in range(3):
                assert await other("EVAL_RO", lengths, 0) == 300
                assert len(await other("KEYS", "*moved")) == 1
        monkeypatch.undo()
        assert await other("EXISTS", "b", *range(1_500)) == 1

    loop.run_until_complete(run())


@pytest.mark.parametrize("rows_max", [900, 2], ids=["transaction", "drop"])
def test_a_flush_beside_a_writer_leaves_the_later_writes(on_shards, loop, monkeypatch, rows_max):
    one, other, client, table = on_shards
    monkeypatch.setattr(limits, "FLUSH_ROWS_MAX", rows_max)

    async def run():
        await one("RPUSH", "a", *LONG)
        await one("RPUSH", "b", *LONG)
        async with repeated(lambda number: one("RPUSH", "a", number)) as lengths:
            assert await other("FLUSHDB") == b"OK"
            later = len(lengths) + 1
            while len(lengths) < later + 3:
                await other("LLEN", "a")
        kept = [int(number) for number in await other("LRANGE", "a", 0, -1)]
        assert kept == sorted(set(kept))
        assert kept[later - len(lengths) :] == list(range(later, len(lengths)))
        assert await row_keys(client, table) == [r.metadata_key(b"a")]

    loop.run_until_complete(run())


def test_another_gateway_finishes_a_flush_of_several_tables(on_shards, loop, monkeypatch):
    one, _, client, table = on_shards
    monkeypatch.setattr(limits, "FLUSH_CLAIM_S", 0.05)
    first, second = int(table.removeprefix("redis-")), 0
    stalled, may_continue = TableDrops(client), asyncio.Event()

    async def drop_first_only(tables):
        await client.drop_table(table)
        await may_continue.wait()

    async def run():
        await one.pipeline(("SELECT", second), ("SET", "old", 1), ("SELECT", first), ("SET", "old", 1))
        monkeypatch.setattr(stalled, "_drop_all", drop_first_only)
        flush = asyncio.create_task(stalled.drop([first, second]))
        while await one("GET", "old") is not None:
            pass
        assert await one.pipeline(("SET", "new", 1), ("SELECT", second), ("GET", "old")) == [b"OK", b"OK", b"1"]
        finishing = asyncio.create_task(TableDrops(client).run())
        while await one("GET", "old") is not None:
            pass
        may_continue.set()
        with pytest.raises(Unavailable, match="another gateway finishes the flush"):
            await flush
        finishing.cancel()
        assert await one.pipeline(("SET", "old", 2), ("SELECT", first), ("GET", "new")) == [b"OK", b"OK", b"1"]
        await TableDrops(client).drop([first, second])
        assert await one.pipeline(("DBSIZE",), ("SELECT", second), ("DBSIZE",)) == [0, b"OK", 0]

    loop.run_until_complete(run())


def test_watch_sees_a_plain_set_and_a_del_but_no_flush_of_an_absent_key(on_shards, loop):
    one, other, _, _ = on_shards

    async def run(*others):
        await one("WATCH", "a", "b")
        for command in others:
            await other(*command.split())
        return (await one.pipeline(("MULTI",), ("SET", "result", 1), ("EXEC",)))[-1]

    assert loop.run_until_complete(run("SET c 1", "FLUSHDB")) == [b"OK"]
    assert loop.run_until_complete(run("SET b 1", "DEL b")) is None


@pytest.mark.interpreted
def test_one_pass_of_the_sweeper_leaves_only_the_rows_of_keys(on_shards, loop, monkeypatch):
    one, _, client, table = on_shards
    for name, value in {"SWEEP_KEYS_MAX": 0, "WATCH_S": 0, "SCAN_ROWS_MAX": 3, "DELETED_PAGES_MAX": 1}.items():
        monkeypatch.setattr(limits, name, value)

    async def run():
        for key in ("replaced", "deleted", "expired", "kept"):
            await one("RPUSH", key, *LONG)
        await one("SET", "replaced", "short")
        await one("DEL", "deleted")
        await one("WATCH", "absent")
        await one("EXPIRE", "expired", 100)
        later_ms = r.now_ms() + 100_000
        monkeypatch.setattr(r, "now_ms", lambda: later_ms)
        assert await Sweeper(client).sweep() > 20
        assert len(await one("LRANGE", "kept", 0, -1)) == 300
        left = [key for key in await row_keys(client, table) if key[:4] != r.metadata_key(b"kept")[:4]]
        assert left == [r.metadata_key(b"replaced")]

    loop.run_until_complete(run())


@pytest.mark.interpreted
def test_a_gateway_deletes_the_pages_that_its_writes_leave_without_a_pass(on_shards, loop, monkeypatch):
    one, other, client, table = on_shards
    monkeypatch.setattr(limits, "DELETED_PAGES_MAX", 1)

    async def run():
        await one.pipeline(("RPUSH", "kept", *LONG), ("EXPIRE", "kept", 100))
        await other("PERSIST", "kept")
        kept = await row_keys(client, table)
        await one.pipeline(("RPUSH", "a", *LONG), ("EXPIRE", "a", 100), ("RPUSH", "b", *LONG))
        await one("DEL", "b")
        later_ms = r.now_ms() + 100_000
        monkeypatch.setattr(r, "now_ms", lambda: later_ms)
        while len(left := await row_keys(client, table)) > len(kept):
            pass
        assert left == kept

    loop.run_until_complete(run())


def test_client_knows_where_the_shards_begin(on_shards, loop):
    one, _, client, table = on_shards
    loop.run_until_complete(one("SET", "a", 1))
    assert (shard_starts(client, table), shard_starts(client, "missing")) == ((b"", b"2000/"), ())


@pytest.mark.interpreted
def test_pipelined_sets_with_a_ttl_equal_single_ones(on_shards, loop, monkeypatch):
    one, other, client, table = on_shards
    now_s, plain, write = int(machine.wall_s()), [], WriteGroups.write
    now_ms = now_s * 1_000
    monkeypatch.setattr(machine, "wall_s", lambda: now_s)
    monkeypatch.setattr(WriteGroups, "write", lambda self, rows, size: plain.append(rows) or write(self, rows, size))
    keys = ["a", "b", "list", "kept", "removed", "added", "past"]
    commands = [
        ("SET", "a", 1, "EX", 100),
        ("SET", "b", 2, "px", 200_500),
        ("SET", "list", 3, "PXAT", now_ms + 300_000),
        ("SET", "kept", 4, "EX", 400),
        ("SET", "removed", 5, "EX", 500),
        ("GET", "removed"),
        ("SET", "removed", 6),
        ("SET", "added", 7),
        ("SET", "added", 8, "EX", 600),
        ("SET", "past", 9, "EX", 700),
        ("SET", "kept", 10, "KEEPTTL"),
        ("SET", "past", 11, "PXAT", now_ms - 1),
        ("SET", "a", 12, "EX", 0),
    ]

    async def outcome(*pipelines):
        await one.pipeline(("DEL", *keys), ("RPUSH", "list", *LONG), ("EXPIRE", "list", 5))
        replies = [reply for pipeline in pipelines for reply in await one.pipeline(*pipeline)]
        asked = [(name, key) for key in keys for name in ("GET", "TYPE", "TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME")]
        entries = [await client.get_entry(r.metadata_key(key.encode()), table=table) for key in keys[:-1]]
        ttls = [entry.ttl_s and round(entry.ttl_s, -2) for entry in entries]
        return replies, await other.pipeline(*asked), await one.pipeline(*asked), ttls

    single = loop.run_until_complete(outcome(*[[command] for command in commands]))
    assert (plain, single[3]) == ([], [100, 200, 300, 400, None, 600])
    assert loop.run_until_complete(outcome(commands)) == single
    assert [len(rows) for rows in plain] == [len(keys)]


def test_a_key_is_right_across_a_cut_and_a_rename(on_shards, loop, monkeypatch):
    one, other, client, table = on_shards
    for name, value in {
        "PAGE_BYTES": 200,
        "RENAME_COPIED_BYTES": 0,
        "SWEEP_KEYS_MAX": 0,
        "DELETED_PAGES_MAX": 1,
    }.items():
        monkeypatch.setattr(limits, name, value)

    async def check(key):
        async with repeated(lambda number: one("LMOVE", key, key, "LEFT", "RIGHT")):
            for conflicts in (8, 0):  # 0: from a snapshot
                monkeypatch.setattr(limits, "READ_CONFLICTS_MAX", conflicts)
                numbers = [*map(int, await other("LRANGE", key, 0, -1))]
                assert numbers == [*range(numbers[0], 2_000), *range(numbers[0])]
            monkeypatch.setattr(limits, "READ_CONFLICTS_MAX", 8)

    async def run():
        await one("RPUSH", "b", *range(2_000))
        pages = await row_keys(client, table)
        await client.ask(admin.cut_group(table, pages[len(pages) // 2]))
        await check("b")
        assert await other("RENAME", "b", "a") == b"OK"
        renamed = await row_keys(client, table)
        assert {*pages[1:-20]} & {*renamed}
        await Sweeper(client).sweep()  # it also deletes what other tests have left in their databases
        assert await row_keys(client, table) == renamed
        await check("a")
        assert await other("LTRIM", "a", 1_000, 1_099) == b"OK"
        assert await Sweeper(client).sweep() > 40  # as after a crash of the gateway
        assert (len(await one("LRANGE", "a", 0, -1)), len(await row_keys(client, table)) < 12) == (100, True)

        await client.delete(r.metadata_key(b"a"), table=table)  # as if a copy had not reached it
        sweeper = Sweeper(client)
        assert await sweeper.sweep() == 0
        with monkeypatch.context() as later:
            later.setattr(limits, "RENAMED_PAGES_S", 0)
            assert await sweeper.sweep() > 0
        assert await row_keys(client, table) == []

        await one("RPUSH", "b", *range(2_000))
        await one("RENAME", "b", "a")
        assert await sweeper.sweep() == 0
        await client.delete(r.metadata_key(b"a"), table=table)  # as an eviction does
        assert await sweeper.sweep() > 0
        assert await row_keys(client, table) == []

    loop.run_until_complete(run())


async def transfer_and_back(client, table, meanwhile):
    """The first shard of a table gets another leader, and then its earlier one."""
    shard_map = await client.shard_map()
    (number,) = [one.table for one in shard_map.tables if one.name == table]
    shard = next(one for one in shard_map.shards if one.table == number and not one.start)
    for node in ("node1", "node2", "node1"):
        await client.ask(admin.transfer_leadership(shard.shard, node))
        await meanwhile()


def test_leaders_keep_the_number_of_keys(on_shards, loop, monkeypatch):
    one, other, client, table = on_shards
    monkeypatch.setattr(limits, "COUNTED_ROWS_MAX", 0)
    monkeypatch.setattr(limits, "INFO_S", 30)

    async def run():
        await one("MSET", *[word for number in range(4_500) for word in (number, 1)])
        monkeypatch.setattr("zkv.gateway.redis.cluster.cluster_rows.scan_metadata", None)
        async with repeated(lambda number: one("MSET", f"{{a}}{number}", 1, f"{{b}}{number}", 1)) as written:
            for _ in range(10):
                assert 4_500 + 2 * len(written) <= await other("DBSIZE") <= 4_502 + 2 * len(written)
        await one.pipeline(("RPUSH", "list", *LONG), ("EXPIRE", "list", 100), ("DEL", 1, 2), ("WATCH", "absent"))
        keys = 4_499 + 2 * len(written)
        assert await other("DBSIZE") == keys
        await client.split_table(table, b"1000")
        assert f"db{table[6:]}:keys={keys},expires=1,".encode() in await other("INFO")

        await one.pipeline(*[("PEXPIRE", number, 50) for number in range(10, 110)])
        while (counted := await other("DBSIZE")) > keys - 100:
            pass
        assert counted == keys - 100
        async with repeated(lambda number: one("SET", f"new {number}", 1)) as written:
            await client.merge_shards(table, b"1000")
            await other("DBSIZE")
            await transfer_and_back(client, table, lambda: other("DBSIZE"))
        assert await other("DBSIZE") == keys - 100 + len(written)

    loop.run_until_complete(run())


def test_a_client_cannot_take_back_an_element_for_which_a_pop_of_its_gateway_waits(on_shards, loop, monkeypatch):
    one, *_ = on_shards
    monkeypatch.setattr(limits, "READY_POPS_S", 30)
    monkeypatch.setattr(ClusterRows, "wait", lambda *_: asyncio.Event().wait())  # the cluster's reply is late

    async def run():
        worker = Connection(one.service)
        await worker("SELECT", on_shards[3][6:])
        moved = asyncio.create_task(worker("BLMOVE", "a", "b", "LEFT", "LEFT", 0))
        while b"blocked_clients:1" not in await one("INFO", "clients"):
            pass
        assert await one("RPUSH", "a", "job") == 1
        assert (await one("LPOP", "a"), await one("LLEN", "b"), await moved) == (None, 1, b"job")

    loop.run_until_complete(run())


def test_keys_and_scan_with_a_pattern_get_only_likely_names_from_the_nodes(on_shards, loop, monkeypatch):
    one, other, _, _ = on_shards
    names = [*[f"{{a}}{number}" for number in range(60)], *[f"key{number}" for number in range(200)]]
    received, tally_of = [], key_tallies.tally_of

    def noting(rows, *others):
        received.extend(rows)
        return tally_of(rows, *others)

    async def scan(pattern, count):
        cursor, found, gateways = 0, [], cycle([one, other])
        while cursor != b"0":
            cursor, page = await next(gateways)("SCAN", int(cursor), "MATCH", pattern, "COUNT", count)
            found += page
        return sorted(found)

    async def run():
        await one("MSET", *[word for name in names for word in (name, "x")])
        await one("RPUSH", "key1list", *LONG)
        await one("SETRANGE", "key1large", 1_100_000, "x")
        await one("SET", "key1expired", "x", "PXAT", 1)
        stored = sorted(name.encode() for name in (*names, "key1list", "key1large"))
        for rows_max, count in ((2_000, 10), (40, 1), (40, 1_000)):
            for module in ("tables", "key_scan_cursors"):
                monkeypatch.setattr(f"zkv.gateway.redis.model.{module}.TALLY_ROWS_MAX", rows_max)
            for pattern in ("key1*", "*1?", "*}*", "k?y*9", "none*"):
                wanted = [name for name in stored if fnmatchcase(name.decode(), pattern)]
                assert sorted(await one("KEYS", pattern)) == await scan(pattern, count) == wanted
        monkeypatch.setattr("zkv.gateway.redis.cluster.snapshot_reads.tally_of", noting)
        assert len(await one("KEYS", "key19*")) == len([row for row in received if row[0]]) == 11

    loop.run_until_complete(run())


def test_a_scan_over_shards_and_gateways_gets_few_rows_and_no_values(on_shards, loop, monkeypatch):
    one, other, client, _ = on_shards
    names = [*[f"{{a}}{number}" for number in range(150)], *[f"key{number}" for number in range(100)]]
    received, ask, node = [], type(client).ask, {}

    async def counted(reply):
        received.extend(page.rows if isinstance(page := await reply, ScanPage) else ())
        return page

    def counting_ask(self, request, **options):
        if not (getattr(request, "kind", 0) == SCAN and request.items[0].only_keys):
            return ask(self, request, **options)
        request.items = (request.items[0]._replace(only_keys=node["protocol"] >= 5),)
        return counted(ask(self, request, **options))

    async def scan(protocol):
        node["protocol"], cursor, found, gateways = protocol, 0, [], cycle([one, one, other])
        received.clear()
        while cursor != b"0":
            cursor, page = await next(gateways)("SCAN", int(cursor))
            assert len(page) <= 20
            found += page
        assert sorted(found) == sorted(name.encode() for name in (*names, "b", "large"))
        assert len(received) < 4 * len(found)

    async def run():
        for start in range(0, len(names), 25):
            await one("MSET", *[word for name in names[start : start + 25] for word in (name, "x" * 1_000)])
            await one("RPUSH", "b", *LONG)
        await one("SETRANGE", "large", 1_100_000, "x")
        monkeypatch.setattr(type(client), "ask", counting_ask)
        await scan(4)
        await scan(5)
        assert {len(value) for _, _, value in received} == {r.HEADER_BYTES}
        assert len(await other("KEYS", "{a}1*")) == 61
        monkeypatch.setattr(limits, "SCAN_ROWS_MAX", 7)
        assert (len(await other("KEYS", "{a}1*")), len(await other("KEYS", "*y1*"))) == (61, 11)

    loop.run_until_complete(run())


def test_commands_that_need_no_content_load_none(on_shards, loop, monkeypatch):
    one, other, _, _ = on_shards
    keys, value = [f"key{number}" for number in range(20)], "x" * 50_000

    async def run():
        for key in keys:
            await one("SET", key, value, "EX", 1_000)
        await one("RPUSH", "a", *LONG)
        monkeypatch.setattr(limits, "EXECUTION_BYTES_MAX", 200_000)
        assert await other("EXISTS", *keys, "a", "b") == 21
        assert await other("MULTI") == b"OK"
        for key in keys:
            await other("TTL", key)
        await other("TYPE", "a")
        *ttls, kind = await other("EXEC")
        assert all(900 < ttl <= 1_000 for ttl in ttls)
        assert kind == b"list"
        assert await other("DEL", *keys[1:], "a", "b") == 20
        assert await other("APPEND", keys[0], "y") == len(value) + 1

    loop.run_until_complete(run())


def test_a_flush_of_few_but_large_rows_drops_the_table(on_shards, loop, monkeypatch):
    one, other, client, table = on_shards
    monkeypatch.setattr(limits, "FLUSH_BYTES_MAX", 10_000)

    async def run():
        await one("MSET", "a", "x" * 6_000, "b", "x" * 6_000)
        assert await other("FLUSHDB") == b"OK"
        assert not await has_table(client, table)  # this client's shard map can lag
        assert await one("EXISTS", "a", "b") == 0

    loop.run_until_complete(run())
