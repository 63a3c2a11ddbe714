"""What the users of a cluster may do as HTTP clients, and what belongs to each of them."""

import asyncio
import json
from collections.abc import Callable
from random import Random

import msgspec
import pytest

from tests.gateway.access.policies import access_of, rules_of
from tests.gateway.http.connections import settle
from tests.gateway.http.memory_gateway import LISTENER, Connection, MemoryCluster, MemoryGateway, Reply, basic
from tests.gateway.http.recorded_rights import RECORDED, USERS, filled
from zkv.core.access.failed_logins import FAILURES_MAX
from zkv.core.access.rules import AccessRules, Right
from zkv.errors import AccessDeniedError
from zkv.gateway.access import logins
from zkv.gateway.access.access import Access
from zkv.gateway.http.call import Call
from zkv.gateway.http.error_responses import problem
from zkv.gateway.http.messages import Request, Response
from zkv.gateway.http.request_checks import Guard
from zkv.gateway.http.router import Router
from zkv.gateway.http.routes import Route

POLICY = rules_of(**USERS)
KEY = "/v1/tables/default/keys/a"
GET = f"GET {KEY}"
ORDER = {"then": [{"op": "increment", "key": "a"}]}


@pytest.fixture(autouse=True)
def _quick_failures(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logins, "FAILED_S", 0.0)


@pytest.fixture
def access() -> Access:
    return access_of(POLICY)


def send(access: Access, authorization: str) -> Reply:
    """Read a key that does not exist."""
    return asyncio.run(MemoryGateway(access).send(GET, **{"Authorization": authorization} if authorization else {}))


def test_login_is_asked_for_as_browsers_expect(access: Access) -> None:
    for authorization in ("", "Digest x", "Basic x", basic("reader", "wrong"), basic("unknown"), "Bearer 00"):
        reply = send(access, authorization)
        assert (reply.status, reply.headers["WWW-Authenticate"]) == (401, 'Basic realm="zkv", charset="UTF-8"')
        assert (reply.json["error"], reply.json["effect"]) == ("LoginRequired", "none")
    assert send(access, basic("reader")).status == 404
    reply = send(access, basic("other"))
    assert (reply.status, reply.json["detail"]) == (403, "user 'other' has no read right on table 'default'")


def test_gateway_can_serve_clients_without_a_login_too() -> None:
    access = access_of(POLICY, serves_anonymous=True)
    assert send(access, "").status == send(access, basic("reader")).status == 404
    assert send(access, basic("reader", "wrong")).status == 401
    assert send(access, basic("other")).status == 403


def test_token_replaces_the_password_until_it_changes(access: Access) -> None:
    token = f"Bearer {POLICY.token('reader').hex()}"
    assert send(access, token).status == 404
    access.use(rules_of(2, admin=USERS["admin"]))
    assert send(access, token).status == 401


def test_no_operation_of_a_batch_runs_if_one_lacks_its_right(access: Access) -> None:
    gateway = MemoryGateway(access)
    operations = [{"op": "put", "key": "a", "value": "1"}, {"op": "get", "key": "a", "table": "another"}]
    reply = asyncio.run(gateway.send("POST /v1/batch", {"operations": operations}, user="writer"))
    assert (reply.status, gateway.cluster.used) == (403, [])


def test_right_password_is_limited_like_a_wrong_one(access: Access) -> None:
    """Except on a connection that has proved it, until that connection sends another one."""

    async def run() -> None:
        gateway = MemoryGateway(access)
        honest = gateway.connect()
        assert (await honest.send(GET, user="reader")).status == 404
        guesses = [gateway.send(GET, Authorization=basic("reader", str(number))) for number in range(FAILURES_MAX + 5)]
        *wrong, right = await asyncio.gather(*guesses, gateway.send(GET, user="reader"))
        assert {reply.status for reply in wrong} == {401, 429}
        assert (right.status, int(right.headers["Retry-After"]) > 0) == (429, True)
        assert (await gateway.send(GET, user="writer")).status == 404
        assert (await honest.send(GET, user="reader")).status == 404
        assert (await honest.send(GET, Authorization=basic("reader", "of a proxy's other client"))).status == 429
        assert (await honest.send(GET, user="reader")).status == 429

    asyncio.run(run())


def _remove_user(access: Access) -> None:
    access.use(rules_of(2, admin=USERS["admin"]))


def _revoke(access: Access) -> None:
    access.use(rules_of(2, **USERS | {"writer": USERS["other"]}))
    access.rules.wall_s = lambda: 99.0


def _expire_token(access: Access) -> None:
    access.rules.wall_s = lambda: 100.0


async def _waiting(gateway: MemoryGateway, access: Access, line: str, **headers: str) -> Connection:
    """Send a request of `writer` with a token that expires. Returns when it waits in the cluster."""
    access.rules.wall_s = lambda: 99.0
    connection = gateway.connect()
    connection.begin(line, Authorization=f"Bearer {access.rules.token_until('writer', 100).hex()}", **headers)
    async with asyncio.timeout(30):
        while not gateway.cluster.waits:
            await settle()
    return connection


@pytest.mark.rule(46)
@pytest.mark.parametrize(("end", "status"), [(_remove_user, 401), (_revoke, 403), (_expire_token, 401)])
def test_rights_are_asked_again_after_a_wait_and_in_a_stream(end: Callable[[Access], None], status: int) -> None:
    async def run(line: str, **headers: str) -> bytes:
        access = access_of(rules_of(**USERS))
        gateway = MemoryGateway(access)
        gateway.cluster.store(b"lock", b"held")
        connection = await _waiting(gateway, access, line, **headers)
        end(access)
        del gateway.cluster.rows["default", b"lock"]
        gateway.cluster.store(b"a", b"secret")
        await connection.until(b'"status":%d' % status)
        assert list(gateway.cluster.rows) == [("default", b"a")]
        return connection.transport.written

    assert b"secret" not in asyncio.run(run(GET, Prefer="wait=30"))
    assert b"secret" not in asyncio.run(run("GET /v1/tables/default/watch"))
    assert b'{"token"' not in asyncio.run(run("PUT /v1/locks/lock?wait=30s"))


def test_wait_without_a_login_ends_with_the_first_user() -> None:
    async def run() -> int:
        access = access_of(AccessRules())
        gateway = MemoryGateway(access)
        connection = gateway.connect()
        connection.begin(GET, Prefer="wait=30")
        await settle()
        access.use(POLICY)
        gateway.cluster.store(b"a", b"secret")
        return (await connection.reply()).status

    assert asyncio.run(run()) == 401


def test_each_user_has_its_own_idempotency_keys(access: Access) -> None:
    gateway = MemoryGateway(access)

    def order(user: str, body: object = ORDER) -> object:
        reply = asyncio.run(gateway.send("POST /v1/transactions", body, user=user, Idempotency_Key="k"))
        return reply.json["results"][0]["value"] if reply.status == 200 else reply.status

    assert [order(user) for user in ("writer", "owner", "writer", "owner")] == [1, 2, 1, 2]
    other = {"then": [{"op": "increment", "key": "a", "by": 10}]}
    assert [order(user, other) for user in ("writer", "owner", "admin")] == [422, 422, 12]
    del gateway.cluster.rows["http-requests", b"k"]  # the first response expires
    assert order("owner") == 2


def test_response_that_an_earlier_release_stored_is_repeated(access: Access) -> None:
    gateway = MemoryGateway(access)

    def order(**headers: str) -> Reply:
        line = "POST /v1/tables/default/keys/a/increment"
        return asyncio.run(gateway.send(line, user="writer", Idempotency_Key="k", **headers))

    first = order()
    stored = msgspec.msgpack.decode(gateway.cluster.rows["http-requests", b"k"][1])
    earlier = msgspec.msgpack.encode({name: stored[name] for name in ("fingerprint", "result")})
    gateway.cluster.store(b"k", earlier, "http-requests")
    assert order().body == first.body
    assert order(If_Match="*").status == 422  # that release has not told such requests apart


def test_repetition_with_a_login_gets_the_response_to_the_request_without() -> None:
    gateway = MemoryGateway(access_of(POLICY, serves_anonymous=True))
    first = asyncio.run(gateway.send("POST /v1/transactions", ORDER, Idempotency_Key="k"))
    again = asyncio.run(gateway.send("POST /v1/transactions", ORDER, user="writer", Idempotency_Key="k"))
    assert (again.status, again.body) == (200, first.body)


def test_lock_belongs_to_its_user(access: Access) -> None:
    async def run() -> None:
        gateway = MemoryGateway(access)
        token = (await gateway.send("PUT /v1/locks/job", user="writer", Idempotency_Key="k")).json["token"]
        assert (await gateway.send("PUT /v1/locks/job", user="owner", Idempotency_Key="k")).status == 409
        assert (await gateway.send("PUT /v1/locks/job", user="writer", Idempotency_Key="k")).json["token"] == token
        for user, statuses in (("owner", [403, 403]), ("writer", [200, 204])):
            lines = [f"{method} /v1/locks/job?token={token}" for method in ("PUT", "DELETE")]
            assert [(await gateway.send(line, user=user)).status for line in lines] == statuses

    asyncio.run(run())


_OWN_TABLES = ("redis-0", "documents", "queues", "gateway-settings")
_TABLES = ("default", "another", "http-requests", "", "*", "default\n", "x" * 300)
_VALUES = (*_TABLES, "a", "1", "0", "-1", "true", "1s", "9" * 5_000, "²", "get", "put", "delete", "\r\nX: y")
_FIELDS = ("table", "key", "key_base64", "op", "value", "by", "then", "else", "if", "operations", "node", "user")
_ARGUMENTS = ("table", "key", "token", "ttl", "w", "r", "prefix", "start", "limit", "cursor", "after", "reverse", "x")
_HEADERS = (
    *("Idempotency-Key: k", 'If-Match: "1"', "If-Match: *", 'If-None-Match: "1", "2"', "If-None-Match: *"),
    *("Accept: application/x-ndjson", "Accept: application/json", "Last-Event-ID: AAAA", "Range: bytes=0-1"),
    *("X-HTTP-Method-Override: PUT", "X-Forwarded-User: admin", "Content-Encoding: gzip"),
)


def _with_more_fields(body: str, rng: Random) -> str:
    """Add a field at the start or the end of an object. It can repeat one."""
    places = [place for place, character in enumerate(body) if character in "{}"]
    if not places:
        return body
    place = rng.choice(places)
    value = rng.choice([*_VALUES, 1, 10**30, None, [{"op": "put", "key": "a", "value": "2"}]])
    field = f'"{rng.choice(_FIELDS)}": {json.dumps(value)}'
    if body[place] == "{":
        return f"{body[: place + 1]}{field}, {body[place + 1 :]}"
    return f"{body[:place]}, {field}{body[place:]}"


def _random_lists(rng: Random, *names: str) -> str:
    """The body of a batch or a transaction, with any order of reads and writes."""

    def item(name: str) -> dict[str, object]:
        operations = [{"op": "get"}, {"op": "get"}, {"op": "put", "value": "1"}, {"op": "delete"}, {"op": "increment"}]
        fields = {"exists": rng.random() < 0.5} if name == "if" else rng.choice(operations)
        return {"key": "a", "table": rng.choice(["default", "default", "default", "another"]), **fields}

    return json.dumps({name: [item(name) for _ in range(rng.randrange(3))] for name in names})


def _random_request(rng: Random) -> tuple[str, bytes, list[str]]:
    def escaped(text: str) -> str:
        return "".join(one if one.isascii() and one.isalnum() else f"%{ord(one):02x}" for one in text)

    route, body, _ = rng.choice(RECORDED)
    if rng.random() < 0.2:
        route, *names = rng.choice([("POST /v1/batch", "operations"), ("POST /v1/transactions", "if", "then", "else")])
        body = _random_lists(rng, *names)
    line = filled(route.replace("{table}", escaped(rng.choice(_TABLES))) if rng.random() < 0.3 else route)
    while rng.random() < 0.3:
        line += f"{'&' if '?' in line else '?'}{rng.choice(_ARGUMENTS)}={escaped(rng.choice(_VALUES))}"
    while rng.random() < 0.4:
        body = _with_more_fields(body, rng)
    return line, body.encode(), rng.choices(_HEADERS, k=rng.choice((0, 1, 1, 2)))


@pytest.mark.rule(45, cases=["grant0-possible0"])
@pytest.mark.slow
@pytest.mark.parametrize(
    ("grant", "possible"),
    [
        ((Right.ADMIN, "unused"), set()),
        ((Right.READ, "default"), {("read", "default")}),
        ((Right.READ, "*"), {("read", table) for table in (*_TABLES, *_VALUES, *_OWN_TABLES)}),
        ((Right.WRITE, "default"), {(use, table) for use in ("read", "write") for table in _TABLES[:3:2]}),
    ],
)
def test_no_request_reaches_rows_beyond_the_grant(grant: tuple[Right, str], possible: set[tuple[str, str]]) -> None:
    """For a writer, the gateway uses the table of stored responses."""
    rules, rng = rules_of(ada=grant), Random(49)
    gateway, token = MemoryGateway(access_of(rules)), f"Bearer {rules.token('ada').hex()}"

    async def run() -> set[int]:
        statuses = set()
        for _ in range(600):
            line, body, headers = _random_request(rng)
            gateway.cluster.rows = {(table, b"a"): (1, b"7") for table in _TABLES}
            statuses.add((await gateway.send(line, body, *headers, Authorization=token)).status)
            assert set(gateway.cluster.used) <= possible, (line, body, headers)
        return statuses

    statuses = asyncio.run(run())
    assert {200, 400, 403} <= statuses
    assert 500 not in statuses
    assert bool(gateway.cluster.used) == bool(possible)


def test_handler_can_use_only_what_it_has_opened() -> None:
    """Also in a cluster without users, so that each test of a route shows such a mistake."""

    async def handler(call: Call) -> Response:
        client = call.open("shop")
        assert await client.get("a", table="shop") is None
        for beyond in (client.put("a", "1", table="shop"), client.get("a"), client.access_rules()):
            with pytest.raises(AccessDeniedError, match="has not opened"):
                await beyond
        return Response(204)

    async def run() -> None:
        router = Router([Route("GET", "/", handler, Right.READ, "")], "")
        await Guard(cluster, Access(), problem).handler(router, LISTENER)(Request("GET", b"/", {}))

    cluster = MemoryCluster()
    asyncio.run(run())
    assert cluster.used == [("read", "shop")]


def test_gateway_without_rules_answers_no_route() -> None:
    access = access_of(rules_of(2, **USERS), serves_anonymous=True)
    access.use(POLICY)
    gateway = MemoryGateway(access)
    for route, body, _ in RECORDED:
        reply = asyncio.run(gateway.send(filled(route), body.encode()))
        assert (reply.status, b"version 1 of the users, after version 2" in reply.body) == (503, True), route
