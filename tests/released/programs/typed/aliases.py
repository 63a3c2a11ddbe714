"""Fields with several names."""

from datetime import UTC, datetime
from typing import Any

from pydantic import AliasChoices, BaseModel, Field
from pydantic.alias_generators import to_camel

from tests.released.programs.program import Site, program, program_on
from tests.released.programs.typed.results import ids, stored


class Contact(BaseModel):
    id: int
    name: str = Field(validation_alias=AliasChoices("name", "username"))


class Login(BaseModel):
    id: int
    username: str


class Nick(BaseModel):
    id: int
    nick: str | None = Field(None, validation_alias=AliasChoices("nick", "username"))


@program
def input_alias_and_other_model(site: Site) -> object:
    """One model accepts a name as input that another model stores. Each updates its own field."""
    contacts, logins = site.app.collection("users", Contact), site.app.collection("users", Login)
    if site.writing:
        contacts.insert_one(Contact(id=1, name="Ann Lee"))
        return contacts.raw.update_one({}, {"$set": {"username": "ann"}})
    contacts.update_one({"id": 1}, {"$set": {"name": "Ann Li"}})
    logins.update_one({"id": 1}, {"$set": {"username": "annli"}})
    return stored(contacts)


@program
def input_alias_overwrites_other(site: Site) -> object:
    """Does a new nickname change the login?"""
    nicks, logins = site.app.collection("users", Nick), site.app.collection("users", Login)
    if site.writing:
        return logins.insert_one(Login(id=1, username="ann"))
    before = nicks.find_one({"id": 1})
    nicks.update_one({"id": 1}, {"$set": {"nick": "Annie"}})
    return before, logins.find_one({"id": 1}), stored(nicks)


@program
def alias_choice_first_write_in_transaction(site: Site) -> object:
    contacts = site.app.collection("users", Contact)
    if site.writing:
        return contacts.insert_one(Contact(id=1, name="Ann"))
    with site.client.transaction() as txn:
        contacts.within(txn).find_one({"id": 1})
        contacts.within(txn).update_one({"id": 1}, {"$set": {"name": "B"}})
    return stored(contacts)


@program_on(lambda site: site.app.collection("users", Contact))
def alias_choice_only_transactions(site: Site, contacts: Any) -> object:
    with site.client.transaction() as txn:
        contacts.within(txn).insert_one(Contact(id=1, name="Ann"))
        contacts.within(txn).insert_one(Contact(id=2, name="Bob"))
    return stored(contacts)


class Camel(BaseModel, alias_generator=to_camel, populate_by_name=True):
    id: int
    first_name: str
    last_seen: datetime | None = None


@program
def camel_case(site: Site) -> object:
    users = site.app.collection("users", Camel, indexes=["first_name", "last_seen"])
    if site.writing:
        return users.insert_one(Camel(id=1, first_name="a"))
    with site.client.transaction() as txn:
        users.within(txn).update_one({"first_name": "a"}, {"$set": {"last_seen": datetime(2026, 1, 1, tzinfo=UTC)}})
    users.update_one({"id": 2}, {"$set": {"first_name": "b"}}, upsert=True)
    users.update_one({"id": 1}, {"$unset": {"last_seen": ""}})
    return stored(users), ids(users.find({"last_seen": None}).sort("first_name")), users.distinct("first_name")


class Aliased(BaseModel, populate_by_name=True):
    id: int
    kind: str = Field(alias="type")
    type_: str | None = Field(None, alias="t")


@program
def aliases_plain(site: Site) -> object:
    """Another program stores a field under the Python name of an aliased one."""
    items = site.app.collection("items", Aliased)
    if site.writing:
        items.insert_one(Aliased(id=1, kind="a"))
        return items.raw.update_one({}, {"$set": {"kind": "of another program"}})
    items.update_one({"kind": "a"}, {"$set": {"kind": "b"}})
    items.replace_one({"id": 1}, items.find_one({}))
    return items.find_one({})
