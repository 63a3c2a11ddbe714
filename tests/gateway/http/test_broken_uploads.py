"""A large PUT that stores nothing says why, frees its memory, and lets the shard delete its pieces at once."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from tests.gateway.connections.loops import in_loop
from tests.gateway.http.memory_gateway import Connection, MemoryCluster, MemoryGateway
from zkv import limits as core_limits
from zkv.budget import PROCESS
from zkv.core.client.request import NewUploadId
from zkv.core.shard.atomic_batch import EndUpload, PutPiece
from zkv.gateway.http import limits

HALF = bytes(300_000)


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch) -> list[type]:
    """The steps of uploads that the cluster has got."""
    seen: list[type] = []
    result = MemoryCluster._result

    def with_uploads(cluster: MemoryCluster, request: Any) -> object:
        if isinstance(request, NewUploadId):
            return 1
        if isinstance(step := getattr(request, "items", [None])[0], PutPiece | EndUpload):
            return seen.append(type(step))
        return result(cluster, request)

    monkeypatch.setattr(MemoryCluster, "_result", with_uploads)
    monkeypatch.setattr(core_limits, "PIECE_BYTES", 100_000)
    monkeypatch.setattr(limits, "BODY_BYTES_MAX", 1_000)
    return seen


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(5):
        while not condition():
            await asyncio.sleep(0)


def reset(gateway: MemoryGateway, connection: Connection) -> None:
    connection.close()


def close(gateway: MemoryGateway, connection: Connection) -> None:
    connection.protocol.eof_received()


def stop_gateway(gateway: MemoryGateway, connection: Connection) -> None:
    connection.protocol.finish()


def lose_race(gateway: MemoryGateway, connection: Connection) -> None:
    gateway.cluster.store(b"key", b"other")
    connection.protocol.data_received(HALF)


@pytest.mark.parametrize(("interrupt", "status"), [(reset, 0), (close, 400), (stop_gateway, 503), (lose_race, 412)])
@in_loop
async def test_upload_is_ended(steps: list[type], interrupt: Callable[..., None], status: int) -> None:
    gateway, used = MemoryGateway(), PROCESS.size
    connection = gateway.connect()
    connection.begin("PUT /v1/tables/default/keys/key", HALF, Content_Length=str(2 * len(HALF)), If_None_Match="*")
    await until(lambda: PutPiece in steps)
    interrupt(gateway, connection)
    if status:
        assert (await connection.reply()).status == status
        connection.close()
    await until(lambda: steps[-1] is EndUpload and PROCESS.size <= used)
    assert [value for _, value in gateway.cluster.rows.values()] == [b"other"] * (interrupt is lose_race)
