"""The asyncio client: many tasks, cancelled calls, closing."""

import asyncio
import gc
import time
from collections.abc import Iterator

import pytest
import uvloop

import zkv
from tests.client.fake_server import FakeServer
from tests.core.client.fake_shards import REQUEST_LOST
from zkv.core.client import loop_shortcuts
from zkv.core.shard.commands import ScanGroup, WriteGroup
from zkv.core.shard.request_groups import Group
from zkv.net.clock import now_ms
from zkv.testing.ports import ClaimedPorts


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with FakeServer() as server:
        yield server


def test_concurrent_tasks_share_messages(server: FakeServer) -> None:
    async def work() -> list[int]:
        async with await zkv.connect_async(server.coordinator) as client:

            async def one() -> list[int]:
                return [await client.increment("shared") for _ in range(20)]

            return [total for part in await asyncio.gather(*[one() for _ in range(200)]) for total in part]

    assert sorted(asyncio.run(work())) == list(range(1, 4_001))
    assert server.frames < 1_000


def test_client_works_with_uvloop(server: FakeServer) -> None:
    """Web servers often use this event loop."""

    async def work() -> int:
        async with await zkv.connect_async(server.coordinator) as client:
            await asyncio.gather(*[client.increment("shared") for _ in range(20)])
            await asyncio.sleep(0)
            return await client.increment("shared")

    assert uvloop.run(work()) == 21


def test_task_resumes_before_next_send(server: FakeServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """Then its next request shares a frame with the requests that waited for the reply."""
    monkeypatch.setattr(loop_shortcuts, "BATCHING_MS", 60_000)

    async def work() -> str:
        async with await zkv.connect_async(server.coordinator) as client:
            steps: list[str] = []
            sockets = client._io._sockets
            receive, send = sockets.receive, sockets.send
            monkeypatch.setattr(sockets, "receive", lambda ready: (steps.append("receive"), receive(ready))[1])
            monkeypatch.setattr(sockets, "send", lambda now: (steps.append("send"), send(now))[1])
            client._io._shortcuts.note_batch(now_ms())
            await client.get("k")
            return steps[-1]

    assert asyncio.run(work()) == "receive"


def test_reply_arriving_during_send_is_processed_at_once(server: FakeServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """A send also reads what has arrived, without a signal of the descriptor. So the turn must check once more."""

    async def work() -> int:
        async with await zkv.connect_async(server.coordinator) as client:
            first, second = server.keys_in(1, 2)
            await client.get(first)
            monkeypatch.setattr(client._io, "_set_timer", lambda now: None)  # a timer would also find the reply
            client._io._timer.cancel()

            def fault(address: str, group: Group) -> str | None:
                if isinstance(group, WriteGroup) and group.operations[0].key == second:
                    return REQUEST_LOST
                time.sleep(0.03)  # the first reply leaves the server while the client sends the second request
                return None

            server.fault = fault
            answered = asyncio.ensure_future(client.put(first, b"v"))
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            original = client._io._sockets.send

            def slow_send(now: int) -> None:
                time.sleep(0.06)
                original(now)

            monkeypatch.setattr(client._io._sockets, "send", slow_send)
            lost = asyncio.ensure_future(client.put(second, b"v"))
            version = await asyncio.wait_for(answered, 10)
            lost.cancel()
            return version

    assert asyncio.run(work()) == 1


def test_client_works_after_cancelled_call(server: FakeServer) -> None:
    async def work() -> bytes | None:
        async with await zkv.connect_async(server.coordinator) as client:
            server.fault = lambda address, group: REQUEST_LOST if isinstance(group, WriteGroup) else None
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(client.put("k", "v"), 0.05)
            server.fault = lambda address, group: None
            await client.put("k", "w")
            return await client.get("k")

    assert asyncio.run(work()) is not None


def test_scan_continues_after_cancelled_anext(server: FakeServer) -> None:
    async def work() -> int:
        async with await zkv.connect_async(server.coordinator) as client:
            keys = server.keys_in(1, 1_500)
            for start in range(0, len(keys), 1_000):
                await client.mput(dict.fromkeys(keys[start : start + 1_000], b"v"))
            server.fault = lambda address, group: REQUEST_LOST if isinstance(group, ScanGroup) else None
            rows = client.scan()
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(rows), 0.05)
            server.fault = lambda address, group: None
            return len(keys) - len([key async for key, _ in rows])

    assert asyncio.run(work()) == 0


def test_scan_with_repeated_cancellation_completes(server: FakeServer) -> None:
    async def work() -> tuple[int, bool]:
        async with await zkv.connect_async(server.coordinator) as client:
            await client.mput(dict.fromkeys(server.keys_in(1, 100), b"v"))
            asked: list[Group] = []
            server.fault = lambda address, group: asked.append(group) if isinstance(group, ScanGroup) else None
            rows, found = client.scan(), 0
            for _ in range(100):
                waiting = asyncio.ensure_future(anext(rows))
                await asyncio.sleep(0)
                waiting.cancel()
                found += len(await asyncio.gather(waiting, return_exceptions=True)) if waiting.done() else 0
            return found + len([key async for key, _ in rows]), len(asked) < 50

    assert asyncio.run(work()) == (100, True)  # all rows, and hardly more page requests than pages


def test_abandoned_scan_logs_nothing(server: FakeServer, caplog: pytest.LogCaptureFixture) -> None:
    async def work() -> None:
        async with await zkv.connect_async(server.coordinator) as client:
            await client.mput(dict.fromkeys(server.keys_in(1, 1_000), b"v"))
            rows = client.scan()
            assert (await anext(rows))[1] == b"v"
            client.scan()  # never iterated

    asyncio.run(work())
    gc.collect()
    assert caplog.messages == []


def test_close_ends_call_in_flight(server: FakeServer) -> None:
    async def work() -> None:
        client = await zkv.connect_async(server.coordinator)
        await client.get("warm")
        server.fault = lambda address, group: REQUEST_LOST
        under_way = asyncio.ensure_future(client.put("k", "v"))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        await client.close()
        with pytest.raises(zkv.Unavailable):
            await under_way
        with pytest.raises(zkv.InvalidRequest):
            await client.get("k")

    asyncio.run(work())


def test_unreachable_addresses_are_named_in_error() -> None:
    async def work(address: str) -> None:
        with pytest.raises(zkv.Unavailable, match=address):
            await zkv.connect_async(address, timeout_s=0.3)

    with ClaimedPorts(1) as claimed:
        asyncio.run(work(f"127.0.0.1:{claimed.ports[0]}"))
