"""A bug in work that runs in its own task is logged, and leaves no client without a reply."""

import asyncio

import pytest

from zkv.gateway import background
from zkv.gateway.redis.engine.command_batch import CommandBatch
from zkv.gateway.redis.engine.key_queues import KeyQueues
from zkv.net import machine


@pytest.mark.parametrize(("now_s", "due_s"), [(10.0, 10.5), (10.2, 10.5), (10.499, 11.0), (10.501, 11.0)])
def test_periodic_work_is_due_once_at_each_multiple_of_its_period(monkeypatch, now_s, due_s):
    monkeypatch.setattr(machine, "monotonic_s", lambda: now_s)
    assert now_s + background.until_multiple_s(0.5) == pytest.approx(due_s)


def test_work_begins_again_after_an_unexpected_error(monkeypatch, caplog):
    monkeypatch.setattr(background, "_PAUSE_S", 0.0)
    divisors = [1, 0]

    async def work():
        1 / divisors.pop()

    async def run():
        await background.keep_running("redis", work)

    asyncio.run(run())
    assert (divisors, ["redis: unexpected error" in line for line in caplog.messages]) == ([], [True])


def test_commands_that_wait_for_a_key_get_the_error_of_their_commit():
    async def commit(groups):
        raise KeyError("a bug")

    async def run():
        queues = KeyQueues(commit)
        await queues.lock("a")
        replies = queues.join("a", CommandBatch([], version=2))
        queues.release("a", None)
        await replies

    with pytest.raises(KeyError):
        asyncio.run(run())


def test_no_work_goes_on_after_one_of_its_group_was_cancelled():
    async def run():
        cancelled, other = asyncio.Future(), asyncio.Future()
        cancelled.cancel()
        async with asyncio.timeout(10):
            await background.run_together(cancelled, other)
        assert other.cancelled()

    asyncio.run(run())
