"""Common mistakes with the Python client get a message that names them."""

import asyncio
import socket
import threading
from collections.abc import Iterator
from contextlib import suppress

import pytest

import zkv
from tests.client.fake_server import FakeServer


@pytest.fixture(scope="module")
def server() -> Iterator[FakeServer]:
    with FakeServer() as server:
        yield server


def test_delete_range_refuses_a_start_that_looks_like_a_prefix(server: FakeServer) -> None:
    async def delete(*, by_handle: bool) -> None:
        async with await zkv.connect_async(server.coordinator) as client:
            await (client.table("default") if by_handle else client).delete_range("user:")

    with zkv.connect(server.coordinator) as client:
        table = client.table("default")
        client.mput({"user:1": "Ada", "visits": "7"})
        for call in (
            lambda: table.delete_range("user:"),
            lambda: client.delete_range("user:"),
            lambda: asyncio.run(delete(by_handle=True)),
            lambda: asyncio.run(delete(by_handle=False)),
        ):
            with pytest.raises(zkv.InvalidRequest, match="prefix=KEY"):
                call()
        assert table.delete_range("visits", None) == client.delete_range(start="user:") == 1


def test_scan_that_starts_at_the_name_of_a_table_is_refused(server: FakeServer) -> None:
    async def scan() -> None:
        async with await zkv.connect_async(server.coordinator) as client:
            assert [row async for row in client.scan("default")] == []

    with zkv.connect(server.coordinator) as client:
        for call in (lambda: list(client.scan("default")), lambda: asyncio.run(scan())):
            with pytest.raises(zkv.InvalidRequest, match="write `table='default'` to read it"):
                call()


def test_other_scans_run_and_do_not_ask_for_the_map(server: FakeServer) -> None:
    with zkv.connect(server.coordinator) as client:
        requests = client._io.map_cache._requested
        scans = [
            client.scan("no-table"),
            client.scan(b"default"),
            client.scan(start="default"),
            client.scan("default", "e"),
            client.scan("default", end="e"),
            client.scan("default", table="default"),
            client.table("default").scan("default"),
        ]
        assert [list(scan) for scan in scans] == [[]] * len(scans)
        assert client._io.map_cache._requested == requests


def test_value_of_another_type_is_pointed_to_a_codec() -> None:
    with pytest.raises(zkv.InvalidRequest, match=r'not dict; .*`client.table\(NAME, codec="json"\)`'):
        zkv.requests.put("a", {"name": "Ada"})


@pytest.mark.parametrize(
    ("address", "text"),
    [
        ("localhost", "not 'localhost': it has no port; nothing was written; add it, as in localhost:7400"),
        ("[::1]", "it has no port; nothing was written; add it, as in [::1]:7400"),
        ("7400", "not '7400': it has no host; nothing was written; add it, as in 127.0.0.1:7400"),
        ("http://127.0.0.1:7480/", "http:// is for the clients of a gateway"),
        ("redis://ann:secret@host:6379", "redis:// is for the clients of a gateway"),
        ("mongodb://ann:secret@one:27017,two:27017", "mongodb:// is for the clients of a gateway"),
    ],
)
def test_wrong_form_of_an_address_is_named(address: str, text: str) -> None:
    with pytest.raises(zkv.InvalidRequest) as caught:
        zkv.connect(address)
    assert text in str(caught.value)
    assert "secret" not in str(caught.value)


def refuse_as_http(listener: socket.socket) -> None:
    with suppress(OSError):  # the test has closed the port
        while True:
            with listener.accept()[0] as connection:
                connection.recv(100)
                connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")


@pytest.mark.slow
@pytest.mark.parametrize("replies", [True, False], ids=["as the console", "as Redis and MongoDB"])
def test_port_of_another_protocol_is_told_from_a_closed_one(replies: bool) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        if replies:
            threading.Thread(target=refuse_as_http, args=(listener,), daemon=True).start()
        with pytest.raises(zkv.Unavailable) as caught:
            zkv.connect(address, timeout_s=2)
        with suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)  # ends `accept`
    assert f"{address} accepts connections, but does not answer as a coordinator or node" in caught.value.what
    assert "the console, Redis or MongoDB" in caught.value.advice
