"""A document whose date has passed only as its model reads it is neither returned nor deleted before a migration."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Any

import pytest

import zkv
from tests.client.models.memory_database import migrate, of_app
from tests.documents.store.placed_shop import layout
from tests.documents.store.shop import Shop
from zkv.documents.store.operations import ttl_indexes

pytestmark = pytest.mark.rule(111)

OLD, NEW = datetime(1971, 1, 1, tzinfo=UTC), datetime(2100, 1, 1, tzinfo=UTC)


@dataclass
class Login:
    id: int
    token: str
    at: datetime | None = OLD
    state: str = "open"


CASES: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {
    "text": ({"at": OLD.isoformat()}, {}),
    "text with microseconds and a zone": ({"at": "1971-01-01T00:00:00.000001+02:00"}, {}),
    "default": ({}, {}),
    "default and sparse": ({}, {"sparse": True}),
    "default of the filter": ({"at": OLD}, {"partialFilterExpression": {"state": "open"}}),
}
CALLS: list[Callable[[Any], Any]] = [
    lambda logins: logins.find_one({"id": 0}),
    lambda logins: logins.find_one({"token": "a"}),
    lambda logins: logins.find().to_list(),
    lambda logins: logins.count_documents({}),
    lambda logins: logins.count_documents({"token": "a"}),
    lambda logins: logins.distinct("token"),
    lambda logins: logins.aggregate([{"$group": {"_id": "$token"}}]).to_list(),
    lambda logins: logins.update_one({"id": 0}, {"$set": {"at": NEW}}),
    lambda logins: logins.update_one({"token": "a"}, {"$set": {"at": NEW}}),
    lambda logins: logins.update_many({}, {"$set": {"at": NEW}}),
    lambda logins: logins.replace_one({"id": 0}, Login(0, "a", NEW), upsert=True),
    lambda logins: logins.find_one_and_delete({"token": "a"}),
]


def logins_with(stored: dict[str, Any], **options: Any) -> tuple[Shop, Any]:
    """Return a collection with this document, and a live one."""
    shop, indexes = Shop(), [zkv.Index("at", expireAfterSeconds=60, **options), zkv.Index("token", unique=True)]
    logins = of_app(shop).collection("users", Login, times="utc", indexes=indexes)
    logins.insert_one(Login(1, "b", NEW))
    logins.raw.insert_one({"_id": 0, "token": "a", **stored})
    return shop, logins


@pytest.mark.parametrize("case", CASES)
def test_each_call_that_matches_it_is_refused_until_the_migration(case: str) -> None:
    shop, logins = logins_with(CASES[case][0], **CASES[case][1])
    before = logins.raw.find_one({"_id": 0})
    for call in CALLS:
        with pytest.raises(zkv.DocumentError, match=r"_id 0 .*zkv migrate"):
            call(logins)
    assert shop.run(ttl_indexes.expire(shop.client._state, layout(shop))) == 0
    assert logins.raw.find_one({"_id": 0}) == before
    assert [one.id for one in logins.find({"id": {"$ne": 0}})] == [1]
    assert logins.count_documents({"token": "b"}) == 1
    assert [one.examples for one in migrate(logins, is_check=True).warnings] == [["0"]]
    assert migrate(logins).problems == []
    assert (logins.find_one({"id": 0}), logins.count_documents({})) == (None, 1)
    assert shop.run(ttl_indexes.expire(shop.client._state, layout(shop))) == 1


def test_time_without_a_zone_is_refused_until_it_is_corrected() -> None:
    _, logins = logins_with({"at": "1971-01-01T00:00:00"})
    for call in CALLS:
        with pytest.raises(zkv.DocumentError, match=r"_id 0 .*without a time zone"):
            call(logins)
    assert logins.count_documents({"token": "b"}) == 1
    assert [one.examples for one in migrate(logins, is_check=True).problems] == [["0"]]
    logins.raw.update_one({"_id": 0}, {"$set": {"at": NEW}})
    assert logins.count_documents({}) == 2


@pytest.mark.parametrize("stored", [{"at": NEW.isoformat()}, {"at": None}])
def test_document_whose_time_has_not_passed_is_found(stored: dict[str, Any]) -> None:
    _, logins = logins_with(stored)
    assert (logins.find_one({"id": 0}).token, logins.count_documents({}), logins.distinct("token")) == ("a", 2, [*"ab"])


@pytest.mark.parametrize("case", CASES)
def test_count_reads_no_document_while_all_are_in_the_form(case: str) -> None:
    shop, logins = logins_with({"at": NEW, "state": "open"}, **CASES[case][1])
    counts = [partial(logins.count_documents, filter) for filter in ({}, {"token": {"$gt": ""}})]
    few = [shop.requests_of(count) for count in counts * 2][2:]
    logins.insert_many([Login(id, str(id), NEW) for id in range(2, 150)])
    assert [shop.requests_of(count) for count in counts] == few
    assert logins.aggregate([{"$sort": {"token": 1}}, {"$group": {"_id": "$id"}}, {"$count": "n"}]).to_list() == [
        {"n": 150}
    ]


def test_another_client_keeps_the_document_through_raw() -> None:
    shop, logins = logins_with({})
    with pytest.raises(zkv.DocumentError, match="`raw`"):
        logins.find_one({"id": 0})
    of_app(shop).collection("users", Login).raw.update_one({"_id": 0}, {"$set": {"at": NEW}})
    assert logins.update_one({"id": 0}, {"$set": {"state": "done"}}).modified_count == 1
