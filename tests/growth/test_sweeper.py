"""What the passes of the Redis sweeper cost, and that they still find all garbage."""

from contextlib import closing

import pytest

from tests.growth.cluster import CountedCluster, pass_time
from tests.growth.meters import BYTES_READ, BYTES_SENT, ROWS
from zkv.errors import Unavailable
from zkv.gateway.redis.cluster.cluster_rows import ClusterRows
from zkv.gateway.redis.cluster.garbage_scans import Writes
from zkv.gateway.redis.cluster.sweep_schedule import Pass
from zkv.gateway.redis.engine.sweeper import Sweeper
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.protocol import limits

pytestmark = [pytest.mark.slow, pytest.mark.interpreted]

ITEMS = [f"{number:050}" for number in range(300)]


@pytest.fixture
def cluster(monkeypatch):
    """Its gateways remember no keys to sweep, as if each were killed after each command."""
    lowered = {"SWEEP_INTERVAL_S": 1, "SWEEP_KEYS_MAX": 0, "PAGE_BYTES": 500, "SCAN_ROWS_MAX": 7, "WATCH_S": 6}
    for name, value in (lowered | {"DELETED_PAGES_MAX": 1, "RENAME_COPIED_BYTES": 0, "RENAMED_PAGES_S": 6}).items():
        monkeypatch.setattr(limits, name, value)
    monkeypatch.setattr(limits, "SWEEP_KEYS_S", 0.25)  # a renewal of the claim can be this much late
    monkeypatch.setattr("zkv.limits.SMALL_SHARD_SAMPLES", -1)  # so that each shard always has its garbage index
    with closing(CountedCluster(("redis",))) as cluster:
        yield cluster


@pytest.fixture
def passes(monkeypatch):
    """The client of the gateway that has made each pass."""
    clients, scan = [], Sweeper._scan
    monkeypatch.setattr(Sweeper, "_scan", lambda self, *rest: clients.append(self._client) or scan(self, *rest))
    return clients


async def send(cluster, *commands):
    number = next(number for number, gateway in enumerate(cluster.gateways) if gateway.is_serving)
    replies = await (await cluster.driver.redis(number)).send(commands, 10)
    assert all(type(reply) in (str, int, list) for reply in replies), replies
    return replies[-1]


async def stored(cluster):
    return {key: value async for key, value in cluster.client.scan(table="redis-0")}


def test_one_gateway_sweeps_only_after_writes_and_another_takes_over(cluster, passes):
    async def run():
        for _ in range(3):
            await send(cluster, ("RPUSH", "list", *ITEMS))
            await pass_time(3)
        (sweeping,) = [gateway for gateway in cluster.gateways if gateway.client in passes]
        passes.clear()
        sweeping.kill()
        await pass_time(8)
        assert passes == []
        await send(cluster, ("SET", "list", ""))
        await pass_time(4)
        assert [*await stored(cluster)] == [r.metadata_key(b"list")]

    cluster.run(run())


def test_a_pass_fetches_no_strings_and_is_paced(cluster, monkeypatch):
    monkeypatch.setattr(limits, "SWEEP_INTERVAL_S", 300)
    monkeypatch.setattr(limits, "SWEEP_BYTES_PER_S", 100)
    strings = [("SET", f"{{slot}}{number}", "v" * 100_000) for number in range(20)]
    cluster.run(send(cluster, ("RPUSH", "{slot}0", *ITEMS)))
    cluster.run(send(cluster, *strings))
    cluster.run(pass_time(1))
    began_us = cluster.world.now_us

    async def sweep():
        assert await Sweeper(cluster.client).sweep() > 20

    assert cluster.run(sweep())[BYTES_SENT] < 100_000
    assert cluster.world.now_us - began_us > 2_000_000


def test_the_nodes_read_no_more_in_a_pass_with_ten_times_the_keys_without_pages(cluster, monkeypatch):
    monkeypatch.setattr(limits, "SWEEP_INTERVAL_S", 300)
    cluster.run(send(cluster, ("RPUSH", "list", *ITEMS)))
    costs = []
    for count in (20, 200):
        cluster.run(send(cluster, *[("SET", f"{{list}}{number}", "v" * 100) for number in range(count)]))
        cluster.run(send(cluster, *[("SETEX", f"cached{number}", 900, "v") for number in range(count)]))
        cluster.run(send(cluster, *[("HSET", f"small{number}", "field", "v") for number in range(count)]))
        cluster.run(pass_time(2))
        passes = [cluster.run(Sweeper(cluster.client).sweep()) for _ in range(3)]  # other work can fall into one
        costs.append(sorted(passes, key=lambda cost: cost[ROWS])[1])
    for name, slack in ((ROWS, 10), (BYTES_READ, 500)):  # the simulator ends pages at random
        assert 0 < costs[1][name] <= costs[0][name] + slack


@pytest.mark.rule(66)
def test_garbage_goes_and_live_pages_stay(cluster):
    async def run():
        await send(cluster, ("RPUSH", "kept", *ITEMS), ("RPUSH", "old", *ITEMS))
        await send(cluster, ("RENAME", "old", "renamed"))
        live = await stored(cluster)
        await send(cluster, *[("RPUSH", key, *ITEMS) for key in ("{kept}deleted", "expired", "trimmed")])
        await send(cluster, ("DEL", "{kept}deleted"), ("EXPIRE", "expired", 5), ("LTRIM", "trimmed", 0, 9))
        await pass_time(12)
        left = await stored(cluster)
        assert live.items() <= left.items()
        assert len(left) - len(live) < 6
        assert await send(cluster, ("LRANGE", "trimmed", 0, -1)) == ITEMS[:10]

    cluster.run(run())


@pytest.mark.parametrize("name", ["{slot}new", "in another slot"])
def test_a_key_keeps_its_pages_if_it_is_renamed_after_the_listing_of_its_slot(cluster, monkeypatch, name):
    list_keys = ClusterRows.metadata_rows

    async def list_and_rename(*arguments):
        listed = await list_keys(*arguments)
        await send(cluster, ("RENAME", "{slot}old", name))
        return listed

    async def run():
        await send(cluster, ("RPUSH", "{slot}old", *ITEMS))
        await send(cluster, ("LTRIM", "{slot}old", 0, 99))
        await Sweeper(cluster.client).sweep()
        assert await send(cluster, ("LRANGE", name, 0, -1)) == ITEMS[:100]
        assert ITEMS[50] in repr(await stored(cluster))

    monkeypatch.setattr(limits, "SWEEP_INTERVAL_S", 300)
    monkeypatch.setattr(ClusterRows, "metadata_rows", list_and_rename)
    cluster.run(run())


async def watch(cluster):
    await send(cluster, ("WATCH", "garbage"))


async def expire_field(cluster):
    await send(cluster, ("HSET", "hash", "garbage", 1, "kept", 1), ("HEXPIRE", "hash", 6, "FIELDS", 1, "garbage"))


async def restore_string(cluster):
    await cluster.client.put(r.metadata_key(b"garbage"), r.encode_string(b"", r.now_ms() + 6_000), table="redis-0")


async def evict_renamed(cluster):
    await send(cluster, ("RPUSH", "b", "garbage", *ITEMS))
    await send(cluster, ("RENAME", "b", "a"))
    await cluster.client.delete(r.metadata_key(b"a"), table="redis-0")


@pytest.mark.rule(66, cases=["watch"])
@pytest.mark.parametrize("write", [watch, expire_field, restore_string, evict_renamed])
def test_what_becomes_garbage_without_a_further_write_goes(cluster, write):
    async def run():
        await send(cluster, ("SET", "first", ""))
        await write(cluster)
        await pass_time(4)
        assert "garbage" in repr(await stored(cluster))
        await pass_time(14)
        assert "garbage" not in repr(await stored(cluster))

    cluster.run(run())


def test_a_failed_pass_is_repeated(cluster, passes, monkeypatch):
    async def fail(*_):
        raise Unavailable("no leader", effect="none")

    async def run():
        with monkeypatch.context() as patch:
            patch.setattr(ClusterRows, "delete", fail)
            await send(cluster, ("RPUSH", "list", *ITEMS))
            await send(cluster, ("SET", "list", ""))
            await pass_time(4)
        assert passes
        assert len(await stored(cluster)) > 20
        await pass_time(5)
        assert len(await stored(cluster)) == 1

    cluster.run(run())


def test_a_large_database_is_swept_after_many_writes_or_a_long_time():
    last, hour_ms = Pass(Writes(5, "a"), cost_bytes=10**9), 3_600_000
    assert not last.needs_repeat(Writes(5, "a"), 1_000 * hour_ms)
    assert not last.needs_repeat(Writes(1_000, "b"), hour_ms)
    assert last.needs_repeat(Writes(6, "b"), 3 * hour_ms)
    assert last.needs_repeat(Writes(500_000, "b"), 0)
