"""Runs a test that is a coroutine on an event loop."""

import asyncio
import functools


def in_loop(test):
    @functools.wraps(test)
    def run(*arguments, **named):
        asyncio.run(test(*arguments, **named))

    return run
