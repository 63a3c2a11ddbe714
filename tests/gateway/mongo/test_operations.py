"""What tools see of the commands of a gateway, and who may see and kill them."""

import asyncio
import json

import pytest
from bson import Code as JavaScript
from bson import Regex, encode

from tests.documents.store.shop import Shop
from tests.documents.store.stepping import Running
from tests.gateway.mongo.secured import Secured, frame
from zkv.core.access.rules import Right
from zkv.documents.errors import Code
from zkv.documents.store.catalogue.access_rights import NO_RIGHTS
from zkv.documents.store.index_builds.build_leases import running_builds
from zkv.documents.store.layout.collection import Namespace
from zkv.errors import Timeout
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.raw_replies import RawDocument

ADMIN = {"$db": "admin"}


@pytest.mark.rule(47)
@pytest.mark.parametrize(
    ("user", "sees", "kills"),
    [("writer", True, True), ("admin", True, True), ("guest", True, False), ("table", False, False)],
)
def test_a_command_is_seen_and_killed_only_with_the_rights(
    secured: Secured, user: str, sees: bool, kills: bool
) -> None:
    secured.insert("shop.people", {"_id": 1, "n": 0})
    ask, held, released = secured.ask, asyncio.Event(), asyncio.Event()

    async def hold(request: object, **options: object) -> object:
        if not held.is_set():
            held.set()
            await released.wait()
        return await ask(request, **options)

    secured.ask = hold
    update = {"update": "people", "updates": [{"q": {"n": 0}, "u": {"$inc": {"n": 1}}}], "$db": "shop"}
    running = secured.loop.create_task(secured.send("writer", frame(update)))
    secured.loop.run_until_complete(held.wait())
    [shown] = secured.ok("admin", {"currentOp": 1, "ns": "shop.people", **ADMIN})["inprog"]
    assert (shown["op"], shown["effectiveUsers"][0]["user"]) == ("update", "writer")
    asked = {"currentOp": 1, "$ownOps": user not in ("admin", "guest"), "op": "update", **ADMIN}
    assert len(secured.ok(user, asked)["inprog"]) == sees
    secured.ok("admin", {"killOp": 1, "op": shown["opid"], **ADMIN}, gateway=1)
    assert secured.run(user, {"killOp": 1, "op": shown["opid"], **ADMIN})["ok"] == kills
    released.set()
    assert secured.loop.run_until_complete(running).get("code") == (Code.Interrupted if kills else None)
    assert secured.documents("shop.people") == [{"_id": 1, "n": 0 if kills else 1}]


def test_each_gateway_shows_an_index_build_to_those_who_may_read_it(secured: Secured) -> None:
    secured.insert("shop.people", {}, {})
    shop = Shop()
    shop.memory = secured.memory
    build = Running(shop, shop.client.create_indexes(Namespace("shop", "people"), [{"key": {"a": 1}}]))
    asked = {"currentOp": 1, "msg": Regex("^Index Build"), **ADMIN}
    while not secured.ok("admin", asked)["inprog"]:
        assert not build.advance(1).is_done
    [shown] = secured.ok("guest", asked, gateway=1)["inprog"]
    assert (shown["ns"], shown["progress"]) == ("shop.people", {"done": 0, "total": 2})
    assert shown["command"]["indexes"] == [{"v": 2, "key": {"a": 1}, "name": "a_1"}]
    assert secured.run("other", asked)["code"] == Code.Unauthorized
    assert not secured.ok("other", asked | {"$ownOps": True})["inprog"]
    assert not shop.run(running_builds(NO_RIGHTS))
    build.finish()
    assert not secured.ok("admin", asked)["inprog"]


def test_commands_are_shown_while_the_cluster_is_unavailable(secured: Secured) -> None:
    def fail(_: object) -> None:
        raise Timeout("no answer")

    secured.memory.before = fail
    assert len(secured.ok("admin", {"currentOp": 1, **ADMIN})["inprog"]) == 1


def test_idle_cursors_are_shown_to_their_user(secured: Secured) -> None:
    secured.insert("shop.people", {}, {})
    cursor = secured.ok("reader", {"find": "people", "batchSize": 1})["cursor"]["id"]
    stages = [{"$currentOp": {"idleCursors": True}}, {"$match": {"type": "idleCursor"}}]
    for user, wanted in (("reader", [cursor]), ("writer", [])):
        found = secured.ok(user, {"aggregate": 1, "pipeline": stages, "cursor": {}, **ADMIN})["cursor"]["firstBatch"]
        assert [one["cursor"]["cursorId"] for one in found] == wanted


@pytest.mark.parametrize(
    "command",
    [
        {"aggregate": 1, "pipeline": [{"$currentOp": {"allUsers": True}}], "cursor": {"batchSize": 0}, **ADMIN},
        {"aggregate": "databases", "pipeline": [], "cursor": {"batchSize": 0}, "$db": "config"},
        {"find": "databases", "batchSize": 0, "$db": "config"},
    ],
)
def test_a_cursor_ends_with_the_right_on_the_cluster(secured: Secured, command: dict[str, object]) -> None:
    secured.insert("shop.people", {})
    secured.is_mongos = True

    def get_more() -> dict[str, object]:
        cursor = secured.ok("guest", command)["cursor"]
        return {"getMore": cursor["id"], "collection": cursor["ns"].partition(".")[2], "$db": command["$db"]}

    before, after = get_more(), get_more()
    secured.grant("other")
    assert secured.ok("guest", before)["cursor"]["nextBatch"]
    secured.grant("guest", (Right.READ, "documents"))
    assert secured.run("guest", after).get("code") == Code.Unauthorized


def test_records_have_the_plan_and_no_password(secured: Secured) -> None:
    secured.insert("shop.people", {"a": 1}, {"a": 2})
    secured.ok("admin", {"createIndexes": "people", "indexes": [{"key": {"a": -1}, "name": "a"}]})
    secured.ok("admin", {"profile": 1, "slowms": 0})
    secured.ok("reader", {"find": "people", "filter": {"a": 1}})
    secured.ok("admin", {"createUser": "ada", "pwd": "hunter2", "roles": []})
    secured.run("admin", {"explain": {"createUser": "ada", "pwd": "hunter2", "roles": []}})
    secured.run("", {"saslStart": 1, "mechanism": "PLAIN", "payload": "hunter2"})
    lines = secured.ok("guest", {"getLog": "global", **ADMIN})["log"]
    records = secured.documents("shop.system.profile")
    assert "createUser" in str(lines)
    assert "hunter2" not in str([lines, records])
    [logged] = [one for one in (json.loads(line)["attr"] for line in lines) if one["op"] == "query"]
    [profiled] = [one for one in records if one["op"] == "query"]
    for one in (logged, profiled):
        assert (one["planSummary"], one["docsExamined"], one["user"]) == ("IXSCAN { a: -1 }", 1, "reader")
    assert secured.documents("crm.system.profile") == []


@pytest.mark.parametrize(
    "value",
    ["x" * 9_999, b"x" * 9_999, [[]] * 9_999, {"x" * 9_999: 1}, Regex("x" * 9_999), JavaScript("", {"a": "x" * 9_999})],
    ids=lambda value: type(value).__name__,
)
def test_a_record_is_small(secured: Secured, value: object) -> None:
    secured.ok("admin", {"profile": 2})
    secured.ok("admin", {"find": "people", "comment": value})
    assert len(encode(secured.documents("shop.system.profile")[-1])) < 2 * limits.DESCRIBED_BYTES_MAX


def test_top_and_the_sizes_and_accesses_of_indexes(secured: Secured) -> None:
    secured.insert("shop.people", *[{"_id": n, "short": n, "long": "x" * 500} for n in range(200)])
    secured.ok("admin", {"createIndexes": "people", "indexes": [{"key": {n: 1}, "name": n} for n in ("short", "long")]})
    secured.ok("reader", {"find": "people", "filter": {"_id": 1}})
    secured.ok("reader", {"find": "people", "filter": {"short": 1}})
    secured.ok("writer", {"delete": "people", "deletes": [{"q": {"_id": -n}, "limit": 1} for n in (1, 2)]})
    totals = secured.ok("guest", {"top": 1, **ADMIN})["totals"]["shop.people"]
    assert [totals[kind]["count"] for kind in ("queries", "insert", "remove", "total")] == [2, 1, 1, 5]
    stats = secured.ok("reader", {"collStats": "people", "scale": 200})
    assert stats["indexSizes"]["short"] < 100 < 500 < stats["indexSizes"]["long"] < 600
    found = secured.ok("reader", {"aggregate": "people", "pipeline": [{"$indexStats": {}}], "cursor": {}})
    assert {one["name"]: one["accesses"]["ops"] for one in found["cursor"]["firstBatch"]} == {
        "_id_": 3,
        "short": 1,
        "long": 0,
    }


@pytest.mark.parametrize(
    "element",
    [
        b"\x09a\0" + b"\x7f" * 8,
        b"\x06a\0",
        b"\x0ea\0\2\0\0\0s\0",
        b"\x0ba\0(\0z\0",
        b"\x10a\0\1\0\0\0" * 2,
    ],
    ids=["late date", "undefined", "symbol", "invalid pattern", "repeated name"],
)
def test_odd_values_in_a_command_do_not_break_the_records(secured: Secured, element: bytes) -> None:
    secured.ok("admin", {"profile": 2, "slowms": 0})
    odd = RawDocument((len(element) + 5).to_bytes(4, "little") + element + b"\0")
    secured.run("reader", {"find": "people", "filter": {"b": odd}})
    assert len(secured.documents("shop.system.profile")) <= len(
        secured.ok("admin", {"getLog": "global", **ADMIN})["log"]
    )
