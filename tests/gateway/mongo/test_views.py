"""Views: their rights, and what two gateways see of them."""

from io import BytesIO
from typing import Any

import pytest

from tests.gateway.mongo.deletions import wait_for_deletions
from tests.gateway.mongo.secured import Document, Secured
from zkv.core.access.rules import Right
from zkv.documents.errors import Code
from zkv.net import machine

pytestmark = pytest.mark.rule(45)

PUBLIC = {"create": "public", "viewOn": "secrets", "pipeline": [{"$unset": "pin"}]}
JOIN = {"from": "secrets", "localField": "_id", "foreignField": "_id", "as": "x"}
GRAPH = {"from": "secrets", "startWith": "$_id", "connectFromField": "_id", "connectToField": "_id", "as": "x"}
READING_SECRETS = [
    {"$lookup": JOIN},
    {"$graphLookup": GRAPH},
    {"$unionWith": "secrets"},
    {"$facet": {"f": [{"$lookup": {"from": "public", "pipeline": [{"$unionWith": "secrets"}], "as": "x"}}]}},
]


@pytest.fixture
def shop(secured: Secured) -> Secured:
    """The user `writer` may read the view `public`, and write to names that begin with `own`."""
    secured.insert("shop.secrets", {"_id": 1, "pin": 7}, {"_id": 2, "pin": 8})
    secured.ok("admin", PUBLIC)
    secured.grant("writer", (Right.READ, "documents.shop.public"), (Right.WRITE, "documents.shop.own*"))
    return secured


def found(shop: Secured, command: Document, user: str = "admin", gateway: int = 0) -> list[Document]:
    return shop.ok(user, command, gateway=gateway)["cursor"]["firstBatch"]


def aggregate(name: str, *stages: Any) -> Document:
    return {"aggregate": name, "pipeline": list(stages), "cursor": {}}


def test_the_right_to_a_view_opens_only_its_results(shop: Secured) -> None:
    assert found(shop, {"find": "public"}, "writer") == [{"_id": 1}, {"_id": 2}]
    assert found(shop, {"find": "public", "filter": {"pin": 7}}, "writer") == []
    assert found(shop, aggregate("own", {"$unionWith": "public"}), "writer") == [{"_id": 1}, {"_id": 2}]
    assert [one["name"] for one in found(shop, {"listCollections": 1}, "writer")] == ["public"]
    for user, command in (
        ("writer", {"find": "secrets"}),
        ("reader", {"find": "public"}),
        ("writer", {"drop": "public"}),
    ):
        assert shop.run(user, command)["code"] == Code.Unauthorized


@pytest.mark.parametrize("stage", [*READING_SECRETS, {"$out": "secrets"}, {"$merge": "secrets"}], ids=str)
def test_stages_of_a_command_do_not_get_the_rights_of_the_view(shop: Secured, stage: Document) -> None:
    assert shop.run("writer", aggregate("public", stage))["code"] == Code.Unauthorized
    assert shop.run("writer", {"explain": aggregate("public", stage)})["code"] == Code.Unauthorized


def test_variables_of_a_command_do_not_change_what_a_view_shows(shop: Secured) -> None:
    stages = [{"$match": {"$expr": {"$eq": ["$pin", 7]}}}, {"$project": {"_id": 1}}]
    shop.ok("admin", {"collMod": "public", "viewOn": "secrets", "pipeline": stages})
    assert found(shop, aggregate("public") | {"let": {"CURRENT": {"pin": 7}}}, "writer") == [{"_id": 1}]


@pytest.mark.parametrize("name", ["create", "collMod"])
def test_a_definition_needs_the_rights_to_all_that_it_reads(shop: Secured, name: str) -> None:
    shop.ok("writer", {"create": "own", "viewOn": "public"})
    definitions = [{"viewOn": "public", "pipeline": [stage]} for stage in READING_SECRETS]
    for definition in ({"viewOn": "secrets", "pipeline": []}, *definitions):
        command = {name: "own" if name == "collMod" else "own2", **definition}
        reply = shop.run("writer", command)
        assert reply["code"] == Code.Unauthorized
        assert "no read right" in reply["errmsg"]
        assert "documents.shop.secrets" in reply["errmsg"]
    assert found(shop, {"find": "own"}, "writer") == [{"_id": 1}, {"_id": 2}]


def test_a_cursor_ends_with_the_right_to_its_view(shop: Secured) -> None:
    cursor = shop.ok("writer", {"find": "public", "batchSize": 1})["cursor"]["id"]
    shop.grant("writer", (Right.READ, "documents.shop.secrets"))
    assert shop.run("writer", {"getMore": cursor, "collection": "public"})["code"] == Code.Unauthorized


@pytest.mark.parametrize("read", [{"find": "c"}, {"find": "c", "filter": {"_id": 1}}, aggregate("c")], ids=str)
def test_each_gateway_sees_the_present_meaning_of_a_name(shop: Secured, read: Document) -> None:
    first = [{"$limit": 1}]
    changes: list[tuple[list[Document], Document]] = [
        ([{"insert": "c", "documents": [{"_id": 1, "own": 1}]}], {"own": 1}),
        ([{"drop": "c"}, {"create": "c", "viewOn": "secrets", "pipeline": first}], {"pin": 7}),
        ([{"collMod": "c", "viewOn": "public", "pipeline": first}], {}),
        ([{"drop": "c"}, {"insert": "c", "documents": [{"_id": 1, "own": 2}]}], {"own": 2}),
    ]
    for commands, fields in changes:
        for command in commands:
            shop.ok("admin", command)
        assert found(shop, read, gateway=1) == [{"_id": 1, **fields}]


def test_a_gateway_that_knew_a_collection_does_not_write_to_its_view(shop: Secured) -> None:
    insert = {"insert": "c", "documents": [{}]}
    shop.ok("admin", insert, gateway=1)
    shop.ok("admin", {"drop": "c"})
    shop.ok("admin", {"create": "c", "viewOn": "secrets"})
    reply = shop.run("admin", insert, gateway=1)
    assert reply.get("writeErrors", [reply])[0]["code"] == Code.CommandNotSupportedOnView


def test_a_query_on_a_view_uses_the_index_of_its_collection(shop: Secured) -> None:
    explained = shop.ok("admin", {"explain": {"find": "public", "filter": {"_id": 2}}})
    assert explained["stages"][0]["$cursor"]["executionStats"]["totalDocsExamined"] == 1


def test_statistics_count_views_apart_from_collections(shop: Secured) -> None:
    shop.ok("admin", {"create": "alone", "viewOn": "none", "$db": "crm2"})
    assert [shop.ok("admin", {"dbStats": 1, "$db": "crm2"})[name] for name in ("collections", "views")] == [0, 1]
    assert "crm2" in [one["name"] for one in shop.ok("admin", {"listDatabases": 1, "$db": "admin"})["databases"]]


def test_views_have_a_greatest_depth(shop: Secured, monkeypatch: pytest.MonkeyPatch) -> None:
    shop.ok("admin", {"create": "joining", "viewOn": "secrets", "pipeline": [{"$unionWith": "public"}]})
    monkeypatch.setattr("zkv.documents.store.layout.limits.VIEW_LEVELS_MAX", 1)
    assert shop.run("admin", {"create": "second", "viewOn": "public"})["code"] == Code.ViewDepthLimitExceeded
    assert shop.run("admin", aggregate("secrets", {"$unionWith": "joining"}))["code"] == Code.ViewDepthLimitExceeded


def test_a_change_stream_goes_on_after_a_view_has_replaced_a_collection(shop: Secured) -> None:
    shop.insert("shop.c", {"_id": 0})
    cursor = shop.ok("browser", {**aggregate("", {"$changeStream": {}}), "aggregate": 1})["cursor"]["id"]
    shop.insert("shop.c", {"_id": 1})
    shop.ok("admin", {"drop": "c"})
    shop.ok("admin", {"create": "c", "viewOn": "secrets"})
    events = shop.ok("browser", {"getMore": cursor, "collection": "$cmd.aggregate"})["cursor"]["nextBatch"]
    assert [one["operationType"] for one in events] == ["insert", "drop"]


def test_a_killed_cursor_of_a_view_closes_its_temporary_file(shop: Secured, monkeypatch: pytest.MonkeyPatch) -> None:
    files: list[BytesIO] = []
    monkeypatch.setattr("zkv.documents.limits.SPILL_BYTES", 1)
    monkeypatch.setattr(machine, "temporary_file", lambda: files.append(BytesIO()) or files[-1])
    shop.insert("shop.secrets", *({"_id": number} for number in range(3, 9)))
    find = {"find": "public", "sort": {"n": 1}, "batchSize": 1}
    shop.ok("writer", {**find, "allowDiskUse": False})
    assert not files
    cursor = shop.ok("writer", find)["cursor"]["id"]
    assert not all(file.closed for file in files)
    shop.ok("writer", {"killCursors": "public", "cursors": [cursor]})
    wait_for_deletions()
    assert all(file.closed for file in files)
