"""The document that an upsert inserts: its id, and the defaults that its operators build on."""

from dataclasses import asdict, dataclass
from typing import Any
from uuid import UUID, uuid4

import pytest
from bson import ObjectId
from pydantic import BaseModel, Field, create_model
from pymongo import UpdateOne

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop


class Usage(BaseModel):
    calls: int = 10
    fastest: float = 0.0
    plan: str = "free"


class Account(BaseModel):
    id: int
    credits: int = Field(100, alias="c")
    best: int | None = None
    roles: list[str] = ["user"]
    usage: Usage = Usage(calls=20)
    trial: Usage | None = None
    counts: dict[str, int] = {"a": 1}


def opened(model: Any) -> Any:
    return database(Shop()).collection("things", model)


@pytest.mark.parametrize(
    "update",
    [
        {"$inc": {"credits": -1, "best": 1}},
        {"$mul": {"credits": 2}, "$push": {"roles": "admin"}},
        {"$pull": {"roles": "user"}, "$bit": {"credits": {"or": 1}}},
        {"$inc": {"usage.calls": 1, "counts.a": 1, "counts.b": 1}},
        {"$set": {"usage.plan": "paid"}, "$unset": {"trial.plan": 1, "counts.a": 1}},
    ],
)
def test_upsert_gives_what_an_insert_and_an_update_give(update: Any) -> None:
    accounts = opened(Account)
    accounts.raw.insert_one({"_id": 1})
    accounts.update_one({"id": 1}, update)
    new = accounts.find_one_and_update({"id": 2}, update, upsert=True, return_document=True)
    assert new == accounts.find_one({"id": 1}).model_copy(update={"id": 2}) != Account(id=2)


def test_min_and_max_begin_with_their_operand_and_the_filter_comes_before_a_default() -> None:
    accounts = opened(Account)
    update = {"$inc": {"usage.calls": 1}, "$min": {"usage.fastest": 0.5}, "$max": {"credits": 7}}
    accounts.update_one({"id": 1}, update, upsert=True)
    accounts.update_one({"id": 2, "credits": 9}, update, upsert=True)
    accounts.update_one({"id": 3, "credits": 9}, {"$inc": {"credits": 1}}, upsert=True)
    assert [one.credits for one in accounts.find(sort="id")] == [7, 9, 10]
    assert accounts.find_one({"id": 1}).usage == Usage(calls=21, fastest=0.5)


@pytest.mark.parametrize("operator", ["$set", "$inc", "$max"])
def test_nested_model_that_an_operator_begins_gets_its_other_defaults(operator: str) -> None:
    part: Any = create_model("Part", __base__=Usage, id=(UUID, Field(default_factory=uuid4)))
    things = opened(create_model("Thing", one=(part | None, None), named=(dict[str, part], {})))
    new = things.find_one_and_update(
        {}, {operator: {"one.calls": 1, "named.a.calls": 1}}, upsert=True, return_document=True
    )
    assert new == things.find_one({})
    assert [(one.calls, one.plan) for one in (new.one, new.named["a"])] == [
        (11 if operator == "$inc" else 1, "free")
    ] * 2
    assert new.one.id != new.named["a"].id


def test_upsert_adds_nothing_to_an_object_that_its_filter_compares() -> None:
    with pytest.raises(zkv.DocumentError, match="another value"):
        opened(Account).update_one({"id": 1, "trial": {"calls": 1}}, {"$set": {"trial.plan": "a"}}, upsert=True)


def test_default_that_needs_other_fields_is_not_taken_for_zero() -> None:
    things = opened(create_model("Plan", size=int, left=(int, Field(default_factory=lambda data: data["size"]))))
    with pytest.raises(zkv.DocumentError, match="depends on other fields"):
        things.update_one({"size": 5}, {"$inc": {"left": -1}}, upsert=True)
    assert things.count_documents({}) == 0


@pytest.mark.parametrize("operator", ["$set", "$setOnInsert"])
@pytest.mark.parametrize("kind", [UUID, ObjectId, str])
def test_id_of_none_in_a_dump_is_generated_or_kept(kind: Any, operator: str) -> None:
    @dataclass
    class User:
        mail: str
        id: kind | None

    users = opened(User)
    requests = [UpdateOne({"mail": mail}, {operator: asdict(User(mail, None))}, upsert=True) for mail in "aba"]
    ids = users.bulk_write(requests).upserted_ids
    assert users.find(sort="mail").to_list() == [User("a", ids[0]), User("b", ids[1])]
    assert list(map(type, ids.values())) == [kind, kind]


def test_filter_gives_no_id_of_none() -> None:
    model = create_model("User", id=(UUID | None, None), n=(int, 0))
    users = opened(model)
    for write, argument in ((users.update_one, {"$inc": {"n": 1}}), (users.replace_one, model())):
        with pytest.raises(zkv.DocumentError, match="None as its id"):
            write({"id": None}, argument, upsert=True)
    assert users.count_documents({}) == 0
