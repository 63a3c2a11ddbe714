"""A change of a password under open clients of all interfaces, on two gateways."""

from base64 import b64encode
from collections.abc import Callable
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pymongo
import pytest
from pymongo.errors import PyMongoError

import zkv
from tests.cluster.users import command, target
from tests.cluster.waits import wait_until
from tests.gateway.access.probes import RedisConnection
from zkv.errors import ZkvError
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

Reads = list[Callable[[], bool]]


def succeeds(call: Callable[[], object]) -> bool:
    try:
        call()
    except ZkvError, PyMongoError:
        return False
    return True


def open_clients(stack: ExitStack, cluster: Cluster, name: str, password: str, token: str) -> Reads:
    """For Redis, MongoDB, and HTTP by password and by token: a function that says whether a read succeeds."""
    gateway = cluster.gateway(name)
    redis = stack.enter_context(RedisConnection(gateway.redis_port))
    redis("AUTH", "ann", password)
    mongo = pymongo.MongoClient[dict[str, object]](gateway.mongo_uri, username="ann", password=password)
    stack.enter_context(mongo)
    http = stack.enter_context(closing(HTTPConnection("127.0.0.1", gateway.http_port, timeout=60)))

    def get(authorization: str) -> bool:
        http.request("GET", "/v1/tables/default", headers={"Authorization": authorization})
        response = http.getresponse()
        response.read()
        return response.status == 200

    return [
        lambda: redis("EXISTS", "a") == "0",
        lambda: succeeds(mongo.shop.people.find_one),
        lambda: get("Basic " + b64encode(f"ann:{password}".encode()).decode()),
        lambda: get(f"Bearer {token}"),
    ]


def outcomes(reads: Reads) -> set[bool]:
    return {read() for read in reads}


def test_open_clients_work_during_a_change_and_end_with_their_password() -> None:
    with Cluster(nodes=1, gateways=2, secure=True) as cluster, ExitStack() as stack:

        def run(*words: str, password: str = "") -> str:
            ended = command(cluster, *words, password=password)
            assert (ended.returncode, ended.stderr) == (0, "")
            return ended.stdout.strip()

        def clients(password: str, token: str, *gateways: str) -> Reads:
            native = stack.enter_context(zkv.connect(target(cluster, "ann", password)))
            reads = [read for name in gateways for read in open_clients(stack, cluster, name, password, token)]
            return [*reads, lambda: succeeds(lambda: native.get("a"))]

        def await_gateway(name: str, token: str) -> None:
            wait_until(open_clients(stack, cluster, name, "none", token)[-1], "the gateway has the new rules")

        run("role", "grant", "app", "admin", "*")
        run("user", "add", "ann", "--role", "app", password="old")
        old_token = run("user", "token", "ann")
        run("user", "add", "bob", "--role", "app", password="bob")
        for name in ("gateway1", "gateway2"):
            anonymous = open_clients(stack, cluster, name, "none", "00")[-1]
            wait_until(lambda read=anonymous: not read(), "the gateway asks for logins")  # type: ignore[misc]
        old = clients("old", old_token, "gateway1", "gateway2")
        assert outcomes(old) == {True}

        run("user", "passwd", "ann", "--keep-old", password="new")
        assert run("user", "list").splitlines()[1].split()[:3] == ["ann", "app", "2"]
        run("user", "passwd", "bob", password="changed")
        for name in ("gateway1", "gateway2"):
            await_gateway(name, run("user", "token", "bob"))
        new_token = run("user", "token", "ann")
        new = clients("new", new_token, "gateway1", "gateway2")
        old += clients("old", old_token, "gateway1", "gateway2")
        assert outcomes(old + new) == {True}

        run("user", "retire", "ann")
        wait_until(lambda: outcomes(old) == {False}, "all clients of the old password are refused")
        assert outcomes(new + clients("new", new_token, "gateway2")) == {True}
        assert "only one password" in command(cluster, "user", "retire", "ann").stderr

        with RedisConnection(cluster.gateway().redis_port) as redis:
            assert redis("AUTH", "ann", "new") == redis("ACL", "SETUSER", "bob", ">next") == b"OK"
            assert "has two passwords" in str(redis("ACL", "SETUSER", "bob", ">third"))
            assert "no such password" in str(redis("ACL", "SETUSER", "bob", "<third"))
            assert redis("ACL", "SETUSER", "bob", "<changed") == b"OK"
            assert "has a password" in str(redis("ACL", "SETUSER", "bob", "<next"))
            assert [redis("AUTH", "bob", password) == b"OK" for password in ("changed", "next")] == [False, True]
