"""Lone requests of the asyncio client leave at once. The router adopts them if their first attempt does not succeed."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator

import pytest

import zkv
from tests.client.fake_server import FakeServer
from tests.core.client.fake_shards import REPLY_LOST, REQUEST_LOST
from zkv import requests
from zkv.client.aio import call_of
from zkv.client.runners import submit
from zkv.core.client import loop_shortcuts
from zkv.core.client.request import WRITE, KeyRequest
from zkv.core.client.shortcut import IDS_PER_SHORTCUT
from zkv.core.client.steps import Together
from zkv.core.shard.commands import MAJORITY, Put, WriteGroup


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with FakeServer() as server:
        yield server


def run(server: FakeServer, work: Callable[[zkv.AsyncClient], Awaitable[None]]) -> None:
    async def connected() -> None:
        async with await zkv.connect_async(server.coordinator) as client:
            is_short = False
            while not is_short:
                read = client.ask(requests.get("k"))
                is_short = bool(client._io._shortcuts.open)
                await read
            while client._io._sending is not None:
                await asyncio.sleep(0)
            await work(client)

    asyncio.run(connected())


@pytest.mark.usefixtures("long_attempts")
def test_single_requests_take_the_shortcut_in_one_session(server: FakeServer) -> None:
    groups: list[WriteGroup] = []

    async def work(client: zkv.AsyncClient) -> None:
        server.fault = lambda address, group: groups.append(group)
        assert [await client.increment("k") for _ in range(50)] == [*range(1, 51)]

    run(server, work)
    short = [group for group in groups if group.id > IDS_PER_SHORTCUT]
    assert len(short) >= 45
    assert len({group.client for group in short}) == 1


@pytest.mark.parametrize("fault", [REQUEST_LOST, REPLY_LOST])
@pytest.mark.slow
def test_router_repeats_a_short_write_without_a_reply_once(server: FakeServer, fault: str) -> None:
    async def work(client: zkv.AsyncClient) -> None:
        server.fault = lambda address, group: None if group.retry else fault
        assert await client.increment("k") == 1
        server.fault = lambda address, group: None
        assert await client.increment("k") == 2

    run(server, work)


def test_close_does_not_deny_the_effect_of_a_short_write(server: FakeServer) -> None:
    async def work(client: zkv.AsyncClient) -> None:
        server.fault = lambda address, group: REPLY_LOST
        outcomes: list[object] = []
        call_of(client)(requests.put("k", "v"), 5_000, outcomes.append)
        assert client._io._shortcuts.open
        await client.close()
        assert [(type(one), one.effect) for one in outcomes] == [(zkv.Unavailable, "unknown")]

    run(server, work)


def test_many_callbacks_have_few_sessions_and_frames(server: FakeServer) -> None:
    groups: list[WriteGroup] = []

    async def work(client: zkv.AsyncClient) -> None:
        server.fault = lambda address, group: groups.append(group)
        results = [asyncio.get_running_loop().create_future() for _ in range(200)]
        for result in results:
            call_of(client)(requests.increment("k"), 5_000, result.set_result)
        assert sorted(await asyncio.gather(*results)) == [*range(1, 201)]

    run(server, work)
    assert len({group.client for group in groups}) == loop_shortcuts.CALLS_MAX + 1
    assert len(groups) < 50


@pytest.mark.parametrize("item", ["no operation", Put(b"k", object())])
def test_malformed_lone_request_fails_alone(server: FakeServer, item: object) -> None:
    async def work(client: zkv.AsyncClient) -> None:
        request = KeyRequest(WRITE, "default", MAJORITY, (item,), lambda raw, reply: raw, 10)
        assert not client._io._sockets.send_shortcut(request, None, 10**15, 10**14, 1)
        assert (request.deadline_ms, client._io._shortcuts.open) == (0, {})
        assert await client.increment("k") == 1

    run(server, work)


@pytest.mark.parametrize(
    "event", ["none", "new leader", "cancelled", "closed", pytest.param("stopped", marks=pytest.mark.slow)]
)
def test_reads_of_a_step_take_the_shortcut_and_survive(server: FakeServer, event: str) -> None:
    keys = server.keys_in(1, 3)
    leader, follower = server.leader_address(1), server.shards[2].info.leader_member().node

    async def work(client: zkv.AsyncClient) -> None:
        def read() -> Awaitable[list[object]]:
            return submit(client.ask, Together([*map(requests.get, keys)]))

        await client.mput({key: key for key in keys})
        shortcuts = client._io._shortcuts
        while client._io._sending is not None:
            await asyncio.sleep(0)
        if event in ("new leader", "stopped"):
            server.run_in_thread(lambda: server.set_leader(1, follower, publish=False))
        if event == "stopped":
            server.silent.add(leader)
        shortcuts.batching_until_ms = 0
        results = read()
        client._io._sending.cancel()
        client._io._send_reads()  # at once, so that no turn of the router comes first
        assert len(shortcuts.open) == len(keys)
        if event == "closed":
            await client.close()
            assert [*map(type, await results)] == [zkv.Unavailable] * len(keys)
            return
        if event == "stopped":
            server.stop_node(leader)
        if event == "cancelled":
            results.cancel()
            with pytest.raises(asyncio.CancelledError):
                await results
            results = read()
        assert await results == keys
        assert (shortcuts.open, shortcuts._adopted) == ({}, {})

    run(server, work)
