"""Pipelines that arrive during a commit share the next one."""

import asyncio

from zkv.errors import Unavailable
from zkv.gateway.redis.engine.shortcut.group_commit import WriteGroups
from zkv.gateway.redis.protocol import limits


class Client:
    def __init__(self):
        self.commits = []

    def ask(self, request, *, timeout_s):
        self.commits.append(({put.key: put.value for _, put in request.items}, asyncio.Future()))
        return self.commits[-1][1]


def test_waiting_pipelines_share_a_commit_and_its_error() -> None:
    async def run() -> None:
        groups = WriteGroups(client := Client(), "redis-0")
        first, second, third = (groups.write({key: b"1", b"both": key}, 10) for key in (b"a", b"b", b"c"))
        client.commits[0][1].set_result(None)
        await first
        await asyncio.sleep(0)
        assert [rows for rows, _ in client.commits[1:]] == [{b"b": b"1", b"c": b"1", b"both": b"c"}]
        client.commits[1][1].set_exception(error := Unavailable("no leader"))
        assert await asyncio.gather(second, third, return_exceptions=True) == [error, error]

    asyncio.run(run())


def test_group_is_sent_when_it_is_full_or_the_commit_before_hangs(monkeypatch) -> None:
    monkeypatch.setattr(limits, "SHORTCUT_COMMANDS_MAX", 3)

    async def run() -> None:
        groups = WriteGroups(client := Client(), "redis-0")
        for key in (b"a", b"b", b"c"):
            groups.write({key: b"", key * 2: b""}, 10)
        assert len(client.commits) == 2
        async with asyncio.timeout(60):
            while len(client.commits) < 3:
                await asyncio.sleep(0.001)
        assert [[*rows] for rows, _ in client.commits] == [[b"a", b"aa"], [b"b", b"bb"], [b"c", b"cc"]]

    asyncio.run(run())
