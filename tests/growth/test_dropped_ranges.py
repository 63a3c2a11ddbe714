"""The nodes delete a dropped collection or index without reading its rows, and their derived data stays right."""

import asyncio
from contextlib import closing

import pytest

from tests.growth.cluster import CountedCluster, pass_time
from zkv import limits
from zkv.core.client.transactions.change_waits import wait_for_row
from zkv.documents.store.layout.keys import TABLE, is_in_bucket, kind_of
from zkv.lab.sim.checkers.derived_data import derived_errors

pytestmark = [pytest.mark.slow, pytest.mark.interpreted]

DOCUMENTS = 500


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(limits, "RANGE_DELETION_BYTES_MIN", 0)
    monkeypatch.setattr(limits, "DELETED_PAGE_ROWS", 20)
    with closing(CountedCluster(("mongo",))) as cluster:
        command(cluster, {"createIndexes": "c", "indexes": [{"key": {name: 1}, "name": name} for name in "ab"]})
        command(cluster, {"insert": "c", "documents": [{"a": n, "b": n} for n in range(DOCUMENTS)]})
        yield cluster


def command(cluster: CountedCluster, body: dict) -> int:
    """Run the command and the background work after it, and return how many operations the leaders have applied."""

    async def run() -> None:
        await (await cluster.driver.mongo(0, is_hasty=False)).command(body)
        await pass_time(12)

    before = sum(node.node.pending.writes_applied for node in cluster.nodes)
    cluster.run(run())
    return sum(node.node.pending.writes_applied for node in cluster.nodes) - before


def stored(cluster: CountedCluster) -> set[int]:
    """Return the numbers of documents and index entries in the engines."""
    engines = [[key[9:] for key, _ in node.node.host.rows.scan(b"r", b"s")] for node in cluster.nodes]
    return {sum(b"/" in key and is_in_bucket(key) and kind_of(key) in b"di" for key in keys) for keys in engines}


def test_drops_free_the_rows_and_the_quota(cluster: CountedCluster) -> None:
    async def limit() -> None:
        await cluster.client.set_quota(TABLE, 10**9)
        await pass_time(3)

    async def check_use() -> None:
        assert (await cluster.client.quotas())[TABLE].used_bytes < 5_000

    cluster.run(limit())
    for body, left in [({"dropIndexes": "c", "index": "a"}, 2 * DOCUMENTS), ({"drop": "c"}, 0)]:
        assert command(cluster, body) < DOCUMENTS
        assert stored(cluster) == {left}
        assert not [error for node in cluster.nodes for error in derived_errors(node.node)]
    cluster.run(check_use())


def test_waiter_learns_of_the_deletion(cluster: CountedCluster) -> None:
    async def wait() -> None:
        key = [key async for key, _ in cluster.client.scan(table=TABLE) if key[16:18] == b"/d"][-1]
        entry = await cluster.client.get_entry(key, table=TABLE)
        waiting = asyncio.ensure_future(cluster.client.ask(wait_for_row(TABLE, key, entry.version), timeout_s=30))
        await pass_time(0.1)
        await (await cluster.driver.mongo(0, is_hasty=False)).command({"drop": "c"})
        assert await asyncio.wait_for(waiting, 2)

    cluster.run(wait())


def test_deleted_range_outlasts_a_crash_of_all_nodes(cluster: CountedCluster) -> None:
    async def drop() -> None:
        await (await cluster.driver.mongo(0, is_hasty=False)).command({"dropIndexes": "c", "index": "a"})

    cluster.run(drop())
    assert any(one.machine.spaces.more for node in cluster.nodes for one in node.node.host.hosted.values())
    for node in cluster.nodes:
        node.kill()
        node.start()
    cluster.run(pass_time(10))
    command(cluster, {"insert": "c", "documents": [{"b": -1}]})
    assert stored(cluster) == {2 * DOCUMENTS + 2}
    assert not [error for node in cluster.nodes for error in derived_errors(node.node)]


def test_snapshot_reads_past_deleted_rows_after_a_drop(cluster: CountedCluster, monkeypatch) -> None:
    async def read() -> None:
        session, concern = await cluster.driver.mongo(0, is_hasty=False), {"level": "snapshot"}
        for direction in (1, -1):
            cursor = (await session.command({"find": "c", "sort": {"b": direction}, "readConcern": concern}))["cursor"]
            assert [one["b"] for one in cursor["firstBatch"]] == [200, 400][::direction]
            if direction == 1:
                concern["atClusterTime"] = cursor["atClusterTime"]
                await session.command({"drop": "c"})
                await pass_time(2)

    monkeypatch.setattr(limits, "SCAN_TOMBSTONES", 5)
    command(cluster, {"dropIndexes": "c", "index": "a"})
    command(cluster, {"delete": "c", "deletes": [{"q": {"b": {"$nin": [200, 400]}}, "limit": 0}]})
    cluster.run(read())
