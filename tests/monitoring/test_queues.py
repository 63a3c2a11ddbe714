"""The length of queues and the age of their oldest jobs, and what it costs to read them."""

import asyncio
from itertools import count
from random import Random
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from tests.core.apps.queue_site import Site
from tests.gateway.http import memory_gateway
from tests.gateway.http.memory_gateway import MemoryGateway
from zkv.client.runners import run_async
from zkv.core.apps.queues.rows import QueueRows, Record
from zkv.core.client import admin
from zkv.core.client.request import SCAN
from zkv.core.formats import apps, tenants
from zkv.errors import Unavailable
from zkv.gateway.queue_search import AppSearch, read_app_queues, read_queues
from zkv.monitoring.apps import SECTIONS, all_apps
from zkv.monitoring.queues import read_status


@pytest.fixture
def gateway(monkeypatch: pytest.MonkeyPatch) -> MemoryGateway:
    (plain,) = memory_gateway.MAP.tables
    nonce = admin.create_table("jobs", 1, partitioner="range", delimiter=b"/").command.nonce
    tables = [replace(plain, table=at, name=name, nonce=nonce) for at, name in enumerate(["jobs", "documents"], 2)]
    monkeypatch.setattr(memory_gateway, "MAP", replace(memory_gateway.MAP, tables=(plain, *tables)))
    return MemoryGateway()


def store(gateway: MemoryGateway, state: str, count: int) -> None:
    """Store jobs as release 0.4.0 does, without a time."""
    rng = Random(state)
    for job_id in sorted(rng.randbytes(12).hex() for _ in range(count)):
        gateway.cluster.store(f"mail/body/{job_id}".encode(), b"1", "jobs")
        gateway.cluster.store(f"mail/{state}/{job_id}".encode(), Record(job_id).encode(), "jobs")


@pytest.mark.slow
def test_age_counts_from_the_time_at_which_a_job_became_ready() -> None:
    site = Site()
    site.name = "mail"
    queue = site.queue()

    def after_5_s() -> tuple[int, int]:
        site.pass_ms(5_000)
        status = site.do(read_status("jobs", "mail", site.now_ms))
        return status.length, round(status.oldest_s)

    site.do(queue.counts())
    site.put(queue, range(1), delay_s=7)
    assert [after_5_s(), after_5_s()] == [(1, 0), (1, 3)]
    site.do(site.do(queue.claim(0)).release())
    assert after_5_s() == (1, 8)
    job = site.do(queue.claim(0))
    assert after_5_s() == (1, 0)
    site.do(job.retry(1, ""))
    assert after_5_s() == (1, 4)
    site.do(site.do(queue.claim(0)).fail("123"))
    assert after_5_s() == (0, 0)
    site.do(queue.requeue(job.record.id))
    assert after_5_s() == (1, 5)


@pytest.mark.slow
@pytest.mark.parametrize(("ready", "dead", "reads"), [(2_000, 0, 8), (50_000, 0, 8), (10_000, 5_000, 10)])
def test_long_queue_is_estimated_with_the_same_reads(gateway: MemoryGateway, ready: int, dead: int, reads: int) -> None:
    store(gateway, "ready", ready)
    store(gateway, "dead", dead)
    status = asyncio.run(run_async(gateway.cluster.ask, read_status("jobs", "mail", 0)))
    assert (status.length, status.is_estimated, status.oldest_s) == (pytest.approx(ready, rel=0.1), True, None)
    assert gateway.cluster.used == [("read", "jobs")] * reads


def test_search_gives_up_in_a_table_of_other_rows(gateway: MemoryGateway) -> None:
    store(gateway, "ready", 3)
    for number in range(2_500):
        gateway.cluster.store(b"user%05d/name" % number, b"", "jobs")
    (found,) = asyncio.run(read_queues(gateway.cluster))
    assert ([queue.length for queue in found.queues], found.is_complete) == ([3], False)


def test_unavailable_table_is_reported_as_incomplete(gateway: MemoryGateway, monkeypatch: pytest.MonkeyPatch) -> None:
    results = iter([memory_gateway.MAP, Unavailable("no leader")])
    monkeypatch.setattr(gateway.cluster, "_result", lambda request: next(results))
    assert asyncio.run(read_queues(gateway.cluster)) == [("jobs", [], False)]


def store_app(gateway: MemoryGateway, app: str, others: int) -> None:
    rows, job_id = QueueRows("documents", "mail", app=app), "0" * 24
    for key in (rows.body_key(job_id), rows.dead_key(job_id)):
        gateway.cluster.store(key, Record(job_id).encode(), "documents")
    for number in range(others):
        gateway.cluster.store(apps.result_key(app, b"page:%d" % number), b"=", "documents")
        gateway.cluster.store(b"%b%012x/d1" % (apps.digits_of(app), number), b"", "documents")


def test_queues_of_apps_cost_the_same_reads_beside_many_documents_and_results(gateway: MemoryGateway) -> None:
    reads = set()
    for others in (2, 300):
        for app in ("blog", "shop"):
            store_app(gateway, app, others)
        gateway.cluster.used.clear()
        _, queues, is_complete = asyncio.run(read_app_queues(gateway.cluster, AppSearch(gateway.cluster)))
        assert [(one.app, one.name, one.counts.dead) for one in queues] == [("blog", "mail", 1), ("shop", "mail", 1)]
        assert is_complete
        reads.add(len(gateway.cluster.used))
    assert len(reads) == 1


def store_tenants(gateway: MemoryGateway, app: str, total: int) -> None:
    for number in range(total):
        partition = apps.partitions(app)[number % apps.PARTITIONS]
        gateway.cluster.store(tenants.rows_prefix(partition) + b"%d" % number, b"", "documents")
        gateway.cluster.store(tenants.data_prefix(partition, f"{number:016x}") + b"0/d1", b"", "documents")


def test_apps_among_partitions_are_found_with_the_same_reads_for_any_tenants(gateway: MemoryGateway) -> None:
    first, last = (apps.app_prefix(apps.partitions("shop")[at]) for at in (1, -1))
    between = next(name for name in map("a{}".format, count()) if first < apps.app_prefix(name) < last)
    reads = set()
    for app in (between, "blog"):
        store_app(gateway, app, 1)
    for number in (64, 200):
        store_tenants(gateway, "shop", number)
        gateway.cluster.used.clear()
        assert asyncio.run(run_async(gateway.cluster.ask, all_apps())) == [between, "blog", "shop"]
        reads.add(len(gateway.cluster.used))
    assert len(reads) == 1
    assert reads.pop() < 80


@pytest.mark.parametrize("fails", [False, True])
def test_earlier_pass_makes_no_list_complete(
    gateway: MemoryGateway, monkeypatch: pytest.MonkeyPatch, fails: bool
) -> None:
    """The shard of `blog` is silent. That of the new app answers."""
    cluster, ask = gateway.cluster, gateway.cluster.ask
    (section,) = [one for one in SECTIONS if one.start <= apps.app_prefix("blog") < one.end]

    def ask_others(request: Any, *, timeout_s: float | None = None) -> Any:
        if getattr(request, "kind", None) != SCAN or request.items[0].end != section.end:
            return ask(request)
        silent = asyncio.get_running_loop().create_future()
        if fails:
            silent.set_exception(Unavailable("no leader"))
        return silent

    async def look() -> None:
        search = AppSearch(cluster)
        store_app(gateway, "blog", 1)
        assert await search.names() == (["blog"], True, False)
        reads = len(cluster.used)
        monkeypatch.setattr("zkv.gateway.queue_search._SHARED_S", 60)
        assert (await search.all_names(), len(cluster.used)) == (["blog"], reads)
        store_app(gateway, "shop", 1)
        monkeypatch.setattr(cluster, "ask", ask_others)
        monkeypatch.setattr("zkv.gateway.queue_search._APPS_S", 1 if fails else 0.01)
        while not (known := await search.names()).is_stuck:
            assert not known.is_complete
        assert known == (["blog", "shop"], False, True)

    asyncio.run(look())


ODD_RECORDS = [msgspec.msgpack.encode(["id", 0, "9" * digits]) for digits in (400, 5_000)]
ODD_RECORDS.append(b"\x9f\xa2id\x00\xa0\x00" + b"\x91" * 100_000)


@pytest.mark.parametrize("value", ODD_RECORDS, ids=len)
def test_odd_row_is_counted_without_an_age(gateway: MemoryGateway, value: bytes) -> None:
    store(gateway, "ready", 1)
    gateway.cluster.store(b"mail/ready/1", value, "jobs")
    (found,) = asyncio.run(read_queues(gateway.cluster))
    assert [(queue.length, queue.oldest_s) for queue in found.queues] == [(2, None)]
