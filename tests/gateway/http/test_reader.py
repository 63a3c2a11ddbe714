"""Requests from bytes, in any pieces and within limits."""

import random

import pytest

from tests.fuzz.gateways.mutations import damaged
from zkv.gateway.connections.connection import CHUNK_BYTES
from zkv.gateway.http.limits import BODY_BYTES_MAX, HEAD_BYTES_MAX
from zkv.gateway.http.messages import Request
from zkv.gateway.http.request_reader import Refused, RequestReader

PIPELINED = (
    b"PUT /a?w=1 HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\nabc"
    b"PUT /b HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nde\r\n1\r\nf\r\n0\r\n\r\n"
    b"GET /c HTTP/1.1\r\nHost: h\r\nX-A: 1\r\nx-a: 2\r\nConnection: close\r\n\r\n"
    b"GET /after-the-last HTTP/1.1\r\n\r\n"
)
CHUNKS = b"PUT / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n"


def read(data: bytes, size: int = CHUNK_BYTES) -> RequestReader:
    reader = RequestReader()
    for start in range(0, len(data), size):
        reader.feed(data[start : start + size])
    return reader


def requests_of(data: bytes, size: int = CHUNK_BYTES) -> list[Request]:
    return [request for request, _ in read(data, size).requests]


@pytest.mark.parametrize("size", [1, 7, 64, CHUNK_BYTES])
def test_pipelined_requests_are_read_from_pieces_of_any_size(size: int) -> None:
    requests = requests_of(PIPELINED, size)
    assert [(request.method, request.target, request.body) for request in requests] == [
        ("PUT", b"/a?w=1", b"abc"),
        ("PUT", b"/b", b"def"),
        ("GET", b"/c", b""),
    ]
    assert [request.keep_alive for request in requests] == [True, True, False]
    assert requests[2].header(b"x-a") == "1, 2"


def test_http_10_closes_unless_the_client_asks_for_more() -> None:
    requests = requests_of(b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\nGET / HTTP/1.0\r\n\r\n")
    assert [(request.is_http_10, request.keep_alive) for request in requests] == [(True, True), (True, False)]


def test_an_offer_of_another_protocol_is_ignored() -> None:
    offer = b"GET /a HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"
    assert [request.target for request in requests_of(offer + b"GET /b HTTP/1.1\r\nHost: h\r\n\r\n")] == [
        b"/a",
        b"/b",
    ]


@pytest.mark.parametrize("size", [1, 9, CHUNK_BYTES])
@pytest.mark.parametrize(
    "body", [b"Content-Length: 3\r\n\r\nabc", b"Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"]
)
def test_a_request_that_offers_another_protocol_keeps_its_body(body: bytes, size: int) -> None:
    offer = b"PUT /a HTTP/1.1\r\nHost: h\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings:\r\n"
    found = [(one.method, one.target, one.body, one.header(b"host")) for one in requests_of((offer + body) * 2, size)]
    assert found == [("PUT", b"/a", b"abc", "h")] * 2


def test_a_request_of_http_10_in_chunks_is_the_last() -> None:
    """A proxy of that version takes the chunks for the next request."""
    first = CHUNKS.replace(b"1.1", b"1.0\r\nConnection: keep-alive") + b"\r\n"
    assert [(one.body, one.keep_alive) for one in requests_of(first + PIPELINED)] == [(b"x", False)]


def outcome(data: bytes, size: int) -> list[object]:
    reader, status = RequestReader(), 0
    try:
        for start in range(0, len(data), size):
            reader.feed(data[start : start + size])
    except Refused as error:
        status = error.status
    return [status, *[(one.method, one.target, one.headers, one.body, one.keep_alive) for one, _ in reader.requests]]


@pytest.mark.parametrize("seed", range(5))
def test_damaged_requests_give_the_same_result_from_any_pieces(seed: int) -> None:
    rng, inner = random.Random(seed), b"GET /inner HTTP/1.1\r\nHost: h\r\n\r\n"
    offer = b"PUT http://h/a HTTP/1.1\r\nHost: h\r\nEmpty:\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n"
    samples = [
        offer + b"Content-Length: %d\r\n\r\n%b" % (len(inner), inner),
        offer + b"Transfer-Encoding: chunked\r\n\r\n%x;a=b\r\n%b\r\n0\r\nA: b\r\n\r\n" % (len(inner), inner),
        offer + b"\r\n",
        b"GET /b HTTP/1.1\r\nHost: h \r\nExpect: 100-continue \r\nContent-Length: 1 \r\n\r\na",
        b"GET /c HTTP/1.0\r\nConnection: keep-alive\r\n\r\n\r\n",
    ]
    assert [one.body for one in requests_of(b"".join(samples))] == [inner, inner, b"", b"a", b""]
    for _ in range(100):
        data = damaged(rng, b"".join(rng.choices(samples, k=3)), rng.choice(samples))[:2_000]
        assert outcome(data, 1) == outcome(data, rng.randrange(2, 60)) == outcome(data, CHUNK_BYTES), data


def test_trailers_are_no_headers() -> None:
    (request,) = requests_of(CHUNKS + b"Authorization: Basic YTpi\r\nHost: other\r\n\r\n")
    assert (request.body, request.headers) == (b"x", {b"host": b"h", b"transfer-encoding": b"chunked"})


def test_a_body_does_not_count_as_head() -> None:
    head = b"PUT /%b HTTP/1.1\r\nHost: h\r\nContent-Length: 50000\r\n\r\n" % (b"a" * (HEAD_BYTES_MAX - 100))
    assert [len(one.body) for one in requests_of(head + bytes(50_000), 10_000)] == [50_000]


def test_only_a_client_without_a_sent_body_waits_for_continue() -> None:
    head = b"PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\nExpect: 100-continue\r\n\r\n"
    assert read(head).wants_continue
    assert not read(head + b"a").wants_continue


@pytest.mark.parametrize(
    ("data", "status"),
    [
        (b"*1\r\n$4\r\nPING\r\n", 400),
        (b"PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n", 400),
        (b"PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n" % (512 * 1024 * 1024 + 1), 413),
        (b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n" % (BODY_BYTES_MAX + 1), 413),
        (
            b"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\nffffff\r\n" + bytes(BODY_BYTES_MAX + 1),
            413,
        ),
        (b"PUT / HTTP/1.1\r\nHost: h\r\nExpect: money\r\n\r\n", 417),
        (b"GET /" + b"a" * (HEAD_BYTES_MAX + CHUNK_BYTES), 431),
        (b"GET / HTTP/1.1\r\n" + b"A: b\r\n" * 10_000, 431),
        (b"GET / HTTP/1.1\r\nHost: h\r\nA: %b\r\n\r\n" % (b"b" * 40_000), 431),
        (CHUNKS + b"A: b\r\n" * 10_000, 431),
        (CHUNKS + b"A: " + b"b" * 100_000, 431),
        (CHUNKS[:-2] + b";a=" + b"b" * 100_000, 431),
        (b"GET / HTTP/1.1\r\n\r\n", 400),
        (CHUNKS.replace(b"chunked", b"gzip, chunked"), 501),
        (b"GET / HTTP/1.1\r\nHost: h\r\nhost: h\r\n\r\n", 400),
        (b"CONNECT h:1 HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\na", 400),
    ],
    ids=lambda value: str(value)[:30],
)
def test_bytes_beyond_the_limits_are_refused(data: bytes, status: int) -> None:
    with pytest.raises(Refused) as refused:
        read(data)
    assert refused.value.status == status
