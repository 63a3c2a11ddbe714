"""Cursors, transactions and the stored results of retryable writes belong to one user."""

import asyncio
from hashlib import sha256

import bson
import pytest
from bson import Binary, Int64

from tests.gateway.mongo.cursors import more
from tests.gateway.mongo.examples import pipeline
from tests.gateway.mongo.secured import SESSION, Document, Secured, frame
from zkv.client.documents.blocking import new_store
from zkv.documents.errors import Code
from zkv.documents.store.layout import limits as store_limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.transactions.transaction import commit_again
from zkv.gateway.mongo import limits

pytestmark = pytest.mark.rule(47)

FIND = {"find": "people", "batchSize": 1, "lsid": SESSION}
NUMBER = {"lsid": SESSION, "txnNumber": Int64(5)}
WITHIN = {**NUMBER, "autocommit": False}
BEGIN = {"insert": "people", "documents": [{"_id": "new"}], "startTransaction": True, **WITHIN}
COMMIT = {"commitTransaction": 1, "$db": "admin", **WITHIN}
ABORT = {"abortTransaction": 1, "$db": "admin", **WITHIN}
INCREMENT = {"findAndModify": "people", "query": {"_id": 0}, "update": {"$inc": {"n": 1}}, "new": True, **NUMBER}
UID = sha256(b"writer@admin").digest()


@pytest.fixture(autouse=True)
def people(secured: Secured) -> None:
    secured.insert("shop.people", *({"_id": number} for number in range(4)))


def test_a_cursor_belongs_to_its_user(secured: Secured) -> None:
    opened = secured.ok("reader", FIND)
    assert secured.run("writer", more(opened)).get("code") == Code.CursorNotFound
    assert secured.ok("writer", {"killCursors": "people", "cursors": [opened["cursor"]["id"]]})["cursorsKilled"] == []
    for user, name in (("", "endSessions"), ("writer", "endSessions"), ("writer", "killSessions")):
        secured.ok(user, {name: [SESSION]})
    secured.ok("reader", more(opened, batchSize=1))
    secured.create_again("reader")
    assert secured.run("reader", more(opened)).get("code") == Code.CursorNotFound
    assert len(secured.gateways[0].cursors) == 0


@pytest.mark.parametrize("gateway", [0, 1])
@pytest.mark.parametrize("command", [COMMIT, ABORT, ABORT | {"txnNumber": Int64(9)}], ids=["commit", "abort", "later"])
def test_a_transaction_belongs_to_its_user(secured: Secured, command: Document, gateway: int) -> None:
    secured.ok("writer", BEGIN)
    assert secured.run("database", command, gateway=gateway).get("code") == Code.NoSuchTransaction
    secured.ok("database", {"endSessions": [SESSION]})
    assert len(secured.documents("shop.people")) == 4
    secured.ok("writer", COMMIT)
    secured.ok("writer", COMMIT, gateway=1)
    assert len(secured.documents("shop.people")) == 5
    assert secured.run("owner", COMMIT).get("code") == Code.NoSuchTransaction


def test_a_new_user_with_the_same_name_has_no_transaction(secured: Secured) -> None:
    secured.ok("writer", BEGIN)
    secured.create_again("writer")
    assert secured.run("writer", COMMIT).get("code") == Code.NoSuchTransaction


def test_a_reader_commits_without_a_write(secured: Secured) -> None:
    version = secured.memory.version
    secured.ok("reader", {"find": "people", "startTransaction": True, **WITHIN})
    secured.ok("reader", COMMIT)
    assert secured.memory.version == version


def test_each_user_has_its_own_results_of_retryable_writes(secured: Secured) -> None:
    def increment(user: str, number: int, gateway: int) -> int:
        return secured.ok(user, INCREMENT | {"txnNumber": Int64(number)}, gateway=gateway)["value"]["n"]

    writes = [("writer", 5), ("database", 9), ("owner", 5), ("table", 1)]
    for gateway in (0, 1, 0):
        assert [increment(user, number, gateway) for user, number in writes] == [1, 2, 3, 4]
    assert increment("writer", 6, 1) == 5
    assert increment("database", 9, 0) == 2


@pytest.mark.rule(42)
@pytest.mark.parametrize("gateway", [0, 1])
def test_a_repetition_with_a_new_password_gets_the_first_outcome(secured: Secured, gateway: int) -> None:
    secured.ok("writer", INCREMENT)
    secured.create_again("writer")
    assert secured.ok("writer", INCREMENT, gateway=gateway)["value"]["n"] == 1
    later = {"txnNumber": Int64(6)}
    secured.ok("writer", BEGIN | later)
    secured.ok("writer", COMMIT | later)
    secured.create_again("writer")
    secured.ok("writer", COMMIT | later, gateway=gateway)


def test_the_results_of_long_writes_of_two_users_stay_apart(secured: Secured, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store_limits, "SESSION_OUTCOMES", 1)

    def upsert(user: str, gateway: int) -> list[Document]:
        updates = [{"q": {user: n}, "u": {"$inc": {"n": 1}}, "upsert": True} for n in range(4)]
        return secured.ok(user, {"update": "people", "updates": updates, **NUMBER}, gateway=gateway)["upserted"]

    first = [upsert(user, 0) for user in ("writer", "owner")]
    assert first[0] != first[1]
    assert [upsert(user, 1) for user in ("writer", "owner")] == first


def test_results_without_an_owner_are_found(secured: Secured) -> None:
    """Release 0.2.0 stores them, as a gateway without users does."""
    retry, store = RetryId(bytes(SESSION["id"]), 5), new_store()
    secured.memory.run(store.find_and_modify(Namespace("shop", "people"), INCREMENT, retry=retry))
    secured.memory.run(store.begin_transaction(retry).commit(retry))
    assert secured.ok("writer", INCREMENT)["value"]["n"] == 1
    secured.ok("writer", COMMIT)


def test_results_are_stored_where_release_0_2_0_looks(secured: Secured) -> None:
    session = bytes(SESSION["id"])
    secured.ok("writer", INCREMENT)
    (row,) = [bson.decode(value) for key, (_, value) in secured.memory.rows.items() if key.endswith(b"/s" + session)]
    assert (row["n"], row["a"]["0"]["value"]["n"]) == (5, 1)
    secured.ok("writer", BEGIN)
    secured.ok("writer", COMMIT)
    assert secured.memory.run(commit_again(RetryId(session, 5)))


@pytest.mark.parametrize(
    ("user", "command", "is_killed"),
    [
        ("admin", {"killAllSessions": []}, True),
        ("admin", {"killAllSessions": [{"user": "writer", "db": "admin"}]}, True),
        ("admin", {"killAllSessions": [{"user": "reader", "db": "admin"}]}, False),
        ("admin", {"killAllSessionsByPattern": []}, True),
        ("admin", {"killAllSessionsByPattern": [{"uid": UID}]}, True),
        ("admin", {"killAllSessionsByPattern": [{"lsid": {**SESSION, "uid": UID}}]}, True),
        ("admin", {"killAllSessionsByPattern": [{"lsid": {"id": Binary(bytes(16), 4), "uid": UID}}]}, False),
        ("writer", {"killSessions": [SESSION]}, True),
        ("writer", {"killSessions": []}, True),
        ("reader", {"killSessions": []}, False),
    ],
)
def test_killed_sessions_lose_cursors_and_transactions(
    secured: Secured, user: str, command: Document, is_killed: bool
) -> None:
    opened = secured.ok("writer", FIND)
    secured.ok("writer", BEGIN)
    secured.ok(user, command)
    codes = [secured.run("writer", one).get("code") for one in (more(opened), COMMIT)]
    assert codes == ([Code.CursorNotFound, Code.NoSuchTransaction] if is_killed else [None, None])


@pytest.mark.parametrize("name", ["killSessions", "killCursors"])
def test_a_kill_interrupts_a_command_that_waits(secured: Secured, name: str) -> None:
    opened = secured.ok("reader", pipeline({"$changeStream": {}}) | {"lsid": SESSION})
    kills = {"killSessions": {name: [SESSION]}, "killCursors": {name: "people", "cursors": [opened["cursor"]["id"]]}}
    commands = [more(opened, maxTimeMS=2_000, lsid=SESSION), kills[name]]

    async def both() -> list[Document]:
        return await asyncio.gather(*(secured.send("reader", frame(one | {"$db": "shop"})) for one in commands))

    assert secured.loop.run_until_complete(both())[0].get("code") == Code.Interrupted
    assert len(secured.gateways[0].cursors) == 0


def until_refused(secured: Secured, user: str, command: Document) -> int:
    """How often the command succeeds, each time in another session."""
    for count in range(50):
        reply = secured.run(user, command | {"lsid": {"id": Binary(b"%16d" % count, 4)}})
        if not reply["ok"]:
            assert reply["code"] == Code.ExceededMemoryLimit
            return count
    raise AssertionError("the command was not refused")


HOLDERS = {
    "sort": FIND | {"sort": {"text": 1}},
    "filter": FIND | {"filter": {"text": {"$ne": "y" * 200_000}}, "batchSize": 0},
    "lookup": pipeline({"$limit": 2}, {"$lookup": {"from": "people", "pipeline": [{"$skip": 1}], "as": "x"}})
    | {"cursor": {"batchSize": 1}},
    "reads": {"find": "people", "filter": {"_id": {"$in": [10, 11]}}, "startTransaction": True, **WITHIN},
    "writes": BEGIN | {"documents": [{"text": "x" * 200_000}]},
}


@pytest.mark.parametrize("name", HOLDERS)
def test_a_user_gets_a_part_of_the_memory(secured: Secured, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "OPEN_BYTES_MAX", 2_000_000, raising=False)
    secured.insert("shop.people", *({"_id": number, "text": "x" * 100_000} for number in (10, 11)))
    count = until_refused(secured, "writer", HOLDERS[name])
    assert 2 <= count <= 7
    assert secured.run("owner", FIND)["ok"]
    secured.ok("admin", {"killAllSessions": []})
    assert until_refused(secured, "writer", HOLDERS[name]) == count


@pytest.mark.parametrize(("limit", "command"), [("CURSORS_MAX", FIND), ("TRANSACTIONS_MAX", BEGIN)])
def test_a_user_gets_a_part_of_the_slots(
    secured: Secured, limit: str, command: Document, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, limit, 16)
    assert [until_refused(secured, user, command) for user in ("writer", "owner")] == [8, 4]
    connections = secured.gateways[0].access.connections
    (report,) = connections.used_up().values()
    assert report.startswith("the user writer holds 8 of the 12 open ")
    secured.ok("admin", {"killAllSessions": []})
    assert connections.used_up() == {}


def test_the_cursors_of_a_transaction_end_with_it(secured: Secured) -> None:
    opened = secured.ok("writer", FIND | {"startTransaction": True, **WITHIN})
    secured.ok("writer", more(opened, batchSize=1, **WITHIN))
    secured.ok("writer", COMMIT)
    assert len(secured.gateways[0].cursors) == 0


def test_a_cursor_that_grows_with_a_later_batch_is_charged(secured: Secured, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "OPEN_BYTES_MAX", 100_000)
    secured.insert("shop.people", {"text": "x" * 100_000})
    opened = secured.ok("reader", FIND | {"sort": {"text": 1}, "batchSize": 0})
    assert secured.run("reader", more(opened, batchSize=1)).get("code") == Code.ExceededMemoryLimit
    assert len(secured.gateways[0].cursors) == 0
