"""Blocked clients share one wait for each key, are served in order, and miss no element."""

import asyncio
from random import Random

import pytest

from tests.gateway.redis.conftest import RedisClient
from tests.gateway.redis.memory_rows import MemoryRows
from zkv.errors import Unavailable

QUEUES = [
    ("BLPOP none jobs 0", "RPUSH jobs job{0:02}"),
    ("BZPOPMIN jobs 0", "ZADD jobs {0} job{0:02}"),
    ("XREADGROUP GROUP g me COUNT 1 BLOCK 0 STREAMS stream >", "XADD stream * name job{0:02}"),
]


class WaitingRows(MemoryRows):
    """A wait ends only by a change, and not while `is_silent`. `waits` counts those in progress."""

    waits = 0
    is_silent = False

    async def wait(self, address, version, timeout_s):
        self.waits += 1
        try:
            while self.is_silent or not await super().wait(address, version, timeout_s):
                await self.between()
        finally:
            self.waits -= 1
        await self.between()
        return True


@pytest.fixture
def rows():
    return WaitingRows()


@pytest.fixture
def block(server, loop, redis):
    """A function that returns a new client and its task, once its command is blocked."""
    tasks, blocked = [], redis.session.executor.blocked

    def start(command):
        client, before = RedisClient(server, loop), len(blocked)
        tasks.append(client.start(*command.split()))
        while len(blocked) == before and not tasks[-1].done():
            redis("PING")
        return client, tasks[-1]

    redis("XGROUP", "CREATE", "stream", "g", "$", "MKSTREAM")
    yield start
    for task in asyncio.all_tasks(loop):
        task.cancel()
    while asyncio.all_tasks(loop):
        redis("PING")
    assert (len(blocked), blocked.by_key, blocked.ready) == (0, {}, {})


@pytest.mark.parametrize(("take", "add"), QUEUES)
def test_many_new_elements_go_to_the_clients_in_order_with_few_commits(block, remote, rows, take, add):
    workers = [block(take) for _ in range(50)]
    assert rows.waits == 1 + ("none" in take)
    before = rows.commits
    for command in ("MULTI", *map(add.format, range(40)), "EXEC"):
        remote(*command.split())
    for number, (client, task) in enumerate(workers[:40]):
        assert f"job{number:02}" in str(client.finish(task))
    assert rows.commits - before < 15


@pytest.mark.parametrize("turns", range(6))
@pytest.mark.parametrize(("take", "add"), QUEUES)
def test_an_element_passes_a_client_that_leaves(block, remote, loop, take, add, turns):
    (first, leaving), (second, staying) = block(take), block(take)

    async def race():
        await remote.ask(*add.format(0).split())
        for _ in range(turns):
            await asyncio.sleep(0)
        first.session.end_input()

    loop.run_until_complete(race())
    assert "job00" in str(first.finish(leaving) or second.finish(staying))


def test_a_client_that_finds_nothing_delays_no_client_that_wants_something_else(block, remote):
    remote("XGROUP", "CREATE", "stream", "ahead", 9)
    block("BLPOP jobs 0")
    block("XREAD BLOCK 0 STREAMS stream 9")
    block("XREADGROUP GROUP ahead me BLOCK 0 STREAMS stream >")
    served = [block(take) for take in (QUEUES[1][0], QUEUES[2][0], *["XREAD BLOCK 0 STREAMS stream $"] * 3)]
    remote("ZADD", "jobs", 1, "found")
    remote("XADD", "stream", 1, "name", "found")
    assert all("found" in str(client.finish(task)) for client, task in served)


def test_a_pop_that_has_joined_without_a_read_reads_before_it_times_out(block, remote, rows, loop, monkeypatch):
    began_s = loop.time()
    monkeypatch.setattr(loop, "time", lambda: began_s)
    block("BLPOP jobs 1")
    rows.is_silent = True
    remote("RPUSH", "jobs", "job")
    loads, (client, task) = rows.loads, block("BLPOP jobs 1")
    assert rows.loads == loads
    monkeypatch.setattr(loop, "time", lambda: began_s + 2)
    assert client.finish(task) == [b"jobs", b"job"]


def test_a_failed_wait_is_followed_by_a_read(block, remote, rows):
    async def fail(*_):
        raise Unavailable("the shard has no leader")

    rows.wait = fail
    client, task = block("BLPOP jobs 0")
    remote("RPUSH", "jobs", "job")
    assert client.finish(task) == [b"jobs", b"job"]


def test_blocked_claims_get_an_entry_when_it_becomes_idle(block, remote):
    taker, taking = block(QUEUES[2][0])
    block(QUEUES[2][0])
    claims = [block(f"XREADGROUP GROUP g {name} CLAIM 20 BLOCK 0 STREAMS stream >") for name in "ab"]
    remote("XADD", "stream", 1, "name", "job")
    taker.finish(taking)
    for deliveries, (client, task) in enumerate(claims, 1):
        [[_, [[entry, _, idle_ms, count]]]] = client.finish(task)
        assert (entry, idle_ms >= 20, count) == (b"1-0", True, deliveries)


@pytest.mark.parametrize("seed", range(10))
def test_each_element_is_taken_once_amid_timeouts_and_delays(block, redis, remote, rows, loop, seed):
    chance, taken = Random(seed), asyncio.Queue()

    async def delay():
        for _ in range(chance.choice((1, 1, 3, 9))):
            await asyncio.sleep(0)

    async def work(client, keys, timeout_s):
        while reply := await client.ask("BLPOP", *keys, timeout_s):
            taken.put_nowait(int(reply[1]))

    async def produce():
        workers = []
        for start in range(0, 60, 4):
            for keys, timeout_s in ((chance.choice(("a", "b", "ba")), chance.choice((0, 0.001))), ("ab", 0)):
                client = RedisClient(chance.choice((redis, remote)).server, loop)
                workers.append(loop.create_task(work(client, keys, timeout_s)))
            for first in (start, start + 2):
                await chance.choice((redis, remote)).ask("RPUSH", chance.choice("ab"), first, first + 1)
            assert sorted([await taken.get() for _ in range(4)]) == [*range(start, start + 4)]

    rows.between = delay
    loop.run_until_complete(produce())


def test_a_move_that_fails_leaves_the_element_to_the_next_client(block, remote):
    remote("SET", "string", 1)
    (first, failing), (second, moving) = (block(f"BRPOPLPUSH jobs {target} 0") for target in ("string", "list"))
    remote("RPUSH", "jobs", "job")
    assert (str(first.finish(failing))[:9], second.finish(moving)) == ("WRONGTYPE", b"job")


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("pop", ["BLPOP none jobs", "BZPOPMIN jobs", "BRPOPLPUSH jobs list"])
def test_only_a_pop_that_arrives_after_a_set_gets_wrongtype(block, remote, rows, loop, monkeypatch, pop, is_late):
    began_s = loop.time()
    monkeypatch.setattr(loop, "time", lambda: began_s)
    earlier = [block(f"{pop} {timeout_s}")[1] for timeout_s in (0, 1)]
    rows.is_silent = True
    remote("SET", "jobs", 1)
    later = [block(f"{pop} 1")[1] for _ in range(2)]
    rows.is_silent = is_late
    monkeypatch.setattr(loop, "time", lambda: began_s + 2 * is_late)
    for _ in range(30):
        remote("PING")
    assert [task.done() and task.result()[:10] for task in later] == [b"-WRONGTYPE"] * 2
    assert [task.done() and task.result() for task in earlier] == [False, is_late and b"*-1\r\n"]
