"""Tasks keep their promises while nodes and workers are killed."""

import asyncio
from contextlib import ExitStack
from functools import partial

import pytest

from tests.worker import ledger
from tests.worker.processes import start_worker
from zkv.client.lazy import disconnect_all
from zkv.testing import Cluster

JOBS_IN_ROUND = 24
WITHIN_S = 120


async def outcome(number: int) -> tuple[int, float, float]:
    booking = await ledger.book.aio.job(str(number)).result(timeout_s=WITHIN_S)
    assert await ledger.confirm.aio.job(str(number)).result(timeout_s=WITHIN_S) == booking[0] == number
    return booking


async def book_among_kills(cluster: Cluster, stack: ExitStack) -> list[tuple[int, float, float]]:
    start = partial(start_worker, stack, "ledger", "--lease", "2", "--concurrency", "3", log=None)
    workers = [start(), start()]
    waiters = []
    for node, killed in (("node1", 1), ("node2", 2), ("node3", 1)):
        numbers = range(len(waiters), len(waiters) + JOBS_IN_ROUND)
        await asyncio.gather(*[ledger.book.aio.using(id=str(number)).enqueue(number) for number in numbers])
        waiters += [asyncio.create_task(outcome(number)) for number in numbers]
        await ledger.book.aio.job(str(numbers[4])).result(timeout_s=WITHIN_S)
        for _ in range(killed):
            workers.pop(0).kill()
        cluster.kill(node)
        workers += [start() for _ in range(killed)]
        await waiters[-10]
        await asyncio.to_thread(cluster.start, node)
    bookings = await asyncio.gather(*waiters)
    for number in ledger.TOGETHER:  # the killed workers must have kept no part of the limit
        await ledger.book.aio.using(id=str(number)).enqueue(number)
    return bookings + await asyncio.gather(*map(outcome, ledger.TOGETHER))


@pytest.mark.cluster
@pytest.mark.release
def test_effects_limits_ticks_and_results_outlast_kills(zkv_cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ZKV_ADDRESS", zkv_cluster.address)
    with ExitStack() as stack:
        stack.callback(disconnect_all)
        bookings = asyncio.run(book_among_kills(zkv_cluster, stack))
        counters = dict(ledger.app.client.scan())
        confirmed = sorted(one["number"] for one in ledger.app.collection("confirmed").find())
    assert confirmed == [*range(3 * JOBS_IN_ROUND), *ledger.TOGETHER]
    assert set(counters.values()) == {b"1"}
    assert sum(key.startswith(b"booked/") for key in counters) == len(bookings)
    assert any(key.startswith(b"tick/") for key in counters)
    at_once = [
        sum(other % 2 == number % 2 and began <= moment < ended for other, began, ended in bookings)
        for number, moment, _ in bookings
    ]
    assert max(at_once) == ledger.LIMIT
