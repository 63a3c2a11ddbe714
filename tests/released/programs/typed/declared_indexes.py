"""Declared indexes: unique rules on fields that can be None, and who builds an index."""

from datetime import UTC, datetime
from typing import Any

from pydantic import BaseModel

import zkv
from tests.released.programs.program import Site, attempt, program, program_on
from tests.released.programs.typed.results import ids, stored


class Shift(BaseModel):
    id: int
    ended: datetime | None = None


@program
def one_open_shift(site: Site) -> object:
    """A unique index is meant to allow only one None."""
    shifts = site.app.collection("shifts", Shift, indexes=[zkv.Index("ended", unique=True)])
    if site.writing:
        return shifts.insert_one(Shift(id=1))
    return attempt(shifts.insert_one, Shift(id=2)), shifts.count_documents({})


class Folder(BaseModel):
    id: int
    name: str
    parent: int | None = None


def second_top_folder(site: Site, **options: bool) -> object:
    index = zkv.Index([("parent", 1), ("name", 1)], unique=True, **options)
    folders = site.app.collection("folders", Folder, indexes=[index])
    if site.writing:
        return folders.insert_one(Folder(id=1, name="a"))
    return attempt(folders.insert_one, Folder(id=2, name="a")), folders.raw.index_information()


@program
def compound_unique(site: Site) -> object:
    return second_top_folder(site)


@program
def compound_sparse_unique(site: Site) -> object:
    return second_top_folder(site, sparse=True)


class Phone(BaseModel):
    id: int
    phone: str | None = None


def unique_phones(site: Site) -> Any:
    phones = site.app.collection("phones", Phone, indexes=[zkv.Index("phone", unique=True)])
    if site.writing:
        phones.insert_many([Phone(id=1, phone="1"), Phone(id=2)])
        site.app.collection("news").insert_one({"_id": 9, "phone": "1", "x": 1})
    return phones


def merge_on_phone(site: Site) -> list:
    pipeline = [{"$unset": "_id"}, {"$merge": {"into": "phones", "on": "phone"}}]
    return site.app.collection("news").aggregate(pipeline).to_list()


@program_on(unique_phones)
def optional_unique_listed(site: Site, phones: Any) -> object:
    """Each way to list or count the indexes."""
    phones.insert_one(Phone(id=3, phone="3"))
    phones.find_one({"phone": "1"})
    return (
        phones.raw.index_information(),
        [index["name"] for index in site.mongo.phones.list_indexes()],
        site.mongo.phones.create_index("phone", unique=True),
        site.mongo.command("collStats", "phones")["nindexes"],
        site.mongo.validate_collection("phones")["nIndexes"],
        [index["name"] for index in site.mongo.phones.aggregate([{"$indexStats": {}}])],
        site.mongo.command("dbStats")["indexes"],
        ids(phones.find({}, hint="phone_1")),
    )


@program
def optional_unique_partial(site: Site) -> object:
    index = zkv.Index("phone", unique=True, partialFilterExpression={"phone": {"$type": "string"}})
    phones = site.app.collection("phones", Phone, indexes=[index])
    if site.writing:
        return phones.insert_many([Phone(id=1, phone="1"), Phone(id=2), Phone(id=3)])
    phones.insert_one(Phone(id=4))
    return (
        phones.raw.index_information(),
        attempt(phones.insert_one, Phone(id=5, phone="1")),
        ids(phones.find({"phone": "1"})),
        ids(phones.find({"phone": None}).sort("id")),
    )


@program_on(unique_phones)
def optional_unique_merge_on(site: Site, phones: Any) -> object:
    merge_on_phone(site)
    return stored(phones)


@program_on(unique_phones)
def optional_unique_after_migrate(site: Site, phones: Any) -> object:
    """Each call that needs the unique index, or names it."""
    if hasattr(site.app, "migrate"):
        site.app.migrate()
    return (
        attempt(phones.raw.create_index, "phone", unique=True),
        attempt(site.mongo.phones.create_index, "phone", unique=True),
        attempt(merge_on_phone, site),
        attempt(lambda: ids(phones.find({}, hint="phone_1"))),
        attempt(lambda: ids(phones.find({"phone": None}, hint="phone_1"))),
        list(phones.raw.index_information()),
        attempt(site.shard, "phones", "phone"),
        attempt(phones.raw.drop_index, [("phone", 1)]),
        list(phones.raw.index_information()),
    )


@program_on(unique_phones)
def optional_unique_driver_none(site: Site, phones: Any) -> object:
    """A driver inserts a second document without a phone."""
    phones.insert_one(Phone(id=7, phone="7"))
    return attempt(lambda: site.mongo.phones.insert_one({"_id": 3}).inserted_id)


class User(BaseModel):
    id: int
    name: str


@program
def index_dropped_by_other(site: Site) -> object:
    """A bulk load drops an index, and relies on the restarted app to build it again."""
    indexes = [zkv.Index("name", unique=True)]
    users = site.app.collection("users", User, indexes=indexes)
    if site.writing:
        users.insert_one(User(id=1, name="a"))
        return users.insert_one(User(id=4, name="d"))
    users.insert_one(User(id=5, name="e"))
    with site.connect() as loader:
        loader.documents(site.name).users.drop_index("name_1")
        loader.documents(site.name).users.insert_one({"_id": 2, "name": "b"})
    with site.connect() as restarted:
        users = restarted.app(site.name).collection("users", User, indexes=indexes)
        return attempt(users.insert_one, User(id=3, name="a")), list(users.raw.index_information())


class Log(BaseModel):
    id: int
    at: datetime


@program
def reader_declares_ttl(site: Site) -> object:
    """Does a program that only reads build an index that deletes documents?"""
    if site.writing:
        return site.app.collection("logs").insert_one({"_id": 1, "at": datetime(2200, 1, 1, tzinfo=UTC)})
    logs = site.app.collection("logs", Log, indexes=[zkv.Index("at", expireAfterSeconds=60)])
    return len(logs.find().to_list()), list(logs.raw.index_information())
