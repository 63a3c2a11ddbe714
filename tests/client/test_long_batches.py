"""Long batches through the clients: generators, invalid rows, other tasks, cancellation."""

import asyncio
import threading
from collections.abc import Iterator
from typing import Any

import pytest

import zkv
from tests.client.fake_server import FakeServer
from tests.core.client.fake_shards import REQUEST_LOST
from zkv import limits
from zkv.client.future import ResultFuture
from zkv.core.shard.commands import WriteGroup
from zkv.core.shard.request_groups import Group

ROWS = {f"k{number}": f"v{number}" for number in range(200)}
INVALID: list[Any] = [ROWS | {"last": 7}, ROWS | {"": "v"}, {**ROWS, b"k0": "twice"}, list(ROWS.items())]


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeServer]:
    monkeypatch.setattr(limits, "BATCH_OPERATIONS_MAX", 10)
    monkeypatch.setattr(limits, "ROUND_ROWS_MAX", 40)
    with FakeServer() as server:
        yield server


def test_client_and_pipeline_take_long_batches(server: FakeServer) -> None:
    with zkv.connect(server.coordinator) as client:
        for rows in INVALID:
            with pytest.raises(zkv.InvalidRequest):
                client.mput(rows)
        assert not server.effects
        table = client.table("default", codec="text")
        assert list(table.mput(ROWS)) == list(ROWS)
        assert table.mget(key for key in ROWS) == ROWS
        with client.pipeline() as many:
            assert list(many.mdelete([*ROWS, *ROWS]).result().values()) == [True] * len(ROWS)


def test_asyncio_client_takes_long_batches(server: FakeServer) -> None:
    async def work() -> None:
        async with await zkv.connect_async(server.coordinator) as client:
            for rows in INVALID:
                with pytest.raises(zkv.InvalidRequest):
                    await client.mput(rows=rows)
            with pytest.raises(zkv.InvalidRequest):
                await client.mdelete("one key of many letters")
            assert not server.effects
            table = client.table("default", codec="text")
            assert list(await table.mput(ROWS)) == list(ROWS)
            assert await table.mget(key for key in [*ROWS, "none"]) == ROWS
            assert await client.mget(key for key in ["k1"]) == {b"k1": b"v1"}
            assert await client.mget(iter(())) == {}
            assert await table.mdelete([*ROWS, *ROWS]) == dict.fromkeys(ROWS, True)

    asyncio.run(work())
    assert len(server.effects) == 2 * len(ROWS)


def test_other_tasks_run_while_keys_are_prepared_and_can_cancel_the_call(server: FakeServer) -> None:
    async def work() -> None:
        async with await zkv.connect_async(server.coordinator) as client:
            keys = iter(ROWS)
            task = asyncio.create_task(client.mdelete(keys))
            await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            assert len(list(keys)) == len(ROWS) - 20

    asyncio.run(work())
    assert not server.effects


def test_cancelled_batch_sends_no_further_round(server: FakeServer) -> None:
    async def work() -> None:
        async with await zkv.connect_async(server.coordinator) as client:
            loop, task = asyncio.get_running_loop(), asyncio.create_task(client.mput(ROWS))
            ended = threading.Event()
            task.add_done_callback(lambda _: ended.set())

            def cancel(address: str, group: Group) -> None:
                loop.call_soon_threadsafe(task.cancel)
                ended.wait(20)  # an earlier reply could start the next round before the task has ended

            server.fault = cancel
            await asyncio.wait([task])
            while client._io._sockets.router.unfinished:
                await client.get("turn")

    asyncio.run(work())
    assert len(server.effects) == 40


def test_interrupted_batch_sends_no_further_round(server: FakeServer, monkeypatch: pytest.MonkeyPatch) -> None:
    futures: list[ResultFuture[object]] = []

    def interrupt(future: ResultFuture[object]) -> None:
        futures.append(future)
        raise KeyboardInterrupt

    with zkv.connect(server.coordinator) as client:
        server.fault = lambda address, group: REQUEST_LOST if isinstance(group, WriteGroup) else None
        monkeypatch.setattr(ResultFuture, "result", interrupt)
        with pytest.raises(KeyboardInterrupt):
            client.mput(ROWS)
        server.fault = lambda address, group: None
        assert isinstance(futures[0].error(), zkv.Unavailable)
    assert len(server.effects) <= 40
