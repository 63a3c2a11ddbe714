"""Scripts and transactions that need many rows pause for their loads."""

import asyncio

import pytest

from zkv.errors import Unavailable
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.commands.scripts.worker_handles import LocalWorker, WorkerProcess
from zkv.gateway.redis.engine.attempts import Attempts
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.pauses import can_pause
from zkv.gateway.redis.protocol.replies import RedisError
from zkv.gateway.redis.server.service import RedisServer

JOBS = [f"{number:030}" for number in range(400)]
DRAIN = "local n = 0 while type(redis.pcall(ARGV[1], KEYS[1])) == 'string' do n = n + 1 end return n"


@pytest.fixture(params=[LocalWorker, pytest.param(WorkerProcess, marks=pytest.mark.slow)])
def server(request, rows, loop):
    server = RedisServer(rows, 6379, Channels(), new_worker=request.param)
    yield server
    server.lua.pool.close()
    loop.run_until_complete(asyncio.sleep(0))


@pytest.fixture(autouse=True)
def runs(remote, monkeypatch):
    """Fills the list `jobs`, and gets an item for each later run."""
    monkeypatch.setattr(limits, "PAGE_BYTES", 200)
    remote("RPUSH", "jobs", *JOBS)
    runs, run = [], Attempts._run
    monkeypatch.setattr(Attempts, "_run", lambda self: runs.append(1) or run(self))
    return runs


def in_first_pause(rows, action):
    async def between():
        if can_pause():
            del rows.between
            await action()

    rows.between = between


@pytest.mark.interpreted
@pytest.mark.parametrize("pop", ["LPOP", "RPOP"])
def test_script_pauses_and_reads_ahead(redis, rows, runs, pop):
    pages = len(rows.rows)
    assert redis("EVAL", DRAIN, 1, "jobs", pop) == len(JOBS)
    assert len(runs) == limits.RESTARTS_MAX + 1
    assert rows.loads < pages / 2


@pytest.mark.interpreted
def test_transaction_pauses(redis, runs):
    redis("MULTI")
    for _ in JOBS:
        redis("LPOP", "jobs")
    assert redis("EXEC") == [job.encode() for job in JOBS]
    assert 0 < len(runs) <= limits.RESTARTS_MAX + 2


@pytest.mark.interpreted
def test_chain_of_keys_needs_few_runs(redis, remote, runs):
    remote("MSET", *[word for number in range(300) for word in (number, number + 1)])
    follow = "local at = 0 while redis.call('EXISTS', at) == 1 do at = redis.call('GET', at) end return at"
    assert redis("EVAL", follow, 0) == b"300"
    assert 0 < len(runs) < 20


@pytest.mark.parametrize("error", [Unavailable("no leader"), RedisError("ERR too much")])
def test_script_cannot_catch_the_error_of_a_load(redis, rows, error):
    async def fail():
        raise error

    in_first_pause(rows, fail)
    assert redis("EVAL", DRAIN, 1, "jobs", "LPOP").startswith(("LOADING", "ERR too much"))
    assert redis("LLEN", "jobs") == len(JOBS)


def test_change_during_a_pause_leads_to_a_reservation(redis, remote, rows):
    in_first_pause(rows, lambda: asyncio.create_task(remote.ask("RPOP", "jobs")))
    assert redis("EVAL", DRAIN, 1, "jobs", "LPOP") == len(JOBS) - 1
    assert rows.passed
    assert not rows.reserved


def test_paused_read_shows_one_moment(redis, remote, rows):
    change = "redis.call('LSET', 'jobs', 0, 'new') redis.call('LSET', 'jobs', -1, 'new')"
    read = "local all = {} for at = 0, 399 do all[at] = redis.call('LINDEX', KEYS[1], at) end return {all[0], all[399]}"
    in_first_pause(rows, lambda: asyncio.create_task(remote.ask("EVAL", change, 0)))
    assert redis("EVAL_RO", read, 1, "jobs") == [b"new", b"new"]


def test_paused_script_can_be_cancelled(redis, other, rows):
    in_first_pause(rows, lambda: running.cancel() and asyncio.Event().wait())
    running = redis.start("EVAL", DRAIN, 1, "jobs", "LPOP")
    with pytest.raises(asyncio.CancelledError):
        redis.finish(running)
    assert other("EVAL", DRAIN, 1, "jobs", "LPOP") == len(JOBS)
