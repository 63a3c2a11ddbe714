"""Routes, arguments and errors of the HTTP API, with a client that returns what the test wants."""

import asyncio
import json
from http.client import HTTPMessage, parse_headers
from io import BytesIO

import pytest

from tests.gateway.http.connections import FakeTransport, settle
from tests.gateway.http.fake_client import FakeClient
from zkv import errors
from zkv.core.client.operations import VersionedValue
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Delete, Put, PutIf
from zkv.gateway.access.access import Access
from zkv.gateway.http.service import HttpService
from zkv.gateway.service import Listener

LISTENER = Listener("127.0.0.1", 7480)
KEY = "/v1/tables/t/keys/a%2Fb"


def ask(
    client: FakeClient, method: str, target: str, body: str = "", *headers: str, access: Access | None = None
) -> tuple[int, HTTPMessage, bytes]:
    """Send one request. Returns status, headers and body."""

    async def send() -> bytes:
        service = HttpService(client, [LISTENER], access=access)
        transport = FakeTransport()
        connection = service.connection(LISTENER)
        connection.connection_made(transport)
        lines = [
            f"{method} {target} HTTP/1.1",
            "Host: localhost:7480",
            f"Content-Length: {len(body)}",
            *headers,
            "",
            body,
        ]
        connection.data_received("\r\n".join(lines).encode())
        while not transport.written:  # a password is checked in a thread
            await settle()
        return transport.written

    source = BytesIO(asyncio.run(send()))
    status = int(source.readline().split()[1])
    return status, parse_headers(source), source.read()


def test_values_are_sent_as_they_are() -> None:
    for value, kind in ((b"<b>\xc3\xa9</b>", "text/plain; charset=utf-8"), (b"\xff", "application/octet-stream")):
        client = FakeClient(VersionedValue(value, 3, None))  # type: ignore[arg-type]  # without a receipt
        status, headers, body = ask(client, "GET", KEY)
        assert (status, headers["ETag"], headers["Content-Type"], body) == (200, '"3"', kind, value)
        assert (client.requests[0].table, client.requests[0].items) == ("t", (b"a/b",))
        assert json.loads(ask(client, "GET", KEY, "", "Accept: application/json")[2])["version"] == 3
        assert ask(client, "GET", KEY, "", 'If-None-Match: "2", W/"3"')[0] == 304
        assert ask(client, "HEAD", KEY)[2] == b""


@pytest.mark.parametrize(
    ("method", "query", "header", "operation"),
    [
        ("PUT", "", "X: y", Put(b"a/b", b"v")),
        ("PUT", "", 'If-Match: "5"', PutIf(b"a/b", b"v", 5)),
        ("PUT", "", "If-None-Match: *", PutIf(b"a/b", b"v", 0)),
        ("PUT", "?ttl=1.5s", "X: y", PutWithTtl(b"a/b", b"v", 1_500)),
        ("DELETE", "", 'If-Match: "5"', Delete(b"a/b", 5)),
    ],
)
def test_headers_become_conditions(method: str, query: str, header: str, operation: object) -> None:
    client = FakeClient()
    status, _, _ = ask(client, method, KEY + query, "v", header)
    assert status in (200, 201, 204)
    assert client.requests[0].items == (operation,)


@pytest.mark.parametrize(
    ("error", "status", "effect"),
    [
        (errors.ConditionFailed("no", version=9), 412, "none"),
        (errors.NoSuchTable("no"), 404, "none"),
        (errors.Unavailable("no"), 503, "none"),
        (errors.Unavailable("no", effect="unknown"), 504, "unknown"),
        (errors.Timeout("no", effect="unknown"), 504, "unknown"),
        (errors.Overloaded("no"), 429, "none"),
    ],
)
def test_errors_state_the_effect_of_the_write(error: errors.ZkvError, status: int, effect: str) -> None:
    got, headers, body = ask(FakeClient(error), "PUT", KEY, "v")
    problem = json.loads(body)
    assert (got, problem["status"], problem["effect"], problem["detail"]) == (status, status, effect, "no")
    assert headers["Content-Type"] == "application/problem+json"
    assert ("Retry-After" in headers) == (status in (429, 503))


@pytest.mark.parametrize(
    ("method", "target", "header", "status"),
    [
        ("GET", "/v1/tables/t/keys/a/b", "X: y", 404),  # the slash is not encoded
        ("GET", "/v1", "X: y", 404),
        ("GET", "/v1/tables/caf%C3%A9/keys/a", "X: y", 400),
        ("PATCH", KEY, "X: y", 405),
        ("PUT", KEY + "?tll=3s", "X: y", 400),
        ("PUT", KEY + "?ttl=soon", "X: y", 400),
        ("PUT", KEY, "If-Match: 17", 400),
        ("GET", KEY, "Origin: http://h.example", 403),
        ("POST", KEY + "/increment", "Idempotency-Key: " + "k" * 256, 400),
    ],
)
def test_wrong_requests_are_refused_before_anything_is_sent(method: str, target: str, header: str, status: int) -> None:
    client = FakeClient()
    got, _, body = ask(client, method, target, "", header)
    assert (got, json.loads(body)["effect"], client.requests) == (status, "none", [])


def test_pages_of_the_gateway_itself_may_use_it() -> None:
    assert ask(FakeClient(), "PUT", KEY, "v", "Origin: http://localhost:7480")[0] == 200


def test_list_of_tables_in_an_outage_names_the_missing_map() -> None:
    status, _, body = ask(FakeClient(errors.Timeout("no snapshot could be taken")), "GET", "/v1/tables")
    assert (status, json.loads(body)["detail"]) == (504, "no process of the cluster has sent the shard map in time")
