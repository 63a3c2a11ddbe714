"""Coroutines that run by callbacks await the same things as tasks do."""

import asyncio

import pytest

from zkv.gateway.mongo.eager_coroutines import run_now


def test_coroutines_begin_at_once_and_continue_with_each_result():
    async def scenario():
        steps = []
        first, second, ended = (asyncio.get_running_loop().create_future() for _ in range(3))

        async def work():
            steps.append(await first)
            await asyncio.sleep(0)
            with pytest.raises(ValueError, match="second"):
                await second
            steps.append(await asyncio.to_thread(lambda: "thread"))
            ended.set_result(None)

        first.set_result("first")
        run_now(work())
        assert steps == ["first"]
        second.set_exception(ValueError("second"))
        await asyncio.wait_for(ended, 30)
        assert steps == ["first", "thread"]

    asyncio.run(scenario())


def test_a_coroutine_that_does_not_wait_ends_within_the_call():
    async def scenario():
        done = []

        async def work():
            done.append(True)

        run_now(work())
        assert done

    asyncio.run(scenario())
