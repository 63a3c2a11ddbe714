"""What the users of a cluster may do as Redis clients."""

import json

import pytest

from tests.gateway.access.policies import access_of, login_of, rules_of
from tests.gateway.redis.conftest import RedisClient
from tests.gateway.redis.memory_rows import MemoryRows
from tests.shared_data import SHARED
from zkv.core.access.rules import Right
from zkv.gateway.access import logins
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.commands.all import COMMANDS
from zkv.gateway.redis.engine.rights import Rights
from zkv.gateway.redis.protocol.replies import RedisError
from zkv.gateway.redis.server.service import COMMAND_MODULES, RedisServer

REAL_COMMANDS = SHARED / "gateways" / "commands.json"
assert COMMAND_MODULES  # the table is complete
USERS = {
    "reader": (Right.READ, "redis-0"),
    "other": (Right.WRITE, "redis-1"),
    "writer": (Right.WRITE, "redis-0"),
    "app": (Right.WRITE, "redis-*"),
    "admin": (Right.ADMIN, "*"),
}
POLICY = rules_of(**USERS)
# Commands that need more than the right to write their own database.
FOR_APP = {"flushall", "swapdb", "publish", "spublish", "subscribe", "psubscribe", "ssubscribe"}
FOR_APP |= {"pubsub|channels", "pubsub|numpat", "pubsub|numsub", "pubsub|shardchannels", "pubsub|shardnumsub"}
FOR_ADMIN = {"client|list", "client|kill", "monitor", "config|resetstat", "slowlog|get", "slowlog|len", "slowlog|reset"}
FOR_ADMIN |= {"acl|users", "acl|list", "acl|getuser", "acl|setuser", "acl|deluser", "client|unblock"}
FOR_ADMIN |= {"function|delete", "function|flush", "function|load", "function|restore"}


def refusal(name: str, user: str) -> str:
    """The first word of the error that a user gets for a command in database 0; "": none."""
    rights = Rights(access_of(POLICY), "10.0.0.1")
    rights.login = login_of(user, POLICY) if user else None
    try:
        rights.require(COMMANDS[name], 0)
    except RedisError as error:
        return str(error).partition(" ")[0]
    return ""


@pytest.mark.parametrize("table", ["redis-16", "zkv-load-0000000a.redis-16"])
def test_no_pattern_permits_a_change_of_the_functions(table: str) -> None:
    def highest(right: Right, pattern: str) -> Right:
        return [one for one in Right if rules_of(ada=(right, pattern)).permits("ada", one, table)][-1]

    assert {highest(Right.ADMIN, pattern) for pattern in ("redis-1*", "redis-*", "*6", "redis-16*")} == {Right.READ}
    assert [highest(right, "*") for right in Right] == [Right.READ, Right.READ, Right.ADMIN]
    assert [highest(right, "redis-16") for right in Right] == list(Right)


@pytest.mark.rule(45)
@pytest.mark.parametrize("name", sorted(COMMANDS))
def test_each_command_needs_a_right(name: str) -> None:
    assert refusal(name, "") == ("" if name in ("auth", "hello", "quit", "reset") else "NOAUTH")
    assert refusal(name, "admin") == ""
    assert refusal(name, "app") == ("NOPERM" if name in FOR_ADMIN else "")
    assert refusal(name, "writer") == ("NOPERM" if name in FOR_ADMIN | FOR_APP else "")
    is_for_all = COMMANDS[name].right.tables == ()
    writes = COMMANDS[name].writes
    assert refusal(name, "reader") == ("NOPERM" if name in FOR_ADMIN | FOR_APP or (writes and not is_for_all) else "")
    assert refusal(name, "other") == ("" if is_for_all else "NOPERM")


def test_commands_that_write_are_those_of_redis() -> None:
    """A command that writes and does not say so would need only the right to read."""
    if not REAL_COMMANDS.exists():
        pytest.skip("needs public test data: the table of Redis")
    real = {one["name"].lower().replace(" ", "|"): one for one in json.loads(REAL_COMMANDS.read_text())}
    writing = {name for name, one in real.items() if "WRITE" in one["flags"] and name in COMMANDS}
    assert {name for name in writing if not COMMANDS[name].writes} == set()


@pytest.fixture
def access(monkeypatch):
    monkeypatch.setattr(logins, "FAILED_S", 0.0)
    return access_of(POLICY)


@pytest.fixture
def server(access):
    return RedisServer(MemoryRows(), 6379, Channels(), access=access)


def test_login_is_required_as_by_redis(redis):
    assert redis("GET", "a") == redis("PING") == "NOAUTH Authentication required."
    assert redis("HELLO", 3).startswith("NOAUTH HELLO must be called with the client already authenticated")
    assert redis("AUTH", "writer", "wrong") == "WRONGPASS invalid username-password pair or user is disabled."
    assert redis("AUTH", "password of default") == "WRONGPASS invalid username-password pair or user is disabled."
    assert redis("AUTH", "writer", "writerwriter") == b"OK"
    assert redis("ACL", "WHOAMI") == b"writer"
    assert redis("SET", "a", 1) == b"OK"
    assert redis("RESET") == b"RESET"
    assert redis("GET", "a") == "NOAUTH Authentication required."
    assert redis("HELLO", 2, "AUTH", "reader", "readerreader", "SETNAME", "shop")[1] == b"redis"
    assert redis("CLIENT", "GETNAME") == b"shop"
    assert redis("GET", "a") == b"1"
    assert redis("SET", "a", 2) == (
        "NOPERM User reader has no permissions to run the 'set' command: it needs the right write on table redis-0"
    )


def test_a_reader_meets_an_expired_field(redis, other, clock):
    other("AUTH", "writer", "writerwriter")
    other("HSET", "h", "brief", 1, "kept", 2)
    other("HEXPIRE", "h", 1, "FIELDS", 1, "brief")
    clock.now_s += 1
    redis("AUTH", "reader", "readerreader")
    assert redis("HGETALL", "h") == [b"kept", b"2"]
    assert redis("HGETDEL", "h", "FIELDS", 1, "kept").startswith("NOPERM ")


def test_other_databases_cannot_be_reached_by_arguments_or_scripts(redis):
    redis("AUTH", "writer", "writerwriter")
    redis("SET", "a", 1)
    for words in [
        ("MOVE", "a", 1),
        ("COPY", "a", "a", "DB", 1),
        ("EVAL", "return redis.call('MOVE', 'a', 1)", 0),
        ("EVAL", "return redis.call('PUBLISH', 'news', 'x')", 0),
        ("EVAL", "return redis.call('FUNCTION', 'FLUSH')", 0),
    ]:
        assert redis(*words).startswith("NOPERM "), words
    redis("SELECT", 1)
    assert redis("GET", "a").startswith("NOPERM ")


def test_transactions_are_checked_when_commands_are_queued_and_at_exec(redis, access):
    redis("AUTH", "reader", "readerreader")
    redis("MULTI")
    assert redis("SET", "a", 1).startswith("NOPERM ")
    assert redis("EXEC").startswith("EXECABORT ")
    redis("MULTI")
    assert redis("GET", "a") == b"QUEUED"
    access.use(rules_of(2, **USERS | {"reader": (Right.READ, "redis-1")}))
    assert redis("EXEC").startswith("NOPERM ")


def test_monitors_do_not_see_passwords(redis, other):
    other("AUTH", "admin", "adminadmin")
    other("MONITOR")
    redis("AUTH", "writer", "writerwriter")
    redis("HELLO", 3, "AUTH", "writer", "writerwriter")
    shown = other.next() + other.next()
    assert b"(redacted)" in shown
    assert b"writer" not in shown


class Connections:
    """Sessions whose connections can be closed by the server."""

    def __init__(self, server, loop):
        self.server, self.loop, self.closed = server, loop, []

    def open(self, name, *logged_in):
        client = RedisClient(self.server, self.loop)
        client.session.wire = client.session.wire._replace(close=lambda: self.closed.append(name))
        if logged_in:
            assert client("AUTH", *logged_in) == b"OK"
        return client


def test_changed_rights_end_connections(server, loop, access):
    connections = Connections(server, loop)
    connections.open("new")
    connections.open("removed", "other", "otherother")
    connections.open("kept", "writer", "writerwriter")
    connections.open("listening", "app", "appapp")("SUBSCRIBE", "news")
    connections.open("still listening", "admin", "adminadmin")("SUBSCRIBE", "news")
    changed = USERS | {"app": (Right.WRITE, "redis-0")}
    del changed["other"]
    access.use(rules_of(2, **changed))
    assert connections.closed == ["removed", "listening"]


def test_first_user_ends_connections_without_a_login(loop):
    access = access_of(rules_of(0))
    connections = Connections(RedisServer(MemoryRows(), 6379, Channels(), access=access), loop)
    client = connections.open("old")
    assert client("SET", "a", 1) == b"OK"
    assert client("ACL", "WHOAMI") == b"default"
    access.use(POLICY)
    assert connections.closed == ["old"]
    assert client("GET", "a") == "NOAUTH Authentication required."


def test_gateway_can_serve_clients_without_a_login_too(loop):
    access = access_of(POLICY, serves_anonymous=True)
    client = RedisClient(RedisServer(MemoryRows(), 6379, Channels(), access=access), loop)
    assert client("HELLO", 2)[1] == b"redis"
    assert client("SET", "a", 1) == b"OK"
    assert client("AUTH", "reader", "readerreader") == b"OK"
    assert client("SET", "a", 1).startswith("NOPERM ")


@pytest.mark.parametrize(("take", "add"), [("BLPOP k 0", "RPUSH k a"), ("XREAD BLOCK 0 STREAMS k 0", "XADD k 1 a b")])
def test_a_blocked_client_that_has_lost_its_right_is_passed_over(server, access, loop, take, add):
    clients = [RedisClient(server, loop) for _ in range(3)]
    for client, user in zip(clients, ("writer", "app", "admin"), strict=True):
        client.session.rights.login = login_of(user, POLICY)
    first, second = (client.start(*take.split()) for client in clients[:2])
    while b"blocked_clients:2" not in clients[2]("INFO", "clients"):
        pass
    access.use(rules_of(2, **USERS | {"writer": (Right.WRITE, "redis-1")}))
    clients[2](*add.split())
    assert str(clients[0].finish(first)).startswith("NOPERM")
    assert isinstance(clients[1].finish(second), list)
