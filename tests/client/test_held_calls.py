"""The calls that an asyncio client holds back for the start of a changefeed."""

import asyncio
import socket
from collections.abc import Iterator

import pytest

import zkv
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.shard.commands import Delete

pytestmark = pytest.mark.rule(32)


@pytest.fixture
def address() -> Iterator[str]:
    """An address at which nothing answers."""
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{silent.getsockname()[1]}"


async def is_held(client: zkv.AsyncClient, table: str) -> bool:
    with pytest.raises((zkv.Timeout, zkv.Unavailable)) as caught:
        await client.put("k", "v", table=table, timeout_s=0.01)
    assert caught.value.effect == "none"
    return "changefeed" in caught.value.what


def test_call_waits_within_its_own_timeout_and_only_for_a_feed_of_its_table_without_begin(address: str) -> None:
    async def begin(client: zkv.AsyncClient) -> None:
        await client.watch(table="begun").begin()

    async def main() -> None:
        async with zkv.AsyncClient(address, timeout_s=60) as client:
            beginning = asyncio.create_task(begin(client))
            await asyncio.sleep(0)
            client.watch(table="watched")
            assert [await is_held(client, table) for table in ("begun", "watched", "other")] == [False, True, False]
            beginning.cancel()

    asyncio.run(main())


def test_commit_waits_only_if_it_has_a_key_of_the_watched_table(address: str) -> None:
    async def is_commit_held(client: zkv.AsyncClient, *tables: str) -> bool:
        with pytest.raises((zkv.Timeout, zkv.Unavailable)) as caught:
            await client.ask(commit_request([], [(table, Delete(b"k")) for table in tables]), timeout_s=0.01)
        return "changefeed" in caught.value.what

    async def main() -> None:
        async with zkv.AsyncClient(address, timeout_s=60) as client:
            client.watch(table="watched")
            assert await is_commit_held(client, "other", "watched")
            assert not await is_commit_held(client, "other")

    asyncio.run(main())


def test_close_ends_a_held_call(address: str) -> None:
    async def main() -> None:
        async with zkv.AsyncClient(address, timeout_s=60) as client:
            client.watch()
            writing = asyncio.create_task(client.put("k", "v"))
            await asyncio.sleep(0)
        with pytest.raises(zkv.Unavailable, match="before the call was sent"):
            await writing

    asyncio.run(main())
