"""Clients that wait for a change of a row or a range."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

import zkv
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
TABLE = "events"


@pytest.fixture
def client(zkv_cluster: Cluster) -> Iterator[zkv.Client]:
    with zkv_cluster.client(timeout_s=20) as client:
        client.create_table(TABLE, "range")
        yield client
        client.drop_table(TABLE)


def in_background(call: Callable[[], bool]) -> "Future[bool]":
    pool = ThreadPoolExecutor(1)
    future = pool.submit(call)
    pool.shutdown(wait=False)
    return future


def test_change_before_the_call_is_reported_at_once(client: zkv.Client) -> None:
    version = client.put("k", "1", table=TABLE)
    client.put("k", "2", table=TABLE)
    assert client.wait("k", version=version, table=TABLE)
    assert client.wait("missing", version=5, table=TABLE)


@pytest.mark.parametrize("change", ["put", "delete", "transaction"])
def test_change_of_the_row_ends_the_wait(client: zkv.Client, change: str) -> None:
    version = client.put("k", "1", table=TABLE)
    waiting = in_background(lambda: client.wait("k", version=version, table=TABLE, timeout_s=20))
    client.put("other", "1", table=TABLE)
    if change == "put":
        client.put("k", "2", table=TABLE)
    elif change == "delete":
        client.delete("k", table=TABLE)
    else:
        client.transact(lambda txn: txn.put("k", "3", table=TABLE))
    assert waiting.result(20)


def test_new_row_ends_the_wait_for_a_prefix(client: zkv.Client) -> None:
    started = threading.Event()

    def wait() -> bool:
        started.set()
        return client.wait(prefix="queue/", table=TABLE, timeout_s=20)

    waiting = in_background(wait)
    started.wait()
    number = 0
    while not waiting.done():  # the first rows may precede the wait
        client.put(f"queue/{number}", "job", table=TABLE)
        number += 1
    assert waiting.result()


def test_wait_without_a_change_returns_false(client: zkv.Client) -> None:
    version = client.put("k", "1", table=TABLE)
    assert not client.wait("k", version=version, table=TABLE, timeout_s=0.5)


def test_wait_that_is_longer_than_one_request_finds_a_change(
    client: zkv.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkv.core.client.sending.batcher.WAIT_ATTEMPT_MS", 50)
    version = client.put("k", "1", table=TABLE)
    assert not client.wait("k", version=version, table=TABLE, timeout_s=1)
    waiting = in_background(lambda: client.wait("k", version=version, table=TABLE, timeout_s=20))
    assert not client.wait("other", version=0, table=TABLE, timeout_s=0.5)
    client.put("k", "2", table=TABLE)
    assert waiting.result()


def test_wait_survives_the_failure_of_the_leader(client: zkv.Client, zkv_cluster: Cluster) -> None:
    version = client.put("k", "1")
    waiting = in_background(lambda: client.wait("k", version=version, timeout_s=40))
    leader = zkv_cluster.leader_of("k")
    zkv_cluster.kill(leader)
    client.put("k", "2", timeout_s=20)
    assert waiting.result(40)
    zkv_cluster.start(leader)
    zkv_cluster.wait_until_whole()


def test_asyncio_client_waits(client: zkv.Client, zkv_cluster: Cluster) -> None:
    async def main() -> bool:
        async with await zkv.connect_async(zkv_cluster.address, timeout_s=20) as own:
            waiting = asyncio.create_task(own.wait("a", version=0, table=TABLE))
            await own.put("a", "1", table=TABLE)
            return await waiting

    assert asyncio.run(main())


@pytest.mark.release
@pytest.mark.timing  # beside other tests, the leader needs so long for these waits that it counts as failed
def test_waits_that_reach_their_deadline_together_return_false(client: zkv.Client, zkv_cluster: Cluster) -> None:
    async def main() -> list[object]:
        async with await zkv.connect_async(zkv_cluster.address, timeout_s=20) as own:
            waits = [own.wait(f"idle/{number}", version=0, table=TABLE, timeout_s=6) for number in range(10_000)]
            return await asyncio.gather(*waits, return_exceptions=True)

    assert set(asyncio.run(main())) == {False}
