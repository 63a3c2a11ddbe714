"""`zkv import --from` with a real cluster, and a real MongoDB if there is one."""

import json
from collections.abc import Callable, Iterator
from datetime import datetime

import pymongo
import pytest
from bson import Decimal128, MinKey, ObjectId, Timestamp
from pymongo.database import Database

from tests.differential import real_servers
from zkv.cli.main import run
from zkv.documents.errors import Code
from zkv.moving.mongo import pymongo_source
from zkv.moving.saved_state import TABLE
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]
_NOT_PRIMARY = 10107


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    if real_servers.find("mongod") is None:
        pytest.skip(real_servers.missing("mongod"))
    with real_servers.mongod() as port:
        yield port


def fail(source: pymongo.MongoClient, command: str, code: int) -> None:
    data = {"failCommands": [command], "errorCode": int(code)}
    source.admin.command("configureFailPoint", "failCommand", mode={"times": 1}, data=data)


def test_server_is_copied_followed_and_compared(
    port: int, zkv_cluster: Cluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pymongo_source, "_PAGE_DOCUMENTS", 2)

    def imported(*words: str, password: str = "secret") -> tuple[int, dict]:
        uri = f"mongodb://mover:{password}@127.0.0.1:{port}"
        code = run(["import", "--from", uri, "--address", zkv_cluster.address, "--json", *words])
        output = capsys.readouterr()
        assert "secret" not in output.out + output.err
        return code, json.loads(output.out) | {"errors": output.err}

    with pymongo.MongoClient("127.0.0.1", port) as source:
        source.admin.command("createUser", "mover", pwd="secret", roles=["readAnyDatabase"])
        shop, ids = source.shop, [MinKey(), None, 1, 2.5, Decimal128("3"), "a", {"b": 1}, b"c", ObjectId(), True]
        shop.users.insert_many(
            [{"_id": one, "seat": seat, "t": {"t": Timestamp(0, 0)}} for seat, one in enumerate(ids)]
        )
        shop.users.create_index("seat", unique=True)
        shop.users.create_index("born", expireAfterSeconds=10**9, partialFilterExpression={"seat": {"$gt": 1}})
        shop.users.create_index("name", collation={"locale": "en", "strength": 2})
        shop.command("collMod", "users", validator={"$jsonSchema": {"required": ["name"]}}, validationLevel="moderate")
        source.other.large.insert_one({"content": bytes(3_000_000), "at": datetime(2020, 1, 1)})
        shop.create_collection("readings", timeseries={"timeField": "at"})
        assert "Authentication failed" in imported(password="secret2")[1]["errors"]
        code, report = imported()
        assert (code, [line.partition(":")[0] for line in report["unsupported"]]) == (1, ["shop.readings"])
        code, report = imported("--skip-unsupported")
        assert (code, report["copied"]) == (0, len(ids) + 1), report
        assert imported("--verify")[1]["differences"] == ["shop.readings: only in the source"]

        shop.readings.drop()
        for user, seat in [(1, -1), ("a", 2), (1, 5)]:
            shop.users.update_one({"_id": user}, {"$set": {"seat": seat}})
        shop.users.delete_one({"_id": {"b": 1}})
        shop.users.drop_index("name_1")
        shop.users.rename("people")
        shop.people.aggregate([{"$out": "users"}])
        source.drop_database("other")
        monkeypatch.setattr("zkv.moving.move._follow", lambda move, run: None)  # as Ctrl-C does
        fail(source, "aggregate", Code.ChangeStreamHistoryLost)
        assert "no longer has the changes" in imported("--follow")[1]["errors"]
        fail(source, "find", _NOT_PRIMARY)
        code, report = imported("--follow", "--verify")
        assert (code, report["compared"], report["differences"]) == (0, 2 * len(ids) - 2, []), report
    with zkv_cluster.client() as client:
        assert client.documents("other").large.count_documents({}) == 0
        assert not any(b"secret" in key + value for key, value in client.scan(table=TABLE))


def test_a_secondary_completes_no_import_and_no_comparison(
    port: int, zkv_cluster: Cluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    uri = f"mongodb://127.0.0.1:{port}/direct?directConnection=true"
    command = ["import", "--from", uri, "--address", zkv_cluster.address]
    with pymongo.MongoClient(uri) as source:
        source.direct.users.insert_one({})
        monkeypatch.setattr(
            "zkv.moving.move._follow", lambda move, run: source.admin.command("replSetStepDown", 600, force=True)
        )
        try:
            for words in (["--follow"], ["--verify"], ["--replace"]):  # the first one begins at the primary
                assert run([*command, *words]) != 0
                assert "the source is not the primary" in capsys.readouterr().err
        finally:
            source.admin.command("replSetFreeze", 0)
            real_servers.wait_until(lambda: source.admin.command("hello")["isWritablePrimary"], "it is the primary")
        assert run([*command, "--verify"]) == 0
        source.drop_database("direct")


@pytest.mark.parametrize("uri", ["mongodb://u:12/secret@127.0.0.1", "mongodb://u:sec:ret@@127.0.0.1", "x://u:secret@h"])
def test_invalid_uri_is_not_quoted(uri: str, zkv_cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["import", "--from", uri, "--address", zkv_cluster.address]) == 2
    assert "sec" not in "".join(capsys.readouterr())


def test_kinds_of_indexes_arrive(port: int, zkv_cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    with pymongo.MongoClient("127.0.0.1", port) as source:
        kinds = source.kinds
        kinds.places.insert_one({"name": "Old Mill", "at": {"type": "Point", "coordinates": [7, 50]}, "xy": [1, 2]})
        kinds.places.create_index([("name", "text"), ("note", "text")], weights={"name": 3}, default_language="german")
        for key in ([("at", "2dsphere")], [("xy", "2d")], [("$**", 1)], [("name", "hashed")]):
            kinds.places.create_index(key)
        command = ["import", "--from", f"mongodb://127.0.0.1:{port}/kinds", "--address", zkv_cluster.address]
        try:
            assert (run(command), run([*command, "--verify"])) == (0, 0), capsys.readouterr().err
        finally:
            source.drop_database("kinds")


def fill_view(database: Database, turn: int) -> None:
    database.places.insert_one({"name": "mill", "turn": turn})
    pipeline = [{"$match": {"turn": turn}}]
    database.command("collMod" if turn else "create", "named", viewOn="places", pipeline=pipeline)


def fill_capped(database: Database, turn: int) -> None:
    if not turn:
        database.create_collection("log", capped=True, size=10_000, max=4)
    database.log.insert_many({"_id": -number - 10 * turn} for number in range(5 - 3 * turn))
    database.log.update_one({}, {"$set": {"turn": turn}})


def fill_collated(database: Database, turn: int) -> None:
    if not turn:
        database.create_collection("words", collation={"locale": "fr", "strength": 1})
        database.words.insert_many({"_id": word} for word in ("a", "B", "c", "D"))
        database.words.create_index("a")
        database.words.create_index("b", collation={"locale": "simple"})
    database.words.delete_one({"_id": "ete"})
    database.words.insert_one({"_id": ["Été", "ete"][turn]})


@pytest.mark.parametrize("fill", [fill_view, fill_capped, fill_collated])
def test_kinds_of_collections_are_copied_and_followed(
    fill: Callable[[Database, int], None],
    port: int,
    zkv_cluster: Cluster,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(pymongo_source, "_PAGE_DOCUMENTS", 2)
    monkeypatch.setattr("zkv.moving.move._follow", lambda move, run: None)
    command = ["import", "--from", f"mongodb://127.0.0.1:{port}/{fill.__name__}", "--address", zkv_cluster.address]
    with pymongo.MongoClient("127.0.0.1", port) as source:
        try:
            for turn in range(2):
                fill(source[fill.__name__], turn)
                assert run([*command, "--follow", "--verify"]) == 0, capsys.readouterr().err
        finally:
            source.drop_database(fill.__name__)
