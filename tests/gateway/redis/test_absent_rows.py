import asyncio

import pytest

from zkv.errors import Conflict
from zkv.gateway.redis.cluster.absence_checks import AbsentRows
from zkv.gateway.redis.protocol import limits


def checks_of(first, *later, existing=""):
    """The events of the transactions, and the result of each caller. The later ones call during the first check."""
    events = []

    async def run():
        is_sent = asyncio.Event()

        async def check(addresses):
            events.append("".join(addresses))
            is_sent.set()
            for _ in range(5):
                await asyncio.sleep(0)
            events.append("end")
            if existing in addresses:
                raise Conflict("a row exists")

        rows = AbsentRows(check)
        task = asyncio.create_task(rows.require(first))
        await is_sent.wait()
        return await asyncio.gather(task, *map(rows.require, later), return_exceptions=True)

    return events, asyncio.run(run())


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        (["ab", "ab"], ["ab", "end", "ab", "end"]),
        (["ac", "cd", "ae"], ["ab", "end", "acde", "end"]),
        (["cd"], ["ab", "cd", "end", "end"]),
    ],
)
def test_checks_of_a_key_do_not_overlap_and_begin_after_their_call(later, expected):
    assert checks_of("ab", *later) == (expected, [None] * (len(later) + 1))


def test_a_shared_check_has_a_limit(monkeypatch):
    monkeypatch.setattr(limits, "CHECKED_ROWS_MAX", 3)
    assert sorted(checks_of("ab", "ac", "ad", "ae")[0]) == ["ab", "acd", "ae", "end", "end", "end"]


def test_each_caller_of_a_check_gets_its_conflict():
    results = checks_of("ab", "ac", "ad", existing="d")[1]
    assert [type(one) for one in results] == [type(None), Conflict, Conflict]
