"""One HTTP connection: order of responses, back pressure, errors and time limits."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable

import pytest

from tests.gateway.http.connections import connect, settle
from zkv.errors import Overloaded
from zkv.gateway.http import limits
from zkv.gateway.http.connection import Answer, Pending
from zkv.gateway.http.limits import UNANSWERED_MAX
from zkv.gateway.http.messages import Request, Response
from zkv.net import machine

GET = b"GET /%d HTTP/1.1\r\nHost: h\r\n\r\n"


def run(test: Callable[[], Awaitable[None]]) -> None:
    asyncio.run(test())  # type: ignore[arg-type]  # a coroutine


class Slow:
    """Answers when the test says so, with the path."""

    def __init__(self) -> None:
        self.futures: list[asyncio.Future[str]] = []

    def __call__(self, request: Request) -> Answer:
        future: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.futures.append(future)
        return Pending(future, lambda text: Response(200, request.path + text.encode()))


def test_responses_have_the_order_of_the_requests() -> None:
    async def test() -> None:
        slow = Slow()
        connection, transport, _ = connect(slow)
        connection.data_received(GET % 1 + GET % 2 + GET % 3)
        await settle()
        for number in (2, 1):
            slow.futures[number].set_result("!")
        await settle()
        assert transport.written == b""
        slow.futures[0].set_result("!")
        await settle()
        assert transport.bodies == ["/1!", "/2!", "/3!"]

    run(test)


@pytest.mark.parametrize(("size", "most"), [(1, UNANSWERED_MAX), (70_000, 4)])
def test_requests_in_progress_are_bounded_and_few_if_responses_are_large(size: int, most: int) -> None:
    async def test() -> None:
        slow, count, in_progress = Slow(), 3 * most, []
        connection, transport, _ = connect(slow)
        connection.data_received(b"".join([GET % number for number in range(count)]))
        for number in range(count):
            await settle()
            in_progress.append(len(slow.futures) - number)
            slow.futures[number].set_result("x" * size)
        await settle()
        assert max(in_progress) == most
        assert transport.bodies == [f"/{number}" + "x" * size for number in range(count)]

    run(test)


def test_a_client_that_does_not_read_gets_no_further_parts_of_a_stream() -> None:
    sent = []

    async def parts() -> AsyncGenerator[bytes]:
        for number in range(4):
            sent.append(number)
            yield b"%d\n" % number

    async def test() -> None:
        connection, transport, _ = connect(lambda request: Response(200, stream=parts()))
        connection.data_received(GET % 1)
        connection.pause_writing()
        await settle()
        assert sent == [0]
        connection.resume_writing()
        await settle()
        assert transport.written.endswith(b"\r\n\r\n2\r\n0\n\r\n2\r\n1\n\r\n2\r\n2\n\r\n2\r\n3\n\r\n0\r\n\r\n")
        connection.data_received(GET % 2)  # the connection goes on
        await settle()
        assert len(transport.bodies) == 2

    run(test)


def test_writes_keep_their_place_among_other_requests() -> None:
    async def test() -> None:
        slow = Slow()
        connection, transport, _ = connect(slow)
        connection.data_received(
            GET % 1 + GET % 2 + b"DELETE /3 HTTP/1.1\r\nHost: h\r\n\r\n" * 2 + GET % 4 + b"nonsense\r\n"
        )
        await settle()
        for begun, answered in ((2, 0), (2, 1), (3, 2), (4, 3), (5, 4)):
            assert (len(slow.futures), len(transport.bodies)) == (begun, answered)
            slow.futures[answered].set_result("")
            await settle()
        assert transport.bodies[:5] == ["/1", "/2", "/3", "/3", "/4"]
        assert "400 Bad Request" in transport.written.decode()
        assert transport.is_closed

    run(test)


def test_many_pipelined_writes_need_no_deep_stack() -> None:
    async def test() -> None:
        connection, transport, _ = connect(lambda request: Response(200, b"x"))
        connection.data_received(b"PUT / HTTP/1.1\r\nHost: h\r\n\r\n" * 10_000)
        while connection.held_bytes:
            await settle()
        assert transport.bodies == ["x"] * 10_000

    run(test)


def test_head_gets_the_headers_and_close_is_obeyed() -> None:
    async def test() -> None:
        connection, transport, _ = connect(lambda request: Response(200, b"body"))
        connection.data_received(
            b"HEAD / HTTP/1.1\r\nHost: h\r\n\r\nGET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n"
        )
        await settle()
        head, full = transport.written.decode().split("HTTP/1.1 ")[1:]
        assert "Content-Length: 4" in head
        assert (head[-4:], full[-4:]) == ("\r\n\r\n", "body")
        assert "Connection: close" in full
        assert transport.is_closed

    run(test)


def test_http_10_clients_can_keep_the_connection() -> None:
    async def test() -> None:
        connection, transport, _ = connect(lambda request: Response(200, b"body"))
        connection.data_received(b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
        assert "Connection: keep-alive\r\n" in transport.written.decode()
        connection.data_received(b"GET / HTTP/1.0\r\n\r\n")
        assert "Connection: close\r\n" in transport.written.decode()
        assert transport.is_closed

    run(test)


def test_continue_is_sent_in_the_order_of_the_responses() -> None:
    async def test() -> None:
        slow = Slow()
        connection, transport, _ = connect(slow)
        connection.data_received(
            GET % 1 + b"PUT / HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n"
        )
        await settle()
        assert transport.written == b""
        slow.futures[0].set_result("")
        await settle()
        assert transport.written.endswith(b"/1HTTP/1.1 100 Continue\r\n\r\n")

    run(test)


def test_errors_become_responses_and_bad_requests_end_the_connection() -> None:
    async def overloaded() -> Response:
        raise Overloaded("the queue is full", retry_ms=1_500)

    async def test() -> None:
        connection, transport, _ = connect(lambda request: overloaded())
        connection.data_received(GET % 1)
        await settle()
        assert "429 Too Many Requests" in transport.written.decode()
        assert "Retry-After: 2\r\n" in transport.written.decode()
        assert not transport.is_closed
        connection.data_received(b"nonsense\r\n\r\n")
        assert "400 Bad Request" in transport.written.decode()
        assert transport.is_closed

    run(test)


@pytest.mark.parametrize(
    ("data", "status"),
    [(b"", ""), (b"GET / HT", "408 Request Timeout"), (GET % 1, "200 OK")],
    ids=["idle", "half", "-"],
)
def test_connections_that_do_not_advance_are_closed(data: bytes, status: str) -> None:
    async def test() -> None:
        connection, transport, _ = connect(lambda request: Response(200))
        if data:
            connection.data_received(data)
        now_s = machine.monotonic_s()
        connection.check_times(now_s + 10)
        assert not transport.is_closed
        connection.check_times(now_s + 100)
        assert transport.is_closed
        assert status in transport.written.decode()

    run(test)


def test_a_request_ends_with_its_connection() -> None:
    async def test() -> None:
        slow = Slow()
        connection, _, _ = connect(slow)
        connection.data_received(GET % 1)
        connection.connection_lost(None)
        await settle()
        assert slow.futures[0].cancelled()

    run(test)


def test_a_client_that_has_sent_everything_gets_its_responses_but_not_forever() -> None:
    async def test() -> None:
        slow = Slow()
        connection, transport, _ = connect(slow)
        connection.data_received(GET % 1 + GET % 2)
        assert connection.eof_received()
        await settle()
        slow.futures[0].set_result("")
        await settle()
        assert (transport.bodies, transport.is_closed) == (["/1"], False)
        connection.check_times(machine.monotonic_s() + 10)
        assert transport.is_closed

    run(test)


def test_a_server_that_stops_does_not_wait_for_an_endless_stream() -> None:
    async def parts() -> AsyncGenerator[bytes]:
        yield b"part"
        await asyncio.get_running_loop().create_future()

    async def test() -> None:
        for endless in (True, False):
            connection, transport, _ = connect(
                lambda request, endless=endless: Response(200, stream=parts(), endless=endless)
            )
            connection.data_received(GET % 1)
            await settle()
            connection.finish()
            assert transport.is_closed == endless
            connection.connection_lost(None)

    run(test)


def test_a_head_that_arrives_byte_by_byte_has_a_time_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = [0.0]
    monkeypatch.setattr(machine, "monotonic_s", lambda: now_s[0])

    async def test() -> None:
        connection, transport, _ = connect(lambda request: Response(200))
        connection.data_received(b"GET /")
        while not transport.is_closed and now_s[0] < 2 * limits.HEAD_S_MAX:
            now_s[0] += 5
            connection.data_received(b"a")
            connection.check_times(now_s[0])
        assert transport.written.startswith(b"HTTP/1.1 408 ")

    run(test)


@pytest.mark.parametrize(
    ("start", "status"),
    [(b"GET /a HTTP/1.1\r\nPrefer: wait=30", b"503"), (b"PUT /v1/locks/a?ttl=1s&wait=1m HTTP/1.1", b"504")],
)
def test_a_server_that_stops_ends_requests_that_wait(start: bytes, status: bytes) -> None:
    async def test() -> None:
        connection, transport, _ = connect(Slow())
        connection.data_received(start + b"\r\nHost: h\r\n\r\n")
        connection.finish()
        await settle()
        assert (transport.written[9:12], transport.is_closed) == (status, True)

    run(test)
