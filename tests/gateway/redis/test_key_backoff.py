"""Gateways take turns at a key that is never idle."""

import asyncio
from collections import Counter
from random import Random

import pytest

from zkv.gateway.redis.engine.key_backoff import KeyBackoff
from zkv.gateway.redis.protocol import limits
from zkv.net import machine

COMMIT_S = 0.002


def pauses(seconds, *, gap_s=0.0, has_conflicted=False):
    """The pauses of a gateway that commits one key again and again."""
    busy, now_s, found = KeyBackoff(), 0.0, []
    busy.committed("jobs", now_s, now_s, has_conflicted=has_conflicted)
    while now_s < seconds:
        pause_s = busy.pause_s("jobs", now_s + gap_s)
        found += [pause_s] if pause_s else []
        now_s += gap_s + pause_s + COMMIT_S
        busy.committed("jobs", now_s - COMMIT_S, now_s, has_conflicted=False)
    return found


def test_a_gateway_pauses_more_often_after_a_conflict():
    assert pauses(5.5) == pytest.approx([8 * COMMIT_S] * 5)
    assert 24 <= len(pauses(5.5, has_conflicted=True)) <= 26
    assert sum(pauses(100, has_conflicted=True)) < 2.5


def test_a_key_with_breaks_needs_no_pause():
    assert pauses(5, gap_s=9 * COMMIT_S, has_conflicted=True) == []


@pytest.mark.slow
def test_workers_of_two_gateways_both_get_jobs(redis, remote, rows, loop, clock, monkeypatch):
    """Each request takes a millisecond of `clock`. A pause lets the other gateway run until it has passed."""
    sleep, popped = asyncio.sleep, Counter()

    async def pause(seconds):
        end_s = clock.now_s + seconds
        await sleep(0)
        while clock.now_s < end_s:
            await sleep(0)

    async def time_passes():
        while True:
            clock.now_s += 0.000_1
            await sleep(0)

    async def work(name, client):
        while isinstance(await type(client)(client.server, loop).ask("RPOP", "jobs"), bytes):
            popped[name] += 1

    async def run():
        passing = asyncio.create_task(time_passes())
        await asyncio.gather(*[work(name, one) for name, one in enumerate((redis, remote)) for _ in range(4)])
        passing.cancel()

    monkeypatch.setattr(machine, "random", Random(0).random)  # the pauses after conflicts decide the shares
    monkeypatch.setattr(limits, "PAGE_BYTES", 100)
    monkeypatch.setattr(limits, "KEY_STREAK_S", 0.02)
    redis("RPUSH", "jobs", *[f"{number:040}" for number in range(600)])
    rows.between = lambda: pause(0.001)
    monkeypatch.setattr(asyncio, "sleep", pause)
    loop.run_until_complete(run())
    assert popped.total() == 600
    assert min(popped[0], popped[1]) > 150
