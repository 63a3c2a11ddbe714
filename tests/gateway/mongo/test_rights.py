"""Logins of drivers."""

import asyncio
import threading
from collections.abc import Iterator
from queue import Queue

import pymongo
import pytest
from pymongo.errors import OperationFailure

from tests.gateway.access.policies import access_of, rules_of
from zkv.core.access.rules import Right
from zkv.documents.errors import Code
from zkv.gateway.access import logins
from zkv.gateway.access.access import Access
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.connection import Connection
from zkv.gateway.mongo.replica_set import ReplicaSet, Topology

USERS = {"reader": (Right.READ, "documents.shop.people"), "guest": (Right.READ, "*")}
POLICY = rules_of(**USERS)


@pytest.fixture(scope="module")
def access() -> Access:
    return access_of(POLICY)


@pytest.fixture(scope="module")
def port(access: Access) -> Iterator[int]:
    """The port of a gateway without a cluster."""
    replica_set = ReplicaSet(None, ["localhost:1"])  # type: ignore[arg-type]  # no client
    replica_set.topology = Topology(("localhost:1",), "localhost:1", 1)
    gateway = Gateway(None, replica_set, access=access)  # type: ignore[arg-type]  # no client
    ports: Queue[int] = Queue()
    loop, is_ended = asyncio.new_event_loop(), asyncio.Event()

    async def serve() -> None:
        def connection() -> Connection:
            return Connection(gateway, "localhost:1")

        server = await loop.create_server(connection, "127.0.0.1", 0)
        ports.put(server.sockets[0].getsockname()[1])
        await is_ended.wait()
        server.close()
        replica_set.set_topology(Topology(()))  # drivers wait for a change
        while len(asyncio.all_tasks()) > 1:
            await asyncio.sleep(0.001)

    thread = threading.Thread(target=loop.run_until_complete, args=[serve()])
    thread.start()
    yield ports.get()
    loop.call_soon_threadsafe(is_ended.set)
    thread.join()
    loop.close()


def connect(port: int, user: str = "", password: str = "") -> "pymongo.MongoClient[dict[str, object]]":
    options = {"username": user, "password": password or user * 2} if user else {}
    return pymongo.MongoClient("127.0.0.1", port, directConnection=True, **options)  # type: ignore[arg-type]


def test_drivers_log_in(port: int) -> None:
    with connect(port, "reader") as client:
        info = client.admin.command("connectionStatus")["authInfo"]
        assert info["authenticatedUsers"] == [{"user": "reader", "db": "admin"}]
        assert info["authenticatedUserRoles"] == [{"role": "reader", "db": "admin"}]
        assert [user["user"] for user in client.admin.command("usersInfo", 1)["users"]] == ["reader"]
        with pytest.raises(OperationFailure, match="user 'reader' has no write right on table 'documents'") as refused:
            client.shop.people.insert_one({})
        assert refused.value.code == Code.Unauthorized


def test_wrong_logins_are_refused(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logins, "FAILED_S", 0.0)
    for user, password in (("reader", "wrong"), ("unknown", "x")):
        with connect(port, user, password) as client, pytest.raises(OperationFailure, match="failed") as refused:
            client.admin.command("ping")
        assert refused.value.code == Code.AuthenticationFailed
    with connect(port) as client:
        client.admin.command("ping")
        with pytest.raises(OperationFailure, match="Command find requires authentication") as refused:
            client.shop.people.find_one()
        assert refused.value.code == Code.Unauthorized


def test_large_commands_are_dropped_before_a_login(port: int) -> None:
    """So that a client without a login needs little memory."""
    with connect(port) as client:
        for _ in range(2):
            with pytest.raises(OperationFailure, match="Command requires authentication") as refused:
                client.shop.people.insert_one({"text": "x" * 5_000_000})
            assert refused.value.code == Code.Unauthorized
            client.admin.command("ping")  # on the same connection


def test_a_login_ends_with_its_user(port: int, access: Access) -> None:
    with connect(port, "guest") as client:
        client.admin.command("getLog", "*")
        access.use(rules_of(2, **{name: grant for name, grant in USERS.items() if name != "guest"}))
        with pytest.raises(OperationFailure, match="requires authentication"):
            client.admin.command("getLog", "*")
