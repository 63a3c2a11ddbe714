"""Hosts, conditions, wrong JSON and large replies, on all routes."""

import asyncio

import pytest

from tests.gateway.access.policies import access_of, rules_of
from tests.gateway.http.memory_gateway import MemoryGateway, Reply
from tests.gateway.http.recorded_rights import RECORDED, filled
from zkv.core.access.rules import Right
from zkv.gateway.access.access import Access, AccessOptions
from zkv.gateway.http import limits
from zkv.gateway.http.messages import Response, encode
from zkv.gateway.service import Listener

KEY = "/v1/tables/default/keys/a"
WRITES = [(filled(route), body.encode()) for route, body, _ in RECORDED if not route.startswith("GET")]


@pytest.fixture
def gateway() -> MemoryGateway:
    """The key `a` has the version 1."""
    made = MemoryGateway()
    made.cluster.store(b"a", b"7")
    return made


def send(gateway: MemoryGateway, line: str, body: object = b"", *lines: str, **headers: str) -> Reply:
    return asyncio.run(gateway.send(line, body, *lines, **headers))


@pytest.mark.parametrize("line", ["GET /v1/tables", "GET /status"])
@pytest.mark.parametrize("address", ["127.0.0.1", "0.0.0.0"])
def test_gateway_without_logins_serves_only_addresses_and_known_names(line: str, address: str) -> None:
    gateway = MemoryGateway(None, Listener(address, 7480))
    for host in ("localhost", "LOCALHOST.:1", "app.localhost:80", "127.0.0.1", "10.8.9.10:7480", "[fd00::1]:7480"):
        assert send(gateway, line, Host=host).status == 200, host
    for host in ("db.example", "127.0.0.1.example:7480", "localhost.example", "xlocalhost", "db", "a@localhost"):
        reply = send(gateway, line, Host=host, Origin=f"http://{host}")
        assert (reply.status, b"--allow-host" in reply.body) == (403, True), host
    allowing = MemoryGateway(Access(None, AccessOptions(allowed_hosts=("DB.example",))), Listener(address, 7480))
    assert [send(allowing, line, Host=host).status for host in ("db.example:443", "a.db.example")] == [200, 403]


@pytest.mark.parametrize(
    ("address", "serves_anonymous", "status"),
    [("0.0.0.0", False, 401), ("0.0.0.0", True, 403), ("127.0.0.1", False, 403)],
)
def test_any_name_passes_only_beyond_loopback_and_with_logins(
    address: str, serves_anonymous: bool, status: int
) -> None:
    access = access_of(rules_of(2, ada=(Right.READ, "*")), serves_anonymous=serves_anonymous)
    assert send(MemoryGateway(access, Listener(address, 7480)), "GET /v1/tables", Host="db.example").status == status


@pytest.mark.parametrize(
    "header",
    [
        'If-Match: "99"',
        "If-Match: ",
        "If-None-Match: *",
        'If-None-Match: "1"',
        "If-Unmodified-Since: Sat, 29 Oct 1994 19:43:31 GMT",
        "Content-Range: bytes 2-2/3",
        "Content-Encoding: gzip",
    ],
)
def test_no_route_writes_with_a_false_condition_or_a_partial_body(gateway: MemoryGateway, header: str) -> None:
    gateway.cluster.rows["default", b"default"] = (1, b"7")
    before = dict(gateway.cluster.rows)
    for line, body in WRITES:
        assert send(gateway, line, body, header).status in (400, 412, 415), line
        assert gateway.cluster.rows == before, line
    assert "admin" not in dict(gateway.cluster.used)


@pytest.mark.parametrize("line", [f"PUT {KEY}", f"DELETE {KEY}", f"POST {KEY}/increment"])
@pytest.mark.parametrize(
    "lines", [['If-Match: "1", "5"'], ['If-None-Match: "5"'], ["If-Match: *", 'If-None-Match: "5"']]
)
def test_entry_is_changed_with_a_true_condition(gateway: MemoryGateway, line: str, lines: list[str]) -> None:
    assert send(gateway, line, b"{}", *lines).status in (200, 204)
    assert gateway.cluster.rows.get(("default", b"a")) != (1, b"7")


def test_reads_evaluate_tags_and_ignore_dates_and_ranges(gateway: MemoryGateway) -> None:
    assert [send(gateway, f"GET {KEY}", If_Match=tag).status for tag in ('"1"', "*", '"2"')] == [200, 200, 412]
    assert [send(gateway, "GET /v1/tables", If_Match=tag).status for tag in ("*", '"2"')] == [200, 412]
    assert send(gateway, "GET /v1/tables", If_None_Match='"2"').status == 200
    date = "Sat, 29 Oct 1994 19:43:31 GMT"
    reply = send(gateway, f"GET {KEY}", Range="bytes=1-", If_Range='"1"', If_Modified_Since=date)
    assert (reply.status, reply.body) == (200, b"7")


def test_unknown_arguments_and_fields_are_refused(gateway: MemoryGateway) -> None:
    for route, body, _ in RECORDED:
        line = filled(route)
        assert send(gateway, f"{line}{'&' if '?' in line else '?'}unknown=1", body.encode()).status == 400, line
        if body.startswith('{"'):
            assert send(gateway, line, body.replace("{", '{"unknown": 1, ', 1).encode()).status == 400, line
    assert gateway.cluster.used == []


@pytest.mark.parametrize(
    "value",
    [b'"caf\xe9"', b"[" * 100_000 + b"]" * 100_000, b"9" * 5_000, b"1e999", b'"\\ud800"'],
    ids=["Latin-1", "deep", "long number", "large number", "surrogate"],
)
def test_wrong_json_gets_400(gateway: MemoryGateway, value: bytes) -> None:
    for line, body in (
        ("POST /v1/batch", b'{"operations": [{"op": "get", "key": %b}]}'),
        ("POST /v1/transactions", b'{"if": [{"key": "a", "version": %b}]}'),
        (f"POST {KEY}/increment", b'{"by": %b}'),
        ("PUT /v1/tables/new", b'{"shards": %b}'),
        ("POST /put", b'{"key": "a", "value": %b}'),
        ("POST /join", b'{"node": %b}'),
    ):
        assert send(gateway, line, body % value).status == 400, line


def test_course_returns_each_value_as_json(gateway: MemoryGateway) -> None:
    """The depths lie around the limit of recursion."""
    for depth in range(940, 1_000, 2):
        nested = b"[" * depth + b"]" * depth
        assert send(gateway, "POST /put", b'{"key": "a", "value": %b}' % nested).status in (200, 400)
        gateway.cluster.store(b"a", nested)
        assert send(gateway, "GET /get/a").status == 200
    gateway.cluster.store(b"a", b"1e999")
    assert send(gateway, "GET /get/a").json["value"] == "1e999"


def test_table_name_has_no_line_end(gateway: MemoryGateway) -> None:
    assert (send(gateway, "PUT /v1/tables/shop%0A").status, gateway.cluster.used) == (400, [])
    assert send(gateway, "DELETE /v1/tables/shop%0A").status == 204  # an earlier release may have created it


def test_text_of_users_breaks_no_event_and_no_header(gateway: MemoryGateway) -> None:
    async def run() -> bytes:
        connection = gateway.connect()
        connection.begin("GET /v1/tables/default/watch")
        while not gateway.cluster.waits:
            await asyncio.sleep(0)
        gateway.cluster.store(b"a\n\nevent: x", b"\r\rdata: forged")
        await connection.until(b"forged")
        return connection.transport.written

    lines = asyncio.run(run()).splitlines()
    assert [line[:7] for line in lines if line.startswith((b"data", b"event"))] == [b"data: {"]
    for value in ("a\r\nSet-Cookie: b", "a\nb", "a\rb"):
        with pytest.raises(ValueError, match="line end"):
            encode(Response(200, headers={"ETag": value}), date="", connection="")


@pytest.fixture
def large(gateway: MemoryGateway, monkeypatch: pytest.MonkeyPatch) -> list[dict[str, str]]:
    """Operations that read 300 values. A reply has room for 10 of them."""
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", 10_500)
    monkeypatch.setattr(limits, "READS_IN_FLIGHT", 4)
    for number in range(300):
        gateway.cluster.store(b"%03d" % number, b"x" * 1_000)
    return [{"op": "get", "key": f"{number:03}"} for number in range(300)]


@pytest.mark.parametrize("keys", [300, 2])
def test_batch_stops_reading_at_the_size_of_a_reply(
    gateway: MemoryGateway, large: list[dict[str, str]], keys: int
) -> None:
    operations = [*large[:keys] * (300 // keys), {"op": "put", "key": "b", "value": "1"}]
    *reads, write = send(gateway, "POST /v1/batch", {"operations": operations}).json["results"]
    assert [one.get("problem", {}).get("status") for one in reads] == [None] * 10 + [413] * 290
    assert "version" in write
    assert len(gateway.cluster.used) < 20


def test_transaction_with_a_large_reply_has_no_effect(gateway: MemoryGateway, large: list[dict[str, str]]) -> None:
    gateway.cluster.store(b"escaped", b"\x01" * 2_000)  # six bytes each in JSON
    for reads in (large, large[:1] * 300, [{"op": "get", "key": "escaped"}]):
        reply = send(gateway, "POST /v1/transactions", {"then": [{"op": "delete", "key": "a"}, *reads]})
        assert (reply.status, reply.json["effect"]) == (413, "none")
    assert ("write", "default") not in gateway.cluster.used
    assert len(gateway.cluster.used) < 50


def test_page_of_a_list_ends_at_the_size_of_a_reply(gateway: MemoryGateway, large: list[dict[str, str]]) -> None:
    keys, query = [], ""
    while query is not None:
        page = send(gateway, f"GET /v1/tables/default/keys?limit=1000{query}").json
        assert len(page["rows"]) <= 11
        keys += [row["key"] for row in page["rows"]]
        query = page["cursor"] and f"&cursor={page['cursor']}"
    assert keys == [*(one["key"] for one in large), "a"]


def test_replies_in_progress_share_a_budget(
    gateway: MemoryGateway, large: list[dict[str, str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "REPLIES_IN_PROGRESS_BYTES_MAX", 25_000)
    monkeypatch.setattr(limits, "SMALL_REPLY_BYTES", 0)

    async def statuses(count: int) -> set[int]:
        sends = [gateway.send("POST /v1/transactions", {"then": large[:9]}) for _ in range(count)]
        return {reply.status for reply in await asyncio.gather(*sends)}

    assert 429 in asyncio.run(statuses(8))
    assert asyncio.run(statuses(1)) == {200}
