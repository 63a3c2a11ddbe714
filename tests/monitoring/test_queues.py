"""The length of queues and the age of their oldest jobs, and what it costs to read them."""

import asyncio
from random import Random

import pytest
from msgspec.structs import replace

from tests.core.client.queue_site import Site
from tests.gateway.http import memory_gateway
from tests.gateway.http.memory_gateway import MemoryGateway
from zkv.client.runners import run_async
from zkv.core.client import admin
from zkv.core.client.queues.rows import Record
from zkv.errors import Unavailable
from zkv.gateway.queue_search import read_queues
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
