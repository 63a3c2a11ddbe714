"""Two models that one app declares for a collection: whose documents a default and a replacement concern."""

import gc
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from enum import Enum
from typing import Any, Literal

import pytest
from pydantic import AliasChoices, BaseModel, Field, create_model

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop
from zkv.client.models.kinds import is_same_kind
from zkv.client.models.shapes import fields_in


class Kind(Enum):
    CAT = "cat"
    DOG = "dog"


@dataclass
class Cat:
    id: int
    kind: Kind = Kind.CAT


@dataclass
class Dog:
    id: int
    kind: Kind = Kind.DOG
    trained: bool = False
    tricks: int = 3


class User(BaseModel):
    id: int
    name: str


class Admin(User):
    role: Literal["admin"] = "admin"


class Invited(User):
    token: str


class NewUser(User):
    credits: int = 10


def declared(*models: Any, **options: Any) -> list[Any]:
    shop = database(Shop())
    return [shop.collection("things", model, **options) for model in models]


def holder(**fields: Any) -> Any:
    return create_model("Holder", lines=(list[create_model("Line", sku=str, **fields)], []))


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        (User, NewUser, True),
        (
            User,
            make_dataclass("Plain", [("id", int), ("name", str), ("tags", list, field(default_factory=list))]),
            True,
        ),
        (holder(), holder(count=(int, 1)), True),
        (holder(), holder(count=int), False),
        (holder(price=(float, 0.0)), holder(price=(Decimal, Decimal(0))), True),
        (holder(price=(float, 0.0)), holder(price=(Decimal, Decimal(1))), False),
        (User, Admin, False),
        (User, Invited, False),
        (User, create_model("Tagged", __base__=User, kind=(Kind, Kind.CAT)), False),
        (User, create_model("Retyped", id=str, name=str), False),
        (NewUser, create_model("Sibling", __base__=User, level=(int, 1)), False),
        (Cat, Dog, False),
    ],
)
def test_models_are_of_one_kind_if_one_only_adds_defaults(first: Any, second: Any, is_same: bool) -> None:
    assert is_same_kind(fields_in(first), fields_in(second)) == is_same
    assert is_same_kind(fields_in(second), fields_in(first)) == is_same


@pytest.mark.parametrize("indexes", [[], ["kind"]])
def test_default_applies_only_to_documents_of_the_own_kind(indexes: list[str]) -> None:
    cats, dogs = declared(Cat, Dog, indexes=indexes)
    if indexes:
        dogs.raw.create_index("trained")
    cats.insert_many([Cat(1), Cat(2)])
    dogs.raw.insert_one({"_id": 3, "kind": "dog", "tricks": 1})
    assert dogs.distinct("tricks") == [1]
    assert [one.id for one in dogs.find({"trained": False})] == [3]
    assert dogs.delete_many({"trained": False}).deleted_count == 1
    dogs.update_one({"id": 1}, {"$inc": {"tricks": 1}})
    assert cats.raw.find().to_list() == [{"_id": 1, "kind": "cat", "tricks": 1}, {"_id": 2, "kind": "cat"}]


def test_stored_tag_decides_before_the_other_fields() -> None:
    cats, dogs = declared(make_dataclass("NewCat", [("lives", int, 9)], bases=(Cat,)), Dog)
    cats.raw.insert_one({"_id": 1, "kind": "cat", "tricks": 0})
    assert dogs.delete_many({"trained": False}).deleted_count == 0
    assert cats.find_one_and_update({"lives": 9}, {"$inc": {"lives": -1}}, return_document=True).lives == 8


def test_field_that_both_kinds_declare_alike_keeps_its_default() -> None:
    full, view = declared(create_model("Full", __base__=NewUser, email=str), NewUser)
    full.raw.insert_one({"_id": 1, "name": "a", "email": "a@example.org"})
    view.update_one({"credits": 10}, {"$inc": {"credits": -1}})
    assert (full.find_one().credits, full.find_one().email) == (9, "a@example.org")


def test_classes_that_differ_for_each_request_do_not_pile_up() -> None:
    shop = database(Shop())
    handles = [shop.collection("things", create_model("Local", tenant=(int, number))) for number in range(30)]
    assert len(handles[-1]._declared.mapping.others) < 8


def test_model_counts_before_and_after_its_handle() -> None:
    shop = database(Shop())
    admins = shop.collection("things", Admin)
    assert admins.count_documents({"role": "admin"}) == 0
    shop.collection("things", User).insert_one(User(id=1, name="ann"))
    gc.collect()
    assert admins.find_one({"role": "admin"}) is shop.collection("things", Admin).find_one({"role": "admin"}) is None


def test_older_document_belongs_to_the_model_that_lacks_least() -> None:
    class NewAdmin(NewUser):
        role: Literal["admin"] = "admin"

    users, admins = declared(NewUser, NewAdmin)
    users.raw.insert_many([{"_id": 1, "name": "ann"}, {"_id": 2, "name": "root", "role": "admin"}])
    assert [one.id for one in users.find({"credits": 10})] == [1, 2]
    assert [one.id for one in admins.find({"credits": 10, "role": "admin"})] == [2]


def test_replacement_keeps_only_the_fields_of_the_own_kind() -> None:
    users, invited, new_users = declared(User, Invited, NewUser)
    invited.insert_one(Invited(id=1, name="a", token="t"))
    new_users.insert_one(NewUser(id=2, name="b", credits=4))
    for id in (1, 2):
        users.replace_one({"id": id}, User(id=id, name="c"))
    assert users.raw.find().to_list() == [{"_id": 1, "name": "c"}, {"_id": 2, "name": "c", "credits": 4}]


class Login(BaseModel):
    username: str = ""


class Profile(BaseModel):
    nick: str | None = Field(None, validation_alias=AliasChoices("nick", "username"))


def test_name_that_another_model_stores_is_no_old_name() -> None:
    shop = Shop()
    database(shop).collection("things", Profile).insert_one(Profile(nick="alone"))  # this records a rename
    logins, profiles = map(database(shop).collection, ["things"] * 2, [Login, Profile])
    logins.delete_many({})
    logins.insert_one(Login(username="ann"))
    assert profiles.find_one().nick is None
    profiles.update_one({}, {"$set": {"nick": "Annie"}})
    assert logins.find_one().username == "ann"
    logins.update_one({}, {"$set": {"username": "ann2"}})
    assert logins.raw.find_one({}, {"_id": 0}) == {"username": "ann2", "nick": "Annie"}


def test_nested_name_that_another_model_stores_is_no_old_name() -> None:
    logins, profiles = declared(create_model("First", part=Login), create_model("Second", part=Profile))
    logins.raw.insert_one({"part": {"username": "ann"}})
    assert profiles.find_one().part.nick is None
    profiles.update_one({}, {"$set": {"part.nick": "Annie"}})
    logins.update_one({}, {"$set": {"part.username": "ann2"}})
    assert logins.raw.find_one()["part"] == {"username": "ann2", "nick": "Annie"}


def test_text_id_of_another_kind_is_no_spelling_of_a_number() -> None:
    numbered, named = declared(create_model("Numbered", id=int, n=(int, 0)), create_model("Named", id=str, title=str))
    named.raw.insert_many([{"_id": "7", "title": "a"}, {"_id": "008", "title": "b"}])
    for id in (7, 8):
        assert numbered.find_one({"id": id}) is None
        assert numbered.find({"id": {"$in": [id]}}).to_list() == []
        assert numbered.delete_one({"id": id}).deleted_count == 0
        numbered.update_one({"id": id}, {"$inc": {"n": 1}}, upsert=True)
    assert named.raw.distinct("_id") == [7, 8, "008", "7"]


def test_class_that_a_function_defines_again_counts_once() -> None:
    def opened() -> Any:
        class Local(BaseModel):
            tags: list[str] = Field(default_factory=lambda: ["a"])

        return shop.collection("things", Local)

    shop = database(Shop())
    handles = [opened() for _ in range(5)]
    assert [len(one._declared.mapping.others) for one in handles] == [1, 1, 1, 1, 0]


def test_model_that_cannot_be_used_harms_no_other() -> None:
    users, _ = declared(NewUser, create_model("Broken", part="Unknown"))
    users.raw.insert_one({"_id": 1, "name": "ann"})
    assert users.count_documents({"credits": 10}) == 1


def test_both_forms_of_an_app_and_its_client_share_the_models() -> None:
    app = zkv.App("shop", "127.0.0.1:1")
    cats = app.collection("pets", Cat)
    app.aio.collection("pets", Dog)
    app.client.documents("shop").collection("pets", User)
    app.collection("people", Admin)
    assert cats._declared.mapping.others == [Dog, User]
