"""A command that asks for one moment gets it or an error."""

from typing import Any

import pytest
from bson import Int64, Timestamp

from tests.gateway.mongo.secured import SESSION, Document, Secured
from zkv.documents.errors import Code
from zkv.gateway.mongo import limits
from zkv.net import machine

SNAPSHOT = {"readConcern": {"level": "snapshot"}}
TRANSACTION = {"lsid": SESSION, "txnNumber": Int64(1), "autocommit": False}
PEOPLE = [{"_id": number, "age": 30} for number in range(4)]
FIND = {"find": "people"}


@pytest.fixture
def shop(secured: Secured) -> Secured:
    secured.insert("shop.people", *PEOPLE)
    return secured


def at(time: object) -> Document:
    return {"readConcern": {"level": "snapshot", "atClusterTime": time}}


def more(cursor: Document) -> Document:
    return {"getMore": cursor["id"], "collection": "people"}


def begin(shop: Secured, **options: Any) -> Document:
    cursor: Document = shop.ok("reader", {**FIND, **SNAPSHOT, **options})["cursor"]
    return cursor


def test_all_batches_and_commands_show_the_moment_of_the_first(shop: Secured) -> None:
    cursor = begin(shop, batchSize=0)
    shop.ok("admin", {"update": "people", "updates": [{"q": {}, "u": {"$inc": {"age": 1}}, "multi": True}]})
    shop.insert("shop.people", {"_id": 9})
    same = at(cursor["atClusterTime"])
    assert shop.ok("reader", {**more(cursor), "batchSize": 1})["cursor"]["nextBatch"] == PEOPLE[:1]
    assert shop.ok("reader", {**more(cursor), **same})["cursor"]["nextBatch"] == PEOPLE[1:]
    assert shop.ok("reader", {**FIND, "filter": {"_id": 2}, **same})["cursor"]["firstBatch"] == [PEOPLE[2]]
    aggregated = shop.ok("reader", {"aggregate": "people", "pipeline": [], "cursor": {}, **same})["cursor"]
    assert (aggregated["firstBatch"], aggregated["atClusterTime"]) == (PEOPLE, cursor["atClusterTime"])
    assert shop.ok("reader", {"count": "people", **same})["n"] == len(PEOPLE)
    distinct = shop.ok("reader", {"distinct": "people", "key": "age", **same})
    assert (distinct["values"], distinct["atClusterTime"]) == ([30], cursor["atClusterTime"])
    assert shop.ok("reader", {"count": "people", **SNAPSHOT})["n"] == len(PEOPLE) + 1


def test_time_names_a_snapshot_only_for_its_user_and_gateway(shop: Secured, monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = machine.wall_s()
    monkeypatch.setattr(machine, "wall_s", lambda: now_s - 1)  # so that the time of day separates no two replies
    same = {**FIND, **at(begin(shop)["atClusterTime"])}
    assert shop.run("reader", same, gateway=1)["code"] == Code.SnapshotTooOld
    assert shop.run("admin", same)["code"] == Code.SnapshotTooOld
    assert shop.run("reader", {**FIND, **at(shop.ok("reader", FIND)["operationTime"])})["code"] == Code.SnapshotTooOld


def test_snapshot_needs_the_rights_of_each_read(shop: Secured) -> None:
    assert shop.run("none", {**FIND, **SNAPSHOT})["code"] == Code.Unauthorized
    assert not shop.memory.snapshots
    shop.insert("shop.secrets", {"_id": 1})
    assert shop.run("reader", {"find": "secrets", **at(begin(shop)["atClusterTime"])})["code"] == Code.Unauthorized


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ({"insert": "people", "documents": [{}], **SNAPSHOT}, Code.InvalidOptions),
        ({"listCollections": 1, **SNAPSHOT}, Code.InvalidOptions),
        ({**FIND, "tailable": True, **SNAPSHOT}, Code.InvalidOptions),
        ({"find": "system.profile", **SNAPSHOT}, Code.InvalidOptions),
        ({"explain": {**FIND, **SNAPSHOT}}, Code.InvalidOptions),
        ({"aggregate": "people", "pipeline": [{"$out": "copy"}], "cursor": {}, **SNAPSHOT}, Code.InvalidOptions),
        ({"aggregate": "people", "pipeline": [{"$changeStream": {}}], "cursor": {}, **SNAPSHOT}, Code.InvalidOptions),
        ({**FIND, "readConcern": {"level": "majority", "atClusterTime": Timestamp(1, 1)}}, Code.InvalidOptions),
        ({**FIND, **TRANSACTION, "startTransaction": True, **at(Timestamp(1, 1))}, Code.InvalidOptions),
        ({**FIND, **at(7)}, Code.TypeMismatch),
        ({**FIND, "readConcern": {"level": "Snapshot"}}, Code.FailedToParse),
        ({**FIND, "readConcern": {"atTime": 1}}, 40415),
    ],
)
def test_read_concern_that_cannot_be_met_is_refused(shop: Secured, command: Document, code: int) -> None:
    assert shop.run("admin", command)["code"] == code


@pytest.mark.parametrize("level", ["local", "available", "majority", "linearizable"])
def test_other_levels_need_no_snapshot(shop: Secured, level: str) -> None:
    reply = shop.ok("reader", {**FIND, "readConcern": {"level": level, "afterClusterTime": Timestamp(1, 1)}})
    assert (reply["cursor"]["firstBatch"], shop.memory.snapshots) == (PEOPLE, {})


@pytest.mark.parametrize(
    ("first", "second", "code"),
    [
        ({**TRANSACTION, "startTransaction": True}, {}, 50740),
        ({}, {**TRANSACTION, "startTransaction": True}, 50739),
        (SNAPSHOT, {**TRANSACTION, "startTransaction": True}, 50739),
        ({}, SNAPSHOT, Code.InvalidOptions),
        (SNAPSHOT, at(Timestamp(1, 1)), Code.InvalidOptions),
    ],
)
def test_cursor_does_not_continue_at_another_moment(
    shop: Secured, first: Document, second: Document, code: int
) -> None:
    cursor = shop.ok("reader", {**FIND, "batchSize": 1, **first})["cursor"]
    assert shop.run("reader", {**more(cursor), **second})["code"] == code


def test_unused_snapshots_make_room(shop: Secured, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SNAPSHOTS_MAX", 3)  # one user gets two
    cursor, unused = begin(shop, batchSize=1), begin(shop)
    begin(shop, batchSize=1)
    assert len(shop.memory.snapshots) == 2
    assert shop.run("reader", {**FIND, **at(unused["atClusterTime"])})["code"] == Code.SnapshotTooOld
    assert shop.run("reader", {**FIND, **SNAPSHOT})["code"] == Code.ExceededMemoryLimit
    assert shop.ok("reader", more(cursor))["cursor"]["nextBatch"] == PEOPLE[1:]


def test_expired_snapshot_is_an_error(shop: Secured, monkeypatch: pytest.MonkeyPatch) -> None:
    cursor, unused = begin(shop, batchSize=1, noCursorTimeout=True), begin(shop)
    now_s = machine.monotonic_s()
    for idle_s, expired in ((limits.SNAPSHOT_IDLE_S, unused), (limits.CURSOR_IDLE_S, cursor)):
        monkeypatch.setattr(machine, "monotonic_s", lambda idle_s=idle_s: now_s + idle_s)
        assert [kept.time for kept in shop.gateways[0].snapshots.delete_idle()] == [expired["atClusterTime"]]
    assert shop.run("reader", more(cursor))["code"] == Code.SnapshotTooOld


def test_snapshot_that_stays_in_use_ends_too(shop: Secured, monkeypatch: pytest.MonkeyPatch) -> None:
    time = begin(shop)["atClusterTime"]
    end_s = machine.monotonic_s() + limits.SNAPSHOT_S_MAX
    monkeypatch.setattr(machine, "monotonic_s", lambda: end_s - limits.SNAPSHOT_IDLE_S / 2)
    shop.ok("reader", {**FIND, **at(time)})
    monkeypatch.setattr(machine, "monotonic_s", lambda: end_s)
    assert shop.run("reader", {**FIND, **at(time)}).get("code") == Code.SnapshotTooOld
    assert [kept.time for kept in shop.gateways[0].snapshots.delete_idle()] == [time]
