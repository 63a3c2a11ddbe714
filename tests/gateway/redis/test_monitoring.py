"""INFO, SLOWLOG, settings and the rules of ACL."""

import pymongo
import pytest
import redis as redis_py

from zkv.gateway.redis.protocol.replies import RedisError
from zkv.gateway.redis.server.acl_rules import Permissions
from zkv.testing import Cluster


@pytest.fixture
def client(port):
    with redis_py.Redis(port=port) as client:
        client.config_resetstat()
        yield client


def test_info_counts_commands_errors_and_lookups(client):
    client.set("a", 1)
    client.mget("a", "b", "c")
    for words in (["LLEN", "a"], ["GET"], ["NOSUCH"]):
        with pytest.raises(redis_py.ResponseError):
            client.execute_command(*words)
    info = client.info("all")
    assert (info["keyspace_hits"], info["keyspace_misses"], info["total_error_replies"]) == (1, 2, 3)
    assert (info["errorstat_ERR"], info["errorstat_WRONGTYPE"]) == ({"count": 2}, {"count": 1})
    names = ("calls", "rejected_calls", "failed_calls")
    counts = {name: [info[f"cmdstat_{name}"][one] for one in names] for name in ("set", "llen", "get")}
    assert counts == {"set": [1, 0, 0], "llen": [1, 0, 1], "get": [0, 1, 0]}
    assert info["total_commands_processed"] == 4  # with the reset
    client.config_resetstat()
    assert client.info()["keyspace_misses"] == 0


def test_blocked_clients(redis, other):
    waiting = other.start("BLPOP", "jobs", 0)
    while b"blocked_clients:1" not in redis("INFO", "clients"):
        assert not waiting.done()
    redis("RPUSH", "jobs", "a")
    other.finish(waiting)
    assert b"blocked_clients:0" in redis("INFO", "clients")


def test_the_slow_log_is_bounded_and_has_no_passwords(client):
    client.config_set("slowlog-log-slower-than", 0, "slowlog-max-len", 3)
    client.execute_command("HELLO", 2, "AUTH", "default", "hunter2")
    with pytest.raises(redis_py.ResponseError):
        client.execute_command("ATUH", "hunter2")
    client.set("a", "x" * 130)
    client.rpush("b", *range(40))
    pushed, written, hello = [entry["command"] for entry in client.slowlog_get()]
    assert pushed.endswith(b" 28 ... (11 more arguments)")
    assert written.endswith(b"x... (2 more bytes)")
    assert hello == b"HELLO" + b" (redacted)" * 4


def test_a_setting_without_an_effect_keeps_its_value(redis):
    assert redis("CONFIG", "SET", "save", "", "appendonly", "yes") == b"OK"
    assert redis("CONFIG", "SET", "slowlog-max-len", 5, "save", "60 1").endswith("can't set immutable config")
    assert redis("CONFIG", "GET", "slowlog-max-len") == [b"slowlog-max-len", b"128"]


def test_client_reply_silences_commands(redis):
    commands = ["CLIENT REPLY SKIP", "INCR a", "INCR a", "CLIENT REPLY OFF", "INCR a", "CLIENT REPLY ON", "INCR a"]
    assert [redis(*command.split()) for command in commands] == [False, False, 2, False, False, b"OK", 4]


def roles_after(rules, permissions=None):
    permissions = permissions or Permissions()
    for rule in rules.split():
        permissions.apply(rule.encode())
    return sorted(role.removesuffix("@acl.redis") for role in permissions.roles())


@pytest.mark.parametrize(
    ("rules", "roles"),
    [
        ("", []),
        ("+@all", []),
        ("~* &* +@all", ["all", "channels"]),
        ("allkeys allchannels +@read", ["read"]),
        ("~* +@read +@write +@pubsub", ["write"]),
        ("~* &* +@all -@all +@pubsub", ["channels"]),
    ],
)
def test_rules_become_roles(rules, roles):
    assert roles_after(f"on >hunter2 {rules}") == roles


@pytest.mark.parametrize(
    "rules",
    ["~cache:*", "%R~*", "&news", "+get", "+@all -@dangerous", "~* +@write", "off", "nopass", ">hunter2", "<hunter2"],
)
def test_a_rule_is_refused_if_zkv_would_permit_more(rules):
    with pytest.raises(RedisError, match="Error in ACL SETUSER") as caught:
        roles_after(f"on >secret {rules}")
    assert "hunter2" not in str(caught.value)


def test_roles_of_zkv_stay_until_a_reset():
    assert roles_after("resetpass >new", Permissions.of_roles(["ops"])) == ["ops"]
    assert roles_after("reset on >new ~* +@read", Permissions.of_roles(["ops"])) == ["read"]
    with pytest.raises(RedisError, match="zkv role"):
        roles_after("-@all", Permissions.of_roles(["ops"]))


@pytest.mark.cluster
@pytest.mark.release
def test_acl_manages_the_users_of_a_real_cluster():
    with Cluster(nodes=1, gateways=1, secure=True) as cluster:
        with pymongo.MongoClient(cluster.mongo_uri) as first:
            first.admin.command("createUser", "root", pwd="root", roles=["root"])
        root = redis_py.Redis.from_url(cluster.redis_url, username="root", password="root")
        app = redis_py.Redis.from_url(cluster.redis_url, username="app", password="one")
        with root, app:
            root.execute_command("ACL", "SETUSER", "app", "on", ">one", "~*", "+@read")
            assert app.get("a") is None
            with pytest.raises(redis_py.exceptions.NoPermissionError):
                app.set("a", 1)
            root.execute_command("ACL", "SETUSER", "app", "+@write")
            assert app.set("a", 1)
            with pytest.raises(redis_py.exceptions.NoPermissionError):
                app.config_set("notify-keyspace-events", "Ex")
            assert root.config_set("notify-keyspace-events", "Ex")
            assert "+@write" in root.acl_getuser("app")["categories"]
            assert root.acl_deluser("app", "nosuch") == 1
            assert root.acl_users() == ["root"]
