"""Gateways as the nodes of a Redis Cluster, and as Sentinels."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest

from tests.gateway.access.policies import access_of, login_of, rules_of
from tests.gateway.redis.conftest import RedisClient
from zkv.core.access.rules import Right
from zkv.core.client.request import WAIT
from zkv.errors import StartError
from zkv.gateway.listeners import parse_announced
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.server.service import RedisServer
from zkv.gateway.redis.server.topology.cluster_slots import ClusterMode
from zkv.gateway.redis.server.topology.listeners import Listeners, Roles
from zkv.gateway.redis.server.topology.modes import Address
from zkv.gateway.redis.server.topology.sentinel_mode import SentinelMode
from zkv.gateway.service import Listener

pytestmark = pytest.mark.rule(69)

NODES = [Address(name, 7000) for name in "abc"]
LIBRARY = "#!lua name=one\nredis.register_function('one', function() return 1 end)"


@pytest.fixture
def state():
    return SimpleNamespace(now_s=0.0, is_current=True)


@pytest.fixture
def nodes(server, loop, state):
    modes = [ClusterMode(address, lambda: state.is_current, lambda: state.now_s) for address in NODES]
    for mode in modes:
        mode.set_membership(dict(zip(NODES, NODES, strict=True)))
    state.now_s += 2
    return [RedisClient(server, loop, mode) for mode in modes]


def test_the_nodes_share_all_slots(nodes):
    slots = nodes[1]("CLUSTER", "SLOTS")
    assert [(first, last, owner[0]) for first, last, owner in slots] == [
        (0, 5461, b"a"),
        (5462, 10922, b"b"),
        (10923, 16383, b"c"),
    ]
    assert slots[1][2][2] == nodes[1]("CLUSTER", "MYID")
    assert b" b:7000@0 myself,master - 0 0 2 connected 5462-10922\n" in nodes[1]("CLUSTER", "NODES")
    assert [shard[1] for shard in nodes[0]("CLUSTER", "SHARDS")] == [one[:2] for one in slots]
    assert b"cluster_size:3" in nodes[0]("CLUSTER", "INFO")
    assert b"cluster_enabled:1" in nodes[0]("INFO", "cluster")
    assert (nodes[0]("CLUSTER", "KEYSLOT", "{foo}bar"), nodes[0]("CLUSTER", "REPLICAS", slots[0][2][2].decode())) == (
        12182,
        [],
    )
    assert (nodes[0]("ASKING"), nodes[0]("SELECT", 1)) == (b"OK", "ERR SELECT is not allowed in cluster mode")


@pytest.mark.parametrize(
    "words", [("SELECT", 1), ("MOVE", "foo", 1), ("COPY", "foo", "foo", "DB", 1), ("SWAPDB", 1, 2)]
)
def test_no_command_of_a_node_reaches_another_database(nodes, redis, words):
    node, script = nodes[2], "redis.call('SELECT', 0) return redis.call(unpack(ARGV))"
    node("SET", "foo", 1)
    in_transaction = [node("MULTI"), node(*words), node("EXEC")][-1][0]
    for reply in (node(*words), node("EVAL", script, 0, *words), str(in_transaction)):
        assert reply.endswith("is not allowed in cluster mode")
    assert (node("COPY", "foo", "bar", "DB", 0), node("FUNCTION", "LOAD", LIBRARY)) == (1, b"one")
    assert (redis("SELECT", 1), redis("DBSIZE")) == (b"OK", 0)


def test_each_key_has_one_node_and_the_others_name_it(nodes):
    for number in range(200):
        replies = [node("INCR", f"key:{number}") for node in nodes]
        assert replies.count(1) == 1
        assert {one.split()[2] for one in replies if one != 1} == {str(NODES[replies.index(1)])}
    listed = [key for node in nodes for key in node("KEYS", "*")]
    scanned = [key for node in nodes for key in node("SCAN", 0, "COUNT", 1_000)[1]]
    assert len(listed) == len(set(listed)) == len(scanned) == sum(node("DBSIZE") for node in nodes) == 200


def test_a_redirection_ends_a_transaction(nodes):
    replies = [nodes[0](*words) for words in (["MULTI"], ["SET", "foo", 1], ["EXEC"])]
    assert (replies[1], replies[2][:9], nodes[2]("GET", "foo")) == ("MOVED 12182 c:7000", "EXECABORT", None)


def test_a_node_with_a_new_or_doubtful_view_serves_all_keys(nodes, state):
    state.is_current = False
    assert nodes[0]("INCR", "foo") == 1
    state.is_current = True
    nodes[0].session.mode.set_membership(dict.fromkeys(NODES[:2]))
    assert nodes[0]("INCR", "foo") == 2
    state.now_s += 2
    assert nodes[0]("INCR", "foo") == "MOVED 12182 b:7000"


def test_a_library_can_be_sent_to_each_node(nodes, redis):
    assert [node("FUNCTION", "LOAD", LIBRARY) for node in nodes] == [b"one"] * 3
    assert (
        nodes[0]("FUNCTION", "LOAD", LIBRARY + " ")
        == redis("FUNCTION", "LOAD", LIBRARY)
        == "ERR Library 'one' already exists"
    )
    assert [node("FUNCTION", "DELETE", "one") for node in nodes] == [b"OK"] * 3
    assert redis("FUNCTION", "DELETE", "one") == "ERR Library not found"


def test_a_single_server_is_no_cluster_and_no_sentinel(redis):
    assert redis("CLUSTER", "SLOTS") == "ERR This instance has cluster support disabled"
    assert "--sentinel" in redis("SENTINEL", "MASTERS")


@pytest.fixture
def sentinel(state):
    mode = SentinelMode(Address("a", 26379), NODES[0], ["mymaster"], lambda: state.is_current)
    mode.set_membership({Address(node.host, 26379): node for node in NODES})
    return mode


def test_a_sentinel_names_its_gateway_while_it_reaches_the_cluster(sentinel, server, loop, state):
    client = RedisClient(server, loop, sentinel)
    assert client("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") == [b"a", b"7000"]
    assert client("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "other") is None
    assert client("SENTINEL", "MASTER", "other") == "ERR No such master with that name"
    assert client("SENTINEL", "MASTERS") == [client("SENTINEL", "MASTER", "mymaster")]
    assert [one[1] for one in client("SENTINEL", "REPLICAS", "mymaster")] == [b"b:7000", b"c:7000"]
    assert [one[3:6:2] for one in client("SENTINEL", "SENTINELS", "mymaster")] == [[b"b", b"26379"], [b"c", b"26379"]]
    assert (client("ROLE"), len(client("SENTINEL", "MYID"))) == ([b"sentinel", [b"mymaster"]], 40)
    assert client("SENTINEL", "SLAVES", "mymaster") == client("SENTINEL", "REPLICAS", "mymaster")
    assert (b"SLOTS" in client("SENTINEL", "HELP"), b"MASTERS" in client("SENTINEL", "HELP")) == (False, True)
    assert client("SET", "key", 1).startswith("ERR unknown command 'set'")
    state.is_current = False
    assert client("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster").startswith("MASTERDOWN")
    assert b"s_down,o_down,master" in client("SENTINEL", "MASTER", "mymaster")


def test_only_the_sentinel_publishes_a_new_master(sentinel, server, loop, redis):
    client = RedisClient(server, loop, sentinel)
    assert client("SUBSCRIBE", "+switch-master") == [b"subscribe", b"+switch-master", 1]
    assert redis("PUBLISH", "+switch-master", "mymaster a 7000 false 1") == 0
    sentinel.set_membership({Address(node.host, 26379): node for node in NODES[:2]})
    assert [*iter(client.next, False)] == [[b"message", b"+switch-master", b"mymaster c 7000 a 7000"]]


def test_a_login_opens_the_channels_of_a_sentinel_and_no_others(sentinel, rows, loop):
    policy = rules_of(ann=(Right.WRITE, "redis-0"), admin=(Right.ADMIN, "*"))
    server = RedisServer(rows, 6379, Channels(), access=(access := access_of(policy)))
    client, plain, admin = RedisClient(server, loop, sentinel), RedisClient(server, loop), RedisClient(server, loop)
    assert client("SUBSCRIBE", "+switch-master").startswith("NOAUTH")
    for one, user in ((client, "ann"), (plain, "ann"), (admin, "admin")):
        one.session.rights.login = login_of(user, policy)
    assert plain("SUBSCRIBE", "+switch-master").startswith("NOPERM")
    assert client("PUBLISH", "+switch-master", "false").startswith("NOPERM")
    assert client("PUBSUB", "CHANNELS").startswith("ERR unknown command")
    assert (client("SUBSCRIBE", "news")[2], client("PSUBSCRIBE", "*")[2]) == (1, 2)
    assert admin("PUBLISH", "news", "secret") == 0
    client.session.wire = client.session.wire._replace(close=(close := MagicMock()))
    client.session.review_rights()
    sentinel.set_membership({Address(node.host, 26379): node for node in NODES[:2]})
    assert ([one[2] for one in iter(client.next, False)], close.called) == ([b"+switch-master"], False)
    access.use(rules_of(2, admin=(Right.ADMIN, "*")))
    client.session.review_rights()
    assert close.called


@pytest.mark.parametrize(("count", "texts"), [(1, []), (3, [b"mymaster a 7000 b 7000"])])
def test_a_gateway_that_stops_names_another_master(server, loop, count, texts):
    plain, own = Listener("a", 7000), Listener("a", 26379)
    listeners = Listeners(AsyncMock(), [plain, own], Roles(sentinels=[own]))
    listeners.mode_of(own).set_membership({Address(node.host, 26379): node for node in NODES[:count]})
    client = RedisClient(server, loop, listeners.mode_of(own))
    client("SUBSCRIBE", "+switch-master")
    loop.run_until_complete(listeners.stop())
    assert [one[2] for one in iter(client.next, False)] == texts


def test_addresses_that_clients_cannot_use_are_refused():
    plain, other = Listener("0.0.0.0", 6379), Listener("0.0.0.0", 26379)
    with pytest.raises(StartError, match="--announce 6379="):
        Listeners(None, [plain, other], Roles(sentinels=[other]))
    with pytest.raises(StartError, match="give --redis"):
        Listeners(None, [other], Roles(sentinels=[other]))
    with pytest.raises(StartError, match="cannot announce"):
        parse_announced(["6380=a:1"], [plain])
    announced = parse_announced(["6379=a:1", "26379=a:2"], [plain, other])
    assert Listeners(None, [plain, other], Roles(sentinels=[other], announced=announced)).mode_of(other).master == (
        "a",
        1,
    )


def test_the_rights_of_redis_clients_do_not_cover_the_addresses(loop):
    """Otherwise a user that may publish could send the others, with their passwords, to an address of its choice."""

    async def ask(request, **_):
        if request.kind == WAIT:  # no change arrives
            await loop.create_future()

    client = AsyncMock(scan=MagicMock(), ask=AsyncMock(side_effect=ask))
    plain, *others = [Listener("a", port) for port in (1, 2, 3)]
    listeners = Listeners(client, [plain, *others], Roles(others[:1], others[1:]))

    async def join_and_leave():
        await listeners.start()
        await listeners.stop()

    loop.run_until_complete(join_and_leave())
    [table] = {call.kwargs["table"] for call in client.method_calls if "table" in call.kwargs}
    assert {call.args[0].table for call in client.ask.call_args_list} == {table}
    assert not table.startswith("redis")
