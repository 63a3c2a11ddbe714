"""Programs that bring older documents up to their model by themselves."""

from typing import Any

from pydantic import BaseModel, model_validator

from tests.released.programs.program import Site, attempt, program, program_on
from tests.released.programs.typed.results import stored


class Account(BaseModel):
    id: int
    plan: str = "free"
    credit: int = 10


def older_accounts(site: Site) -> Any:
    accounts = site.app.collection("accounts", Account)
    if site.writing:
        accounts.raw.insert_many([{"_id": 1}, {"_id": 2}])
        accounts.insert_one(Account(id=3))
    return accounts


def backfill(accounts: Any, query: dict, **fields: object) -> object:
    return accounts.update_many(query, {"$set": fields}).modified_count, stored(accounts)


@program_on(older_accounts)
def backfill_none(site: Site, accounts: Any) -> object:
    return backfill(accounts, {"plan": None}, plan="free")


@program_on(older_accounts)
def backfill_exists(site: Site, accounts: Any) -> object:
    return backfill(accounts, {"plan": {"$exists": False}}, plan="free")


@program_on(older_accounts)
def backfill_ne(site: Site, accounts: Any) -> object:
    return backfill(accounts, {"plan": {"$nin": ["free", "pro"]}}, plan="free")


@program_on(older_accounts)
def backfill_by_saving(site: Site, accounts: Any) -> object:
    counts = [accounts.replace_one({"id": one.id}, one).modified_count for one in accounts.find().to_list()]
    return counts, stored(accounts)


@program_on(older_accounts)
def backfill_inc_zero(site: Site, accounts: Any) -> object:
    """An update sets a field to the default that it already reads as."""
    return backfill(accounts, {}, credit=10)


@program_on(older_accounts)
def unset_default(site: Site, accounts: Any) -> object:
    accounts.update_one({"id": 3}, {"$unset": {"plan": ""}})
    return stored(accounts), accounts.count_documents({"plan": {"$exists": True}})


class SplitName(BaseModel):
    id: int
    first: str
    last: str

    @model_validator(mode="before")
    @classmethod
    def split(cls, data: dict) -> dict:
        if "name" in data:
            data = dict(data)
            data["first"], data["last"] = data.pop("name").split()
        return data


@program
def lazy_migration_by_validator(site: Site) -> object:
    people = site.app.collection("people", SplitName, indexes=["last"])
    if site.writing:
        return people.raw.insert_many([{"_id": 1, "name": "Ann Lee"}, {"_id": 2, "name": "Bo Li"}])
    for person in people.find().to_list():
        if person.id == 2:
            person.last = "Wu"
        people.replace_one({"id": person.id}, person)
    saved = stored(people)
    updated = attempt(lambda: people.update_one({"id": 1}, {"$set": {"last": "Poe"}}).modified_count)
    return saved, updated, people.find_one({"id": 1})


@program
def lazy_migration_find_old(site: Site) -> object:
    people = site.app.collection("people", SplitName)
    if site.writing:
        return people.raw.insert_many([{"_id": n, "name": "Ann Lee"} for n in range(3)])
    for person in people.find({"last": {"$exists": False}}).to_list():
        people.replace_one({"id": person.id}, person)
    for n in range(3):
        person = people.find_one({"id": n})
        if n:
            person.first = "Bo"
            people.replace_one({"id": n}, person)
    return stored(people)


class Versioned(BaseModel):
    id: int
    version: int = 2
    cents: int


@program
def schema_version_default(site: Site) -> object:
    """A document without a version is of the first one, although the model's default is the second."""
    prices = site.app.collection("prices", Versioned)
    if site.writing:
        prices.raw.insert_one({"_id": 1, "cents": 5})
        return prices.insert_one(Versioned(id=2, cents=700))
    prices.update_many({"version": {"$ne": 2}}, {"$mul": {"cents": 100}, "$set": {"version": 2}})
    return stored(prices)


class Renamed(BaseModel):
    id: int
    town: str | None = None
    city: str | None = None


@program
def rename_operator(site: Site) -> object:
    places = site.app.collection("places", Renamed)
    if site.writing:
        return places.raw.insert_many([{"_id": 1, "city": "a"}, {"_id": 2, "town": "b"}])
    return places.update_many({}, {"$rename": {"city": "town"}}).modified_count, stored(places)
