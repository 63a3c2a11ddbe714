"""The waiters for a lock or a job are served in their order of arrival, also across processes."""

import asyncio
from contextlib import closing

import pytest

from tests.growth.cluster import CountedCluster, pass_time
from zkv.client.runners import run_async
from zkv.core.apps.queues.queue import WorkQueue
from zkv.core.apps.queues.settings import Policy, Surroundings
from zkv.core.client.lock_rules import LockState
from zkv.lab.sim.processes.operation import SimOperation
from zkv.testing.links.host_links import HostLink

pytestmark = pytest.mark.slow


class Line:
    """Waiters in three processes, for a lock that is held or a queue that is empty. `served` has their numbers."""

    def __init__(self, cluster: CountedCluster, kind: str) -> None:
        self.cluster, self.is_lock, self.served = cluster, kind == "lock", []
        self.processes = [cluster.new_client(f"worker{number}") for number in range(3)]
        self.rng = cluster.world.rng("test")
        cluster.run(self._prepare())

    async def _prepare(self) -> None:
        self.lock, self.queue = (
            self.cluster.client.lock("name", ttl_s=600),
            self.cluster.client.queue("name", table="q"),
        )
        await (self.lock.acquire() if self.is_lock else self.queue.counts())
        await pass_time(10)

    def _work(self, number: int, now_ms, rounds: int):
        lock = LockState(b"name", "default", 600, now_ms)
        around = Surroundings(now_ms, self.rng.random, self.rng.randbytes)
        queue = WorkQueue("name", "q", "json", Policy(600_000, 3, 0), around)
        for _ in range(rounds):
            held = yield from lock.acquire(self.rng.randbytes(8), None) if self.is_lock else queue.claim(None)
            self.served.append(number)
            yield from lock.release() if self.is_lock else held.ack(None)

    def join(self, number: int, seconds: float, rounds: int = 1, stall_ms=lambda: 0) -> None:
        client = self.processes[number % 3]
        steps = self._work(number, client.clock.now_ms, rounds)
        SimOperation(self.cluster.world, client, steps, lambda: 5_000, stall_ms)
        self.cluster.run(pass_time(seconds))

    def serve(self, count: int, seconds: float) -> list[int]:
        async def give() -> None:
            if self.is_lock:
                await self.lock.release()
            for _ in range(count):
                if not self.is_lock:
                    await self.queue.put("job")
                await pass_time(seconds)

        self.cluster.run(give())
        return self.served


@pytest.fixture(params=["lock", "queue"])
def line(request: pytest.FixtureRequest):
    with closing(CountedCluster(("redis",))) as cluster:
        yield Line(cluster, request.param)


@pytest.mark.parametrize("round_trip_ms", [2, 150])
def test_waiter_that_comes_again_overtakes_nobody(line: Line, round_trip_ms: int) -> None:
    line.cluster.network.shape(HostLink(round_trip_ms))
    for number in range(7):
        line.join(number, 2, rounds=2)
    assert line.serve(14, 1.5) == 2 * [*range(7)]


def test_many_dead_waiters_cost_about_a_second_together(line: Line) -> None:
    stall_ms = [0]
    for number in range(30):
        line.join(number, 0.1, stall_ms=(lambda: 0) if number in (20, 29) else lambda: stall_ms[0])
    stall_ms[0] = None
    assert line.serve(2, 0.75) == [20, 29]


def test_cancelled_waiter_delays_nobody(line: Line) -> None:
    async def give_up() -> None:
        waiting = line.cluster.client.lock("name").acquire(wait_s=60) if line.is_lock else line.queue.claim()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(waiting, 2)

    line.cluster.run(give_up())
    line.join(0, 0.5)
    assert line.serve(1, 0.2) == [0]


@pytest.mark.parametrize("line", ["lock"], indirect=True)
@pytest.mark.parametrize("second_wait_s", [0.5, 60])
def test_both_calls_of_one_owner_are_woken(line: Line, second_wait_s: float) -> None:
    async def wait_twice() -> None:
        calls = []
        for wait_s in (60, second_wait_s):
            lock = LockState(b"name", "default", 600, line.processes[0].clock.now_ms)
            steps = lock.acquire(b"owner", wait_s, may_hold=True)
            calls.append(asyncio.ensure_future(run_async(line.cluster.client.ask, steps)))
            await pass_time(2)
        await line.lock.release()
        assert await asyncio.wait_for(asyncio.gather(*calls), 1) == [True, second_wait_s == 60]

    line.join(0, 0.5)
    line.cluster.run(wait_twice())


@pytest.mark.parametrize("line", ["lock"], indirect=True)
def test_free_lock_is_taken_however_short_the_wait(line: Line) -> None:
    for wait_s in (0, 0.0001, 0.001, 0.05, 0.2):
        lock = line.cluster.client.lock(f"free{wait_s}")
        line.cluster.run(lock.acquire(wait_s=wait_s))
        assert lock.token
