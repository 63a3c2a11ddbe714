"""Changefeeds and change streams beside a transaction, on full disks, and while other shards have no majority."""

import asyncio
from collections.abc import Iterator

import pytest

from tests.sim.calm_cluster import CalmCluster
from zkv.core.client.changefeeds.changefeed import Changefeed
from zkv.core.formats.documents import DOCUMENTS
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import CATALOGUE

pytestmark = pytest.mark.slow


@pytest.fixture
def calm() -> Iterator[CalmCluster]:
    cluster = CalmCluster()
    cluster.insert("orders", 0)
    yield cluster
    cluster.processes.end([])


def test_feed_has_all_or_nothing_of_a_transaction_that_commits_while_it_opens(calm: CalmCluster) -> None:
    client, keys = calm.client, [f"key{number}" for number in range(12)]

    async def write() -> None:
        await asyncio.sleep(0.01)
        async with client.transaction() as txn:
            for key in keys:
                txn.put(key, "")

    async def count_changes(delay_ms: int) -> int:
        writing = asyncio.create_task(write())
        await asyncio.sleep(delay_ms / 1_000)
        feed = Changefeed("default", prefix=None, keep_s=60, after=None)
        feed.is_awaited = True
        count = len((await client.ask(feed.start_request())).changes)
        await writing
        while changes := (await client.ask(feed.next_request(), timeout_s=0.3)).changes:
            count += len(changes)
        return count

    calm.cluster.network.slow("loads", "node2", 4_000)
    assert {calm.complete(count_changes(delay_ms)) for delay_ms in range(30)} == {0, len(keys)}


def test_streams_and_snapshots_go_on_when_only_the_reserve_is_free(calm: CalmCluster) -> None:
    running = calm.watch(1)
    calm.pass_s(3)
    calm.insert("orders", 1)
    calm.fill_disks()
    opened = calm.watch(1)
    calm.pass_s(1)
    calm.command(delete="orders", deletes=[{"q": {"_id": 0}, "limit": 1}])
    assert (calm.changed_ids(running), calm.changed_ids(opened)) == ([1, 0], [0])
    for level in ("local", "snapshot"):
        assert calm.command(find="orders", readConcern={"level": level})["cursor"]["firstBatch"] == [{"_id": 1}]


def test_stream_opens_runs_and_resumes_without_the_shards_of_other_collections(calm: CalmCluster) -> None:
    running = calm.watch("orders")
    time = calm.insert("orders", 1)["operationTime"]
    calm.separate_replicas({one.shard for one in calm.unwatched_shards() if not one.owns(CATALOGUE)})
    opened = calm.watch("orders", 1)
    calm.insert("orders", 2)
    assert (calm.changed_ids(running), calm.changed_ids(opened, 1)) == ([1, 2], [2])
    for start in ({"resumeAfter": running["postBatchResumeToken"]}, {"startAtOperationTime": time}):
        assert calm.changed_ids(calm.watch("orders", 1, **start), 1) == [1, 2]


def test_stream_runs_and_resumes_without_the_catalogue(calm: CalmCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "REGISTRATION_MS", 2_000)
    running = calm.watch("orders")
    assert any(one.owns(CATALOGUE) for one in calm.unwatched_shards())
    calm.separate_replicas({one.shard for one in calm.unwatched_shards()})
    calm.insert("orders", 1)
    assert calm.changed_ids(running) == [1]
    assert calm.changed_ids(calm.watch("orders", 1, resumeAfter=running["postBatchResumeToken"]), 1) == [1]


def test_ticks_precede_the_next_event_and_end_when_the_stream_is_idle(calm: CalmCluster) -> None:
    stream = calm.watch(1)
    calm.pass_s(3)
    calm.insert("orders", 1)
    assert calm.changed_ids(stream) == [1]
    quiet, node = calm.shards_of(DOCUMENTS)[3].shard, calm.cluster.nodes[0].node
    machines = [one.node.host.hosted[quiet].machine for one in calm.cluster.nodes]
    calm.pass_s(0.2)
    assert max(one.times.horizon for one in machines if one) > node.service.times.clock.advance(node.host.now_ms)
    calm.pass_s(1)
    end = calm.log_ends()[quiet]
    assert (calm.changed_ids(stream), calm.log_ends()[quiet]) == ([], end)
