"""Temporary files have a limit for their sum, and their space is free as soon as their cursor ends."""

import gc
from collections.abc import Callable, Iterator
from io import BytesIO

import pytest
from bson import Int64

from tests.gateway.mongo.secured import SESSION, Document, Secured
from zkv.documents.errors import Code
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.replica_set import ReplicaSet
from zkv.gateway.mongo.temporary_files import TemporaryFiles
from zkv.net import machine

SPACE = 200_000
PEOPLE = [{"_id": number, "n": number, "text": f"{number:1000}"} for number in range(20)]
FIND = {"find": "people", "sort": {"n": -1}, "batchSize": 1}
SNAPSHOT = {"find": "people", "readConcern": {"level": "snapshot"}}
TRANSACTION = {"lsid": SESSION, "txnNumber": Int64(1), "autocommit": False}


def pipeline(*stages: Document, source: str | int = "people") -> Document:
    return {"aggregate": source, "pipeline": list(stages), "cursor": {"batchSize": 1}}


SORTED = [{"$set": {"a": 1}}, {"$sort": {"n": -1}}]
JOIN = {"$lookup": {"from": "people", "localField": "n", "foreignField": "n", "as": "same"}}
WITH_CURSOR = {
    "find": FIND,
    "sort": pipeline(*SORTED),
    "group": pipeline({"$group": {"_id": "$n", "text": {"$first": "$text"}}}),
    "join": pipeline(JOIN, *SORTED),
}


@pytest.fixture
def shop(secured: Secured, monkeypatch: pytest.MonkeyPatch) -> Iterator[Secured]:
    """The garbage collector is off, because an idle gateway would not run it."""
    monkeypatch.setattr("zkv.documents.limits.SPILL_BYTES", 15_000)
    monkeypatch.setattr(machine, "temporary_file", BytesIO)
    files = TemporaryFiles(SPACE)
    secured.gateways[0] = Gateway(secured, ReplicaSet(secured, ["a:1"]), access=secured.access, temporary_files=files)
    secured.insert("shop.people", *PEOPLE)
    gc.disable()
    yield secured
    gc.enable()


def used(shop: Secured) -> int:
    return shop.gateways[0].temporary_files.size


def refusal(shop: Secured, user: str, command: Document) -> str:
    """Repeat the command until it is refused, and return the message."""
    for _ in range(SPACE // 10_000):
        before, reply = used(shop), shop.run(user, command)
        if not reply["ok"]:
            assert reply["code"] == Code.OutOfDiskSpace
            assert "readConcern" in command or used(shop) == before
            return str(reply["errmsg"])
    raise AssertionError("nothing was refused")


@pytest.mark.parametrize("command", WITH_CURSOR.values(), ids=list(WITH_CURSOR))
def test_one_user_leaves_space_for_another(shop: Secured, command: Document) -> None:
    message = refusal(shop, "reader", command)
    assert "the user reader" in message
    assert f"{SPACE} bytes (--temporary-space)" in message
    assert 0 < used(shop) <= SPACE * limits.SHARE_PERCENT_MAX // 100
    before = used(shop)
    shop.ok("writer", {**FIND, "filter": {"n": {"$lt": 10}}})
    assert used(shop) > before


def test_all_users_together_stay_below_the_limit(shop: Secured) -> None:
    for user in ("reader", "writer", "browser", "owner", "admin"):
        refusal(shop, user, FIND)
    assert SPACE * limits.SHARE_PERCENT_MAX // 100 < used(shop) <= SPACE
    assert "--temporary-space" in refusal(shop, "admin", pipeline({"$set": {"a": {"$range": [0, 999]}}}, {"$out": "b"}))


def test_user_without_rights_gets_little(shop: Secured, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "TEMPORARY_BYTES_WITHOUT_RIGHTS_MAX", SPACE // 3)
    assert "has no right on documents" in refusal(shop, "none", pipeline({"$documents": PEOPLE}, *SORTED, source=1))
    assert 0 < used(shop) <= SPACE // 3


def _expire(shop: Secured, cursor: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "CURSOR_IDLE_S", -1.0)
        shop.gateways[0].cursors.delete_idle()


def _more(cursor: int) -> Document:
    return {"getMore": cursor, "collection": "people", "lsid": SESSION}


ENDS: dict[str, Callable[[Secured, int], object]] = {
    "read": lambda shop, cursor: shop.ok("reader", _more(cursor)),
    "killed": lambda shop, cursor: shop.ok("reader", {"killCursors": "people", "cursors": [cursor], "lsid": SESSION}),
    "session ended": lambda shop, _: shop.ok("reader", {"endSessions": [SESSION], "$db": "admin"}),
    "user removed": lambda shop, _: shop.create_again("reader"),
    "right removed": lambda shop, cursor: (shop.grant("reader"), shop.run("reader", _more(cursor))),
    "expired": _expire,
}


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("name", WITH_CURSOR)
def test_space_is_free_when_the_cursor_ends(shop: Secured, name: str, end: str) -> None:
    cursor = shop.ok("reader", {**WITH_CURSOR[name], "lsid": SESSION})["cursor"]["id"]
    assert used(shop)
    ENDS[end](shop, cursor)
    assert used(shop) == 0


def test_space_is_free_after_an_error_of_a_later_batch(shop: Secured) -> None:
    failing = pipeline(*SORTED, {"$set": {"a": {"$divide": [1, "$n"]}}})
    cursor = shop.ok("reader", {**failing, "lsid": SESSION})["cursor"]["id"]
    assert used(shop)
    assert "divide" in shop.run("reader", _more(cursor))["errmsg"]
    assert used(shop) == 0


def test_space_is_free_when_the_transaction_ends(shop: Secured) -> None:
    shop.ok("reader", {**FIND, **TRANSACTION, "startTransaction": True})
    assert used(shop)
    shop.ok("reader", {"abortTransaction": 1, **TRANSACTION, "$db": "admin"})
    assert used(shop) == 0


def test_snapshot_needs_no_space(shop: Secured) -> None:
    assert shop.ok("reader", SNAPSHOT)["cursor"]["firstBatch"] == PEOPLE
    assert used(shop) == 0
