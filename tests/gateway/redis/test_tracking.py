"""CLIENT TRACKING: each change of a key that a connection has read leads to an invalidation."""

import asyncio
import sys
import time
from contextlib import closing

import hiredis
import pytest
from redis import ConnectionPool, Redis
from redis._parsers import _RESP3Parser
from redis.cache import CacheConfig

from tests.gateway.access.policies import access_of, login_of, rules_of
from tests.gateway.gateways import running_gateway
from tests.gateway.redis.invalidations import ALL, invalidation
from tests.gateway.redis.socket_clients import Connection
from zkv.core.access.rules import Right
from zkv.errors import HistoryGone, TooLarge
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.engine.tracking import tracked_keys
from zkv.gateway.redis.model.rows import metadata_key
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer
from zkv.testing.cluster import Cluster
from zkv.testing.ports import ClaimedPorts


class Client(asyncio.Protocol):
    """A connection whose replies and messages are taken one by one."""

    def __init__(self, loop):
        self._loop, self._reader, self._received = loop, hiredis.Reader(), asyncio.Queue()

    def connection_made(self, transport):
        self.transport = transport

    def connection_lost(self, error):
        self._received.put_nowait("closed")

    def data_received(self, data):
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            self._received.put_nowait(str(reply) if isinstance(reply, hiredis.ReplyError) else reply)

    def send(self, *commands):
        self.transport.write(b"".join([hiredis.pack_command(tuple(one.split())) for one in commands]))

    def next(self):
        return self._loop.run_until_complete(asyncio.wait_for(self._received.get(), 10))

    def __call__(self, *commands):
        self.send(*commands)
        return [self.next() for _ in commands][-1]

    def messages(self):
        """Those that arrive before the reply to a further command."""
        self.send("ECHO end")
        return [*iter(self.next, b"end")]


class Gateway:
    """A server whose changefeed of database 0 has what `report` gets."""

    def __init__(self, loop, rows, **options):
        self.server = RedisServer(rows, 6379, Channels(), **options)
        self.version = 2**40  # of the reported changes
        self.server.tracked.changes = self._changes
        self._loop, self._reports, self._clients = loop, asyncio.Queue(), []
        self._listening = loop.run_until_complete(loop.create_server(self.server.connection, "127.0.0.1", 0))

    async def _changes(self, database):
        yield []
        while isinstance(report := await (asyncio.Queue() if database else self._reports).get(), str):
            yield [(metadata_key(report.encode()), self.version)]
            self._reports.task_done()
        self._reports.task_done()
        raise report

    def report(self, key_or_error):
        self._reports.put_nowait(key_or_error)
        self._loop.run_until_complete(self._reports.join())

    def connect(self, *commands):
        address = self._listening.sockets[0].getsockname()
        _, client = self._loop.run_until_complete(self._loop.create_connection(lambda: Client(self._loop), *address))
        self._clients.append(client)
        assert not commands or not isinstance(client(*commands), str)
        return client

    def tracking(self, options=""):
        return self.connect("HELLO 3", f"CLIENT TRACKING ON {options}")

    def close(self):
        self._listening.close()
        self.server.close()
        for client in self._clients:
            client.transport.close()
        self._loop.run_until_complete(asyncio.sleep(0.001))


@pytest.fixture
def gateway(loop, rows):
    with closing(Gateway(loop, rows)) as gateway:
        yield gateway


@pytest.mark.parametrize(
    "commands",
    [
        ["GET a"],
        ["GET b", "GET a", "GET c"],
        ["MULTI", "INCR n", "STRLEN a", "EXEC"],
        ["EVAL return(redis.call('GET','a')) 0"],
        ["SORT_RO list BY nosort GET *"],
        ["HGET a f"],
    ],
)
def test_a_read_key_is_invalidated_once(gateway, commands):
    client = gateway.tracking()
    client("RPUSH list a", "SET a 1")
    client(*commands)
    assert client.messages() == []
    for key in ("other", "n", "a", "a"):
        gateway.report(key)
    assert client.messages() == [invalidation("a")]


def test_a_late_report_of_the_version_that_was_read_is_no_change(gateway, rows):
    client = gateway.tracking()
    client("SET a 1"), client("GET a")
    [gateway.version] = [row.version for row in rows.rows.values()]
    gateway.report("a")
    assert client.messages() == []
    gateway.version += 1
    gateway.report("a")
    assert client.messages() == [invalidation("a")]


def test_a_second_read_does_not_hide_a_change_from_the_first(gateway, remote):
    client = gateway.tracking()
    client("STRLEN a"), remote("SET", "a", 1), client("GET a")
    assert client.messages() == [invalidation("a")]


def test_a_pipeline_that_is_committed_in_parts_is_tracked(gateway, rows, monkeypatch):
    client, commit = gateway.tracking(), rows.commit

    async def commit_little(required, writes, *rest):
        if len(writes) > 1:
            raise TooLarge("too many writes")
        return await commit(required, writes, *rest)

    monkeypatch.setattr(rows, "commit", commit_little)
    client.send("GET a", "SET b 1", "GET c", "SET d 1")
    assert [client.next() for _ in range(4)] == [None, b"OK", None, b"OK"]
    gateway.report("a"), gateway.report("c")
    assert client.messages() == [invalidation("a"), invalidation("c")]


@pytest.mark.rule(73)
def test_an_own_write_is_invalidated_with_its_reply(gateway):
    client = gateway.tracking()
    client("GET a")
    assert client("SET a 1") == b"OK"
    assert client.messages() == [invalidation("a")]
    assert client("MULTI", "GET a", "SET a 2", "EXEC") == [b"1", b"OK"]
    assert client.messages() == [invalidation("a")]


@pytest.mark.parametrize("others", ["", "bcd"])
@pytest.mark.parametrize(("report", "message"), [("a", invalidation("a")), (HistoryGone("a gap"), ALL)])
def test_a_change_during_a_read_follows_the_reply(gateway, rows, loop, monkeypatch, report, message, others):
    monkeypatch.setattr(tracked_keys, "_RECENT_MAX", 2)
    client, load, has_read, may_reply = gateway.tracking(), rows.load_cached, asyncio.Event(), asyncio.Event()

    async def slow_load(addresses):
        loaded = await load(addresses)
        has_read.set()
        await may_reply.wait()
        return loaded

    monkeypatch.setattr(rows, "load_cached", slow_load)
    client.send("GET a")
    loop.run_until_complete(has_read.wait())
    for one in [report, *others] if report == "a" else [*others, report]:
        gateway.report(one)
    may_reply.set()
    assert client.messages() == [None, message]


def test_a_read_before_the_changefeed_is_invalidated_at_once(gateway):
    client = gateway.tracking()
    assert client("EVAL redis.call('SELECT',1)return(redis.call('EXISTS','a')) 0") == 0
    assert client.messages() == [invalidation("a")]


def test_a_gap_and_a_flush_invalidate_all_and_tracking_goes_on(gateway):
    client = gateway.tracking()
    for lose in (lambda: gateway.report(HistoryGone("a gap")), lambda: gateway.connect("FLUSHALL")):
        client("GET a")
        lose()
        assert client.messages() == [ALL]
        client("GET b")
        gateway.report("a"), gateway.report("b")
        assert client.messages() == [invalidation("b")]


@pytest.mark.parametrize("write", [["HPEXPIRE h 900 FIELDS 1 f"], ["PEXPIRE h 900"]])
def test_an_expiry_needs_no_write(gateway, monkeypatch, write):
    client = gateway.tracking()
    began_s = time.time()
    monkeypatch.setattr("zkv.net.machine.wall_s", lambda: began_s)
    client("HSET h f 1 g 2", *write)
    began_s += 0.89
    assert client("HGET h f") == b"1"
    assert client.next() == invalidation("h")


def test_a_blocked_connection_gets_invalidations(gateway):
    client = gateway.tracking()
    client("GET a")
    client.send("BLPOP list 0")
    gateway.connect("PING", "SET a 1")
    assert client.next() == invalidation("a")


@pytest.mark.parametrize(("option", "answer", "tracked"), [("OPTIN", "YES", "ac"), ("OPTOUT", "NO", "bd")])
def test_caching_holds_for_one_command_or_transaction(gateway, option, answer, tracked):
    client, caching = gateway.tracking(option), f"CLIENT CACHING {answer}"
    flags = client(caching, "CLIENT TRACKINGINFO")[b"flags"]
    assert set(flags) == {b"on", option.lower().encode(), f"caching-{answer.lower()}".encode()}
    client(caching, "GET a", "GET b", caching, "MULTI", "PING", "GET c", "EXEC", "GET d")
    for key in "abcd":
        gateway.report(key)
    assert client.messages() == [*map(invalidation, tracked)]


def test_a_redirection_delivers_or_tells_that_it_cannot(gateway):
    target = gateway.connect()
    number = target("CLIENT ID")
    old, new = gateway.connect(f"CLIENT TRACKING ON REDIRECT {number}"), gateway.tracking(f"REDIRECT {number}")
    assert old("CLIENT GETREDIR") == number
    target("SUBSCRIBE __redis__:invalidate"), old("MGET a b"), new("GET b")
    gateway.report("a")
    assert target.next() == [b"message", b"__redis__:invalidate", [b"a"]]
    assert (target("QUIT"), target.next()) == (b"OK", "closed")
    gateway.report("b")
    assert (old.next(), new.next()) == ("closed", [b"tracking-redir-broken", number])


def test_a_connection_that_returns_to_protocol_2_is_closed(gateway):
    client = gateway.tracking()
    client("GET a", "HELLO 2")
    gateway.report("a")
    assert client.next() == "closed"


@pytest.mark.parametrize(
    "options",
    ["BCAST OPTIN", "BCAST PREFIX a PREFIX ab", "PREFIX a", "NOLOOP", "OPTIN OPTOUT", "REDIRECT 99", "REDIRECT", "x"],
)
def test_refused_options(redis, options):
    redis("HELLO", 3)
    assert redis("CLIENT", "TRACKING", "ON", *options.split()).startswith("ERR")
    assert redis("CLIENT", "GETREDIR") == -1


@pytest.mark.parametrize("end", ["CLIENT TRACKING OFF", "RESET", "QUIT"])
def test_memory_is_bounded_and_released(gateway, monkeypatch, end):
    monkeypatch.setattr(limits, "TRACKED_BYTES_MAX", 200_000)
    client, connections = gateway.tracking(), gateway.server.connections.process
    many = " ".join(map(str, range(150)))
    client(f"EXISTS {many}", "PING")
    assert connections.held_bytes > 150_000
    client(f"EXISTS {many.replace(' ', ' x')}")
    assert client.messages() == [ALL]
    client(f"EXISTS {many}", end)
    gateway.connect("PING")
    assert not gateway.server.tracked.feeds
    assert connections.held_bytes < 10_000


def test_key_names_need_the_right_and_the_same_user(loop, rows):
    policy = rules_of(app=(Right.READ, "redis-1"), admin=(Right.ADMIN, "*"))
    with closing(Gateway(loop, rows, access=access_of(policy))) as gateway:
        client, stranger = gateway.connect(), gateway.connect()
        client("PING"), stranger("PING")
        first, second = gateway.server._sessions.by_number.values()
        first.rights.login, second.rights.login = login_of("admin", policy), login_of("app", policy)
        assert "does not exist" in client(f"CLIENT TRACKING ON REDIRECT {second.number}")
        client("HELLO 3", "CLIENT TRACKING ON", "GET a")
        first.rights.login = login_of("app", policy)
        gateway.report("a")
        assert client.messages() == [ALL]


def test_a_user_that_only_reads_tracks_only_its_database(loop, rows):
    policy = rules_of(app=(Right.READ, "redis-1"), admin=(Right.ADMIN, "*"))
    with closing(Gateway(loop, rows, access=access_of(policy))) as gateway:
        client, writer = gateway.connect(), gateway.connect()
        client("PING"), writer("PING")
        first, second = gateway.server._sessions.by_number.values()
        first.rights.login, second.rights.login = login_of("app", policy), login_of("admin", policy)
        assert client("HELLO 3", "CLIENT TRACKING ON", "GET a").startswith("NOPERM")
        client("SELECT 1", "GET a")
        assert [*gateway.server.tracked.feeds] == [1]
        writer("SET a 1")
        assert client.messages() == []
        writer("SELECT 1", "SET a 1")
        assert client.messages() == [invalidation("a")]


def test_a_broadcast_has_each_change_under_its_prefixes(gateway):
    client, everything = gateway.tracking("BCAST PREFIX d PREFIX b:"), gateway.tracking("BCAST")
    assert client("CLIENT TRACKING ON").startswith("ERR You can't switch BCAST")
    info = client("GET a", "CLIENT TRACKING ON BCAST PREFIX f", "CLIENT TRACKINGINFO")
    assert (set(info[b"flags"]), info[b"prefixes"]) == ({b"on", b"bcast"}, [b"b:", b"d", b"f"])
    keys = ["a", "b", "b:1", "b:1", "c", "d", "f1", "g"]
    for key in keys:
        gateway.report(key)
    assert client.messages() == [*map(invalidation, ["b:1", "b:1", "d", "f1"])]
    assert everything.messages() == [*map(invalidation, keys)]
    assert (client("SET d 1"), client.messages()) == (b"OK", [invalidation("d")])
    client("CLIENT TRACKING OFF"), everything.messages(), everything("RESET")
    assert not gateway.server.tracked.feeds


def test_a_broadcast_invalidates_all_at_both_ends_of_a_gap_and_goes_on(gateway):
    client = gateway.tracking("BCAST")
    gateway.report(HistoryGone("a gap"))
    gateway.report("a")
    assert client.messages() == [ALL, ALL, invalidation("a")]


def test_a_broadcast_to_the_own_connection_waits_for_its_subscription(gateway):
    client = gateway.connect()
    client(f"CLIENT TRACKING ON REDIRECT {client('CLIENT ID')} BCAST")
    gateway.report("a")
    assert client("SUBSCRIBE __redis__:invalidate")[0] == b"subscribe"
    gateway.report("b")
    assert [client.next()[2], client.next()[2]] == [None, [b"b"]]


def test_a_broadcast_names_only_keys_that_the_user_may_read(loop, rows):
    policy = rules_of(app=(Right.READ, "redis-1"), other=(Right.READ, "redis-2"), admin=(Right.ADMIN, "*"))
    with closing(Gateway(loop, rows, access=access_of(policy))) as gateway:
        client, writer = gateway.connect(), gateway.connect()
        client("PING"), writer("PING")
        first, second = gateway.server._sessions.by_number.values()
        first.rights.login, second.rights.login = login_of("app", policy), login_of("admin", policy)
        client("HELLO 3", "CLIENT TRACKING ON BCAST", "SELECT 1")
        assert client.next() == ALL  # the changefeed has begun
        writer("SET secret 1", "SELECT 1", "SET a 1")
        assert client.messages() == [invalidation("a")]
        first.rights.login = login_of("other", policy)
        writer("SET b 1")
        assert client.next() == "closed"


def seconds_until(condition):
    began_s = time.monotonic()
    while not condition():
        assert time.monotonic() - began_s < 60
        time.sleep(0.001)
    return round(time.monotonic() - began_s, 3)


@pytest.mark.cluster
@pytest.mark.slow
def test_the_cache_of_redis_py_follows_another_gateway(tmp_path, monkeypatch):
    monkeypatch.setattr("redis.connection.HIREDIS_AVAILABLE", False, raising=False)  # the cache of 5.3 fails with it
    options = {"protocol": 3, "cache_config": CacheConfig(), "parser_class": _RESP3Parser}
    with (
        Cluster(data=tmp_path) as cluster,
        ClaimedPorts(2) as claimed,
        running_gateway(cluster, "--redis", f"127.0.0.1:{claimed.ports[0]}"),
        running_gateway(cluster, "--redis", f"127.0.0.1:{claimed.ports[1]}"),
        closing(Connection(claimed.ports[1])) as writer,
        Redis.from_pool(ConnectionPool(host="127.0.0.1", port=claimed.ports[0], **options)) as cached,
        closing(Connection(claimed.ports[0])) as observer,
    ):

        def is_cached(read):
            read()
            observer("CONFIG", "RESETSTAT")
            read()
            return b"get:" not in observer("INFO", "commandstats")

        def follows(what, change, value, key="a"):
            def read():  # redis-py caches no null reply
                return (cached.mget(key) if key == "a" else cached.hmget(key, "f"))[0]

            seconds_until(lambda: is_cached(read))
            assert read() != value
            change()
            sys.stdout.write(f"{what}: {seconds_until(lambda: read() == value)} s\n")

        def write_without_leader():
            cluster.kill(cluster.leader_of(metadata_key(b"a"), "redis-0"))
            seconds_until(lambda: writer("SET", "a", 3) == b"OK")

        follows("first write of a database", lambda: writer("SET", "a", 1), b"1")
        follows("write", lambda: writer("SET", "a", 2), b"2")
        follows("killed leader", write_without_leader, b"3")
        follows("TTL", lambda: writer("SET", "a", 4, "PX", 3_000), b"4")
        follows("expiry", lambda: None, None)
        follows("large value", lambda: writer("SET", "a", "x" * 2_000_000), b"x" * 2_000_000)
        follows("small flush", lambda: writer("FLUSHDB"), None)
        writer("HSET", "h", "f", 1, "g", 2), writer("HPEXPIRE", "h", 3_000, "FIELDS", 1, "f")
        follows("expiry of a field", lambda: None, None, "h")
        follows(
            "many writes", lambda: writer.pipeline([("SET", key, "5") for key in [*map(str, range(500)), "a"]]), b"5"
        )
        with cluster.client() as client:
            follows("dropped table", lambda: client.drop_table("redis-0"), None)
        for number in range(20):
            cached.set("a", number)
            assert cached.get("a") == b"%d" % number
