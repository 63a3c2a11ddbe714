"""Rights hold where data is opened, whatever a command declares, and state belongs to the user that made it."""

import asyncio
from dataclasses import replace
from random import Random

import pytest
from msgspec import structs

from tests.gateway.access.policies import access_of, login_of, rules_of
from tests.gateway.redis.conftest import RedisClient
from tests.gateway.redis.memory_rows import MemoryRows
from tests.gateway.redis.random_commands import FILLING, SECRET, random_command
from tests.gateway.redis.shortcut_client import ShortcutClient
from zkv.core.access.rules import AccessRules, Grant, Right, Role
from zkv.gateway.access import logins
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.commands.flags import BLOCKS
from zkv.gateway.redis.commands.registry import COMMANDS
from zkv.gateway.redis.commands.required_rights import ANY_USER
from zkv.gateway.redis.model.rows import encode_string
from zkv.gateway.redis.model.script_cache import FLUSHED, STORED
from zkv.gateway.redis.model.tables import SYSTEM_DATABASE
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer

USERS = {
    "stranger": (Right.ADMIN, "other-table"),
    "reader": (Right.READ, "redis-0"),
    "writer": (Right.WRITE, "redis-0"),
    "app": (Right.WRITE, "redis-*"),
    "admin": (Right.ADMIN, "*"),
}
POLICY = rules_of(**USERS)
REVOKED = rules_of(2, **USERS | {"app": (Right.READ, "other-table"), "writer": (Right.READ, "redis-0")})


class WatchedRows(MemoryRows):
    """Notes the databases of all requests, and the changed keys of the system's, with STORED for each script."""

    def __init__(self):
        super().__init__()
        self.read, self.changed, self.system_keys = set(), set(), set()

    def _get(self, address):
        self.read.add(address.database)
        return super()._get(address)

    def _heads(self, database):
        self.read.add(database)
        return super()._heads(database)

    async def commit(self, required, writes, flushed=(), in_parts=False, reservation=None):
        self.changed |= {database for database, _ in writes}
        for key in [one.key for database, one in writes if database == SYSTEM_DATABASE]:
            self.system_keys.add(next((known for known in (FLUSHED, STORED) if known in key), key))
        return await super().commit(required, writes, flushed, in_parts, reservation)

    async def flush(self, databases):
        self.changed |= {*databases}
        await super().flush(databases)


@pytest.fixture(autouse=True)
def _without_waits(monkeypatch):
    monkeypatch.setattr(logins, "FAILED_S", 0.0)
    monkeypatch.setattr(limits, "CLOCK_MARGIN", 0.0)  # of SCRIPT FLUSH


@pytest.fixture
def rows():
    return WatchedRows()


@pytest.fixture
def access():
    return access_of(POLICY)


@pytest.fixture
def connect(rows, access, loop):
    server = RedisServer(rows, 6379, Channels(), access=access)

    def connect(user):
        client = RedisClient(server, loop)
        client.session.rights.login = login_of(user, POLICY)
        return client

    admin = connect("admin")
    for words in [*FILLING, ["SELECT", 1], *FILLING]:
        admin(*words)
    rows.read, rows.changed = set(), set()
    return connect


async def send(client, words, way):
    """The bytes of the replies of a command that is sent alone, in a pipeline, a transaction or a script."""
    session = client.session
    if way == "script":
        script = [b"return redis.call(unpack(ARGV))", b"0", *words]
        return b"".join([await session.handle([name, *script]) for name in (b"EVAL", b"EVAL_RO")])
    if way == "pipeline" and (calls := session.calls_together([words, words])):
        return b"".join(await session.handle_together(calls))
    commands = [[b"MULTI"], words, [b"EXEC"]] if way == "transaction" else [words]
    return b"".join([await session.handle(one) for one in commands])


def attempts(names, rounds):
    random = Random(49)
    ways = ["alone", "pipeline", "transaction", "script"]
    for name in sorted(names) * rounds:
        yield random_command(random, name), random.choice(ways[2:] if COMMANDS[name].flags & BLOCKS else ways)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("user", "readable", "writable"),
    [
        ("stranger", set(), set()),
        ("reader", {0, SYSTEM_DATABASE}, set()),
        ("writer", {0, SYSTEM_DATABASE}, {0, SYSTEM_DATABASE}),
    ],
)
def test_no_command_reaches_rows_beyond_the_grants(connect, rows, loop, user, readable, writable):
    for words, way in attempts(COMMANDS, 6):
        client = connect(user)
        loop.run_until_complete(send(client, words, way))
        assert rows.read <= readable, (words, way)
        assert rows.changed <= writable, (words, way)
        assert rows.system_keys <= {FLUSHED, STORED}, (words, way)
        assert client.session.rights.owner in (user, ""), words
    assert (0 in rows.read, 0 in rows.changed) == (0 in readable, 0 in writable)


@pytest.mark.rule(45, cases=["stranger"])
@pytest.mark.slow
@pytest.mark.parametrize("user", ["stranger", "reader"])
def test_a_wrong_declaration_gives_no_right(connect, rows, loop, monkeypatch, user):
    names = [name for name, one in COMMANDS.items() if one.right.tables != ()]
    names = [name for name in names if not name.startswith(("client", "monitor"))]
    for name in names:
        monkeypatch.setitem(COMMANDS, name, replace(COMMANDS[name], right=ANY_USER))
    listener = connect("admin")
    listener("PSUBSCRIBE", "*")
    for words, way in attempts(names, 4):
        client = connect(user)
        reply = loop.run_until_complete(send(client, words, way))
        assert rows.changed == set(), (words, way)
        assert user == "reader" or SECRET not in reply, (words, way)
        assert not client.session.subscriptions.total, words
    assert listener.next() is False


@pytest.mark.parametrize("way", ["alone", "pipeline", "transaction", "script"])
@pytest.mark.parametrize("words", ["COPY string new DB 1", "MOVE own 1"])
def test_the_right_to_read_a_second_database_does_not_change_it(connect, rows, access, loop, words, way):
    roles = [one for one in POLICY.policy.roles if one.name != "writer"]
    roles.append(Role("writer", (Grant(Right.WRITE, "redis-0"), Grant(Right.READ, "redis-1"))))
    access.use(AccessRules(structs.replace(POLICY.policy, version=2, roles=tuple(roles))))
    client = connect("writer")
    client("SET", "own", 1)
    assert b"NOPERM" in loop.run_until_complete(send(client, words.encode().split(), way))
    assert rows.changed == {0}


def test_info_counts_keys_only_for_readers(connect):
    assert b"db0:keys=6" in connect("reader")("INFO")
    assert b"db0:" not in connect("stranger")("INFO")


@pytest.mark.rule(46)
@pytest.mark.parametrize(
    "words", ["GET string", "INCR counter", "KEYS *", "SCAN 0", "DBSIZE", "WATCH string", "LPOP list"]
)
def test_rights_are_asked_again_after_a_request_to_the_cluster(connect, rows, access, monkeypatch, words):
    names = rows.names

    async def revoke():
        access.use(REVOKED)

    async def names_after_revoke(*arguments):
        await revoke()
        return await names(*arguments)

    client = connect("app")
    client("INCR", "string")  # the next INCR expects a key that exists, and reads it first
    client.session.executor.recent.clear()
    monkeypatch.setattr(rows, "between", revoke)
    monkeypatch.setattr(rows, "names", names_after_revoke)
    assert client(*words.split()).startswith("NOPERM ")
    assert rows.changed == set()


def test_a_get_without_an_execution_is_refused_after_a_revocation(rows, access, loop):
    client = ShortcutClient(value=encode_string(SECRET), before=lambda request: access.use(REVOKED))

    async def exchange():
        server = RedisServer(rows, 6379, Channels(), access=access, client=client)
        async with await loop.create_server(server.connection, "127.0.0.1", 0) as listening:
            reader, writer = await asyncio.open_connection(*listening.sockets[0].getsockname())
            writer.write(b"AUTH app appapp\r\nGET string\r\nQUIT\r\n")
            replies = await reader.read()
            writer.close()
            await writer.wait_closed()
        return replies

    assert loop.run_until_complete(exchange()).startswith(b"+OK\r\n-NOPERM ")


def test_a_revoked_write_does_not_share_the_commit_of_others(connect, rows, access, monkeypatch):
    async def revoke():
        await asyncio.sleep(0)  # the other commands arrive and wait for the key
        access.use(REVOKED)

    monkeypatch.setattr(rows, "between", revoke)
    first, revoked, last = connect("admin"), connect("writer"), connect("admin")
    tasks = [one.start("RPUSH", "list", text) for one, text in ((first, "a"), (revoked, "b"), (last, "c"))]
    assert "NOPERM " in str(revoked.finish(tasks[1]))
    assert (first.finish(tasks[0]), last.finish(tasks[2])) == (4, 5)


def test_exec_does_not_tell_of_a_watched_key_after_a_revocation(connect, access):
    client = connect("app")
    client("WATCH", "string")
    access.use(REVOKED)
    client("MULTI")
    assert client("EXEC").startswith("NOPERM ")


def test_a_transaction_and_watched_keys_do_not_pass_to_another_user(connect):
    client = connect("writer")
    client("MULTI")
    client("SET", "a", 1)
    client("HELLO", 2, "AUTH", "app", "appapp")
    assert client("EXEC").startswith("EXECABORT ")
    for user, replies in (("app", [b"OK"]), ("writer", None)):
        client("WATCH", "string")
        client("AUTH", user, user * 2)
        client("MULTI")
        client("SET", "a", 1)
        assert client("EXEC") == replies


@pytest.mark.parametrize("begin", ["MONITOR", "SUBSCRIBE news"])
@pytest.mark.parametrize("end", ["RESET", "AUTH stranger strangerstranger", "HELLO 3 AUTH stranger strangerstranger"])
def test_monitors_and_subscriptions_end_with_their_user(connect, begin, end):
    client = connect("admin")
    for words in ("HELLO 3", begin, end):
        client(*words.split())
    while client.next() is not False:
        pass
    connect("admin")("PUBLISH", "news", "text")
    assert client.next() is False
    assert client.session.is_closing == (end != "RESET")


def test_a_refused_hello_changes_no_login(connect):
    client = connect("reader")
    assert client("HELLO", 2, "AUTH", "app", "appapp", "NOSUCH").startswith("ERR Syntax error")
    assert client("ACL", "WHOAMI") == b"reader"


@pytest.mark.parametrize(
    "words",
    [
        "CONFIG SET requirepass hunter2",
        "ACL SETUSER ada >hunter2",
        "MIGRATE host 1 k 0 1 AUTH hunter2",
        "HELLO 2 AUTH ada two hunter2",
        "HELLO 2 hunter2",
        "AUTH a b hunter2",
    ],
)
def test_neither_errors_nor_monitors_show_a_password(connect, words):
    monitor = connect("admin")
    monitor("MONITOR")
    assert "hunter2" not in connect("app")(*words.split())
    assert b"hunter2" not in (monitor.next() or b"")


@pytest.mark.parametrize(
    "words",
    [
        "MEMORY USAGE string NOSUCH",
        "MEMORY USAGE string SAMPLES x",
        "BGSAVE NOSUCH",
        "PUBSUB CHANNELS a b",
        "PUBSUB SHARDCHANNELS a b",
        "CLIENT KILL ID 99 NOSUCH",
        "CLIENT LIST TYPE nosuch",
        "CONFIG SET notify-keyspace-events x notify-keyspace-events",
        "HELLO 0",
    ],
)
def test_unknown_options_are_refused(connect, words):
    assert str(connect("admin")(*words.split())).startswith(("ERR ", "NOPROTO "))
