"""A page that was fetched ahead fails in an outage that has ended when the consumer needs the page."""

import asyncio
from collections.abc import Iterator

import pytest

import zkv
from tests.client.fake_server import FakeServer
from tests.core.client.fake_shards import REQUEST_LOST
from zkv.core.client.scan import must_fetch_again
from zkv.core.shard.commands import ScanGroup
from zkv.core.shard.request_groups import Group
from zkv.core.shardmap.messages import Partitioner

ROWS = {b"a": b"1", b"b": b"2", b"c": b"3"}
TIMEOUT_S = 0.7


@pytest.fixture
def server() -> Iterator[FakeServer]:
    """It answers no request for a page after the first."""

    def fault(address: str, group: Group) -> str | None:
        return REQUEST_LOST if isinstance(group, ScanGroup) and group.start else None

    with FakeServer(partitioner=Partitioner.RANGE, shards=1) as server:
        with zkv.connect(server.coordinator) as client:
            client.mput(ROWS)
        server.fault = fault
        yield server


def test_scan_asks_for_the_page_again(server: FakeServer) -> None:
    with zkv.connect(server.coordinator) as client:
        rows = client.scan(page_size=1, timeout_s=TIMEOUT_S)
        first = next(rows)
        with pytest.raises((zkv.Timeout, zkv.Unavailable)):  # after the page that was fetched ahead
            next(client.scan("b", timeout_s=TIMEOUT_S))
        server.fault = lambda address, group: None
        assert dict([first, *rows]) == ROWS


@pytest.mark.release
def test_asyncio_scan_asks_for_the_page_again(server: FakeServer) -> None:
    async def main() -> dict[bytes, bytes]:
        async with await zkv.connect_async(server.coordinator) as client:
            rows = client.scan(page_size=1, timeout_s=TIMEOUT_S)
            first = await anext(rows)
            with pytest.raises((zkv.Timeout, zkv.Unavailable)):
                await anext(client.scan("b", timeout_s=TIMEOUT_S))
            server.fault = lambda address, group: None
            return dict([first, *[row async for row in rows]])

    assert asyncio.run(main()) == ROWS


def test_page_is_fetched_again_only_within_the_timeout_of_the_consumer() -> None:
    assert must_fetch_again(zkv.Timeout("late"), ahead_s=4, left_s=4)
    assert not must_fetch_again(zkv.Timeout("late"), ahead_s=0, left_s=0.001)
    assert not must_fetch_again(zkv.Timeout("late"), ahead_s=4, left_s=0)
    assert not must_fetch_again(zkv.SnapshotGone("gone"), ahead_s=4, left_s=4)
