"""The argument `collation` of the Python client, with dicts and with models."""

from dataclasses import dataclass
from typing import Any

import pytest
from pymongo.collation import Collation

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop
from zkv.documents.errors import DocumentError

ANY_CASE = {"locale": "en", "strength": 2}
ADA = {"login": "ADA"}
CHANGE = {"$set": {"visits": 1}}


@dataclass
class User:
    id: int
    login: str
    team: str = "Core"
    visits: int = 0


def users_of(*indexes: zkv.Index) -> Any:
    users = database(Shop()).collection("users", User, indexes=indexes)
    users.insert_many(User(id, login, "web") for id, login in enumerate(["Zoe", "adam", "Ada", "ada"]))
    return users


@pytest.mark.parametrize("collation", [ANY_CASE, Collation("en", strength=2)])
@pytest.mark.parametrize("is_typed", [False, True])
def test_each_method_with_a_filter_takes_a_collation(is_typed: bool, collation: Any) -> None:
    typed = users_of()
    users, new = (typed, User(2, "Ada")) if is_typed else (typed.raw, {"login": "Ada"})
    assert users.find_one(ADA) is None
    assert users.find_one(ADA, collation=collation) == users.find_one({"_id": 2})
    assert len(users.find(ADA, collation=collation).to_list()) == users.count_documents(ADA, collation=collation) == 2
    assert users.find(ADA).collation(collation).explain()["executionStats"]["nReturned"] == 2
    assert users.find(sort="login").collation(collation).to_list()[-1] == users.find_one({"login": "Zoe"})
    assert len(users.distinct("login", collation=collation)) == 3
    counting = typed.raw.aggregate([{"$match": ADA}, {"$count": "n"}], collation=collation)
    assert counting.to_list() == [{"n": 2}]
    assert users.update_one(ADA, CHANGE, collation=collation).matched_count == 1
    assert users.update_many(ADA, CHANGE, collation=collation).matched_count == 2
    assert users.replace_one(ADA, new, collation=collation).matched_count == 1
    assert users.find_one_and_update(ADA, CHANGE, collation=collation) is not None
    assert users.find_one_and_delete(ADA, collation=collation) is not None
    assert users.delete_one(ADA, collation=collation).deleted_count == 1
    assert users.delete_many({"login": "ZOE"}, collation=collation).deleted_count == 1
    assert [one.login for one in typed.find()] == ["adam"]


def test_login_is_found_by_its_index() -> None:
    users = users_of(zkv.Index("login", collation=Collation("en", strength=2)))
    stats = users.find({"login": "zOE"}, collation=ANY_CASE).explain()["executionStats"]
    assert (stats["nReturned"], stats["totalDocsExamined"]) == (1, 1)


@pytest.mark.parametrize(
    "index",
    [
        zkv.Index("login"),
        zkv.Index("team"),
        zkv.Index("team", collation=ANY_CASE),
        zkv.Index([("visits", 1), ("team", 1)], collation=ANY_CASE),
        zkv.Index([("_id", 1), ("login", 1), ("visits", 1)]),
    ],
)
def test_default_of_an_older_document_is_compared_in_the_collation(index: zkv.Index) -> None:
    users = users_of(index)
    users.raw.insert_one({"_id": 9, "login": "Old"})
    for filter in ({"team": "CORE"}, {"team": {"$gt": "b", "$lt": "d"}}, {"visits": 0, "team": {"$in": ["core"]}}):
        assert [one.id for one in users.find(filter, collation=ANY_CASE)] == [9]
        assert users.count_documents(filter, collation=ANY_CASE) == 1
        assert users.update_many(filter, {"$set": {"login": "Old"}}, collation=ANY_CASE).matched_count == 1
    users.insert_one(User(10, "new", "art"))
    assert [one.team for one in users.find(sort="team", limit=3, collation=ANY_CASE)] == ["art", "Core", "web"]
    assert sorted(users.distinct("team", collation=ANY_CASE)) == ["Core", "art", "web"]


def test_default_is_found_behind_a_text_in_an_index_without_the_collation() -> None:
    @dataclass
    class Visit:
        id: int
        site: int
        login: str
        count: int = 1

    index = zkv.Index([("site", 1), ("login", 1), ("count", 1)])
    visits = database(Shop()).collection("visits", Visit, indexes=[index])
    visits.insert_one(Visit(1, 7, "zoe"))
    visits.raw.insert_one({"_id": 2, "site": 7, "login": "ada"})
    assert [one.id for one in visits.find({"site": 7, "login": "ADA", "count": 1}, collation=ANY_CASE)] == [2]


@pytest.mark.parametrize("collation", ["en", {"strength": 2}, {"locale": "en", "strenght": 2}])
def test_invalid_collation_is_refused(collation: Any) -> None:
    users = users_of()
    with pytest.raises(DocumentError, match="collation"):
        users.find_one({"id": 1}, collation=collation)
    with pytest.raises(DocumentError, match="collation"):
        users.delete_many({}, collation=collation)
    assert users.count_documents({}) == 4
