"""Several models in one collection."""

import enum
from dataclasses import dataclass
from typing import Literal

from pydantic import BaseModel

from tests.released.programs.program import Site, attempt, program
from tests.released.programs.typed.results import ids, stored


class User(BaseModel):
    id: int
    name: str


class Admin(User):
    role: Literal["admin"] = "admin"


class Pending(User):
    token: str


@program
def subclass_tag(site: Site) -> object:
    """Is a plain user found, and deleted, as an admin?"""
    users, admins = site.app.collection("users", User), site.app.collection("users", Admin)
    if site.writing:
        users.insert_many([User(id=1, name="ann"), User(id=2, name="bob")])
        return admins.insert_one(Admin(id=3, name="root"))
    found = admins.find_one({"name": "ann", "role": "admin"})
    return found, admins.delete_many({"role": "admin"}).deleted_count, stored(users)


@program
def demote_by_replace(site: Site) -> object:
    users, admins = site.app.collection("users", User), site.app.collection("users", Admin)
    if site.writing:
        return admins.insert_one(Admin(id=3, name="root"))
    users.replace_one({"id": 3}, User(id=3, name="root"))
    return stored(users)


@program
def token_removed_by_replace(site: Site) -> object:
    users, pending = site.app.collection("users", User), site.app.collection("users", Pending)
    if site.writing:
        return pending.insert_one(Pending(id=1, name="a", token="t"))
    users.replace_one({"id": 1}, User(id=1, name="a"))
    return pending.find_one({"token": "t"}), stored(users)


@dataclass
class Customer:
    id: int
    name: str
    email: str
    erased: bool = False


@dataclass
class Erased:
    id: int
    erased: bool = True


@program
def erase_by_replace(site: Site) -> object:
    customers, erased = site.app.collection("users", Customer), site.app.collection("users", Erased)
    if site.writing:
        return customers.insert_one(Customer(1, "Ann", "a@x.org"))
    erased.replace_one({"id": 1}, Erased(1))
    return stored(customers)


class Strict(BaseModel, extra="forbid"):
    id: int
    name: str


@program
def forbid_replace(site: Site) -> object:
    """A model that forbids other fields replaces a document that has one."""
    users = site.app.collection("users", Strict)
    if site.writing:
        return site.app.collection("users", Pending).insert_one(Pending(id=1, name="a", token="t"))
    users.replace_one({"id": 1}, Strict(id=1, name="a"))
    return users.find_one({"id": 1})


class Cat(BaseModel):
    id: int
    kind: Literal["cat"] = "cat"
    name: str
    lives: int = 9


class Dog(BaseModel):
    id: int
    kind: Literal["dog"] = "dog"
    name: str
    trained: bool = False


@program
def tagged_models(site: Site) -> object:
    cats = site.app.collection("pets", Cat, indexes=["lives"])
    dogs = site.app.collection("pets", Dog, indexes=["trained"])
    if site.writing:
        cats.insert_many([Cat(id=1, name="a"), Cat(id=3, name="c")])
        return dogs.insert_one(Dog(id=2, name="b"))
    found = ids(cats.find({"lives": 9})), ids(dogs.find({"trained": False})), cats.distinct("lives")
    dogs.replace_one({"id": 1}, Dog(id=1, name="a"))
    return found, stored(cats)


class Kind(enum.Enum):
    CAT = "cat"
    DOG = "dog"


@dataclass
class EnumCat:
    id: int
    name: str
    kind: Kind = Kind.CAT
    lives: int = 9


@dataclass
class EnumDog:
    id: int
    name: str
    kind: Kind = Kind.DOG
    trained: bool = False


@program
def enum_tagged_models(site: Site) -> object:
    """Do the cats stay when the untrained dogs are deleted?"""
    cats, dogs = site.app.collection("pets", EnumCat), site.app.collection("pets", EnumDog)
    if site.writing:
        cats.insert_many([EnumCat(1, "a"), EnumCat(3, "c")])
        return dogs.insert_one(EnumDog(2, "b"))
    return ids(dogs.find({"trained": False})), dogs.delete_many({"trained": False}).deleted_count, stored(cats)


class IntId(BaseModel):
    id: int
    n: int = 0


class TextId(BaseModel):
    id: str
    title: str


@program
def int_and_text_ids(site: Site) -> object:
    """The text ids of one model look like the numbers of another."""
    numbered, named = site.app.collection("items", IntId), site.app.collection("items", TextId)
    if site.writing:
        return named.insert_many([TextId(id="2026", title="year"), TextId(id="007", title="bond")])
    inserted = attempt(numbered.insert_one, IntId(id=2026))
    return inserted, numbered.find_one({"id": 7}), numbered.delete_one({"id": 7}).deleted_count, len(stored(numbered))


class Draft(BaseModel):
    id: int
    text: str


class Summary(BaseModel):
    id: int
    published: bool = True


@program
def partial_view_model(site: Site) -> object:
    """A model that declares only a part of a document updates it."""
    drafts, summaries = site.app.collection("posts", Draft), site.app.collection("posts", Summary)
    if site.writing:
        drafts.insert_many([Draft(id=1, text="a"), Draft(id=2, text="b")])
        return drafts.raw.update_one({"_id": 2}, {"$set": {"published": True}})
    summaries.update_one({"id": 2}, {"$set": {"published": False}})
    return stored(drafts)
