"""A bulk write has the results, the errors and the documents of the same single calls."""

import random
from collections import Counter
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Any, Literal, NamedTuple
from uuid import UUID

import pymongo
import pytest
from pydantic import BaseModel, Field, SecretStr, create_model

import zkv
from tests.client.models.memory_database import of_app
from tests.documents.store.shop import Shop
from zkv.client.transactions.blocking import transact

PAST, FUTURE = datetime(2000, 1, 1, tzinfo=UTC), datetime(2100, 1, 1, tzinfo=UTC)
OPERATIONS = {  # in the order of an unordered bulk, and with the name of each single call
    "insert_one": (0, pymongo.InsertOne),
    "update_one": (1, pymongo.UpdateOne),
    "update_many": (1, pymongo.UpdateMany),
    "replace_one": (1, pymongo.ReplaceOne),
    "delete_one": (2, pymongo.DeleteOne),
    "delete_many": (2, pymongo.DeleteMany),
}


class Item(BaseModel):
    number: int
    count: int = Field(3, ge=0, alias="n")
    name: str = "none"
    tags: list[str] = Field(default_factory=list)
    secret: SecretStr = SecretStr("usual")
    until: datetime = FUTURE
    kind: Literal["item"] = "item"


MODELS = {kind: create_model("Item", __base__=Item, id=(kind | None, None)) for kind in (int, UUID, str)}


class Call(NamedTuple):
    method: str
    arguments: tuple[Any, ...]
    options: dict[str, Any]


@dataclass
class Case:
    """A drawn collection, which `open` can create several times."""

    draw: random.Random
    stored: list[dict[str, Any]] = field(default_factory=list)

    def __post_init__(self) -> None:
        draw = self.draw
        self.is_sharded, self.is_raw, has_old_forms = (draw.random() < share for share in (0.2, 0.15, 0.6))
        self.id_kind, self.tag = draw.choice([*MODELS]), None if self.is_sharded else draw.choice([None, "kind"])
        self.indexes = [zkv.Index("number", unique=True), *draw.sample(["count", "name"], draw.randrange(3))]
        self.aged = draw.choice(["_id", "number", "n"]) if has_old_forms else ""  # this field can be stored as text
        self.has_ttl = self.tag is None and draw.random() < 0.5
        if self.has_ttl:
            self.indexes.append(zkv.Index("until", expireAfterSeconds=0))
        for number in draw.sample(range(12), draw.choice([0, 8, 8, 8])):
            document = {"_id": self.id(number), "number": number, "n": number, "name": "a", "tags": ["x"]}
            document |= {"secret": "old", "until": draw.choice([PAST, FUTURE, FUTURE]), "kind": "item"}
            self.stored.append(self._aged(document) if self.aged else document)

    def _aged(self, document: dict[str, Any]) -> dict[str, Any]:
        draw = self.draw
        without = {key: value for key, value in document.items() if key not in ("n", "name", "tags")}
        changed = [{self.aged: str(document[self.aged])}] * 3 + [{"undeclared": 1}, {"kind": "other"}, {"n": -1}, {}]
        return draw.choice([without, *(document | one for one in changed)])

    def id(self, number: int) -> Any:
        return UUID(int=number) if self.id_kind is UUID else self.id_kind(number)

    def open(self) -> Any:
        shop = of_app(Shop())
        if self.is_sharded:
            shop.create_collection("items", sharded=True)
        items = shop.collection("items", MODELS[self.id_kind], indexes=self.indexes, tag=self.tag)
        if self.is_raw or (self.tag and self.stored):
            items.ensure_indexes()
        items.raw.insert_many(deepcopy(self.stored))
        return items

    def call(self) -> Call:
        draw, number = self.draw, self.draw.randrange(12)
        id, count = ("_id", "n") if self.is_raw else ("id", "count")
        method = draw.choices([*OPERATIONS], [3, 12, 1, 4, 3, 0.3])[0]
        by_id, by_number = {id: self.id(number)}, {"number": number}
        filter = draw.choice([by_id, by_id, by_id | {count: 3}, by_number, by_number, by_number | {"name": "none"}])
        if method.endswith("many"):  # it can fail halfway, so it must not meet generated ids, whose order varies
            filter = draw.choice([{count: {"$gt": number}}, {"name": "none"}]) | {"tags": "x"}
        if method.startswith("delete"):
            return Call(method, (filter,), {})
        if method == "insert_one":
            return Call(method, (self._new(self.id(number), draw.randrange(16)),), {})
        has_id = id in filter or (self.id_kind is not int and not self.is_raw)  # else the store would draw an ObjectId
        options: dict[str, Any] = {"upsert": has_id and method != "update_many" and draw.random() < 0.7}
        if method == "replace_one":
            return Call(method, (filter, self._new(draw.choice([None, self.id(number)]), number)), options)
        secret = "new" if self.is_raw else SecretStr("new")
        changes = [{"name": "b"}, {"secret": secret}, {"until": PAST}, {"number": draw.randrange(16)}]
        updates = [
            {"$inc": {count: draw.choice([1, -4])}},
            {"$push": {"tags": "y"}},
            *({"$set": one} for one in changes),
        ]
        if draw.random() < 0.1:
            updates, options["array_filters"] = [{"$set": {"tags.$[tag]": "z"}}], [{"tag": "x"}]
        update = draw.choice(updates[:2] if method == "update_many" else updates)
        if id in filter and "number" not in update.get("$set", {}):
            update["$setOnInsert"] = {"number": number}
        return Call(method, (filter, update), options)

    def _new(self, id: Any, number: int) -> Any:
        if self.is_raw:
            return {"number": number} if id is None else {"_id": id, "number": number}
        return MODELS[self.id_kind](id=id, number=number, n=self.draw.randrange(5))


def shown_id(id: Any) -> str:
    """Return the same text for all generated ids."""
    is_generated = id.int > 99 if isinstance(id, UUID) else len(str(id)) == 24
    return "generated" if is_generated else repr(id)


def in_bulk(handle: Any, calls: list[Call], ordered: bool) -> tuple[Any, ...]:
    requests = [OPERATIONS[one.method][1](*one.arguments, **one.options) for one in deepcopy(calls)]
    try:
        result, errors = handle.bulk_write(requests, ordered=ordered), {}
    except zkv.BulkWriteError as error:
        result, errors = error.result, {place: (one.code, one.effect) for place, one in error.errors.items()}
    counts = Counter(matched_count=result.matched_count, modified_count=result.modified_count)
    counts["deleted_count"] = result.deleted_count
    assert (result.inserted_count, result.upserted_count) == (len(result.inserted_ids), len(result.upserted_ids))
    return errors, counts, {at: shown_id(id) for at, id in (result.inserted_ids | result.upserted_ids).items()}


def one_by_one(handle: Any, calls: list[Call], ordered: bool) -> tuple[Any, ...]:
    errors, counts, ids = {}, Counter[str](), {}
    for place, call in sorted(enumerate(deepcopy(calls)), key=lambda one: ordered or OPERATIONS[one[1].method][0]):
        try:
            result = getattr(handle, call.method)(*call.arguments, **call.options)._asdict()
        except zkv.DocumentError as error:
            errors[place] = error.code, error.effect
            if ordered:
                break
            continue
        if (id := result.pop("inserted_id", result.pop("upserted_id", None))) is not None:
            ids[place] = shown_id(id)
        counts.update(result)
    return errors, counts, ids


def outside(write: Any, handle: Any, calls: list[Call], ordered: bool) -> Any:
    return write(handle, calls, ordered)


def in_transaction(write: Any, handle: Any, calls: list[Call], _: bool) -> Any:
    """Leave out what would keep the transaction from committing: a write that stops halfway."""
    whole = [one for one in calls if not one.method.endswith("many")]
    return transact(handle._scope.ask, lambda txn: write(handle.within(txn), whole, False), 5)


def live(items: Any, case: Case) -> list[str]:
    """List the stored documents, apart from expired ones, which a write deletes only if they are in its way."""
    found = items.raw.find({"until": {"$ne": PAST}} if case.has_ttl else {})
    return sorted(repr(one | {"_id": shown_id(one["_id"])}) for one in found)


def compare(seed: int) -> None:
    case = Case(random.Random(seed))
    ours, theirs = case.open(), case.open()
    for _ in range(4):
        calls, ordered = [case.call() for _ in range(case.draw.choice([3, 20]))], case.draw.random() < 0.4
        run = in_transaction if case.draw.random() < 0.25 else outside
        bulk, single = (one.raw if case.is_raw else one for one in (ours, theirs))
        assert run(in_bulk, bulk, calls, ordered) == run(one_by_one, single, calls, ordered)
        assert live(ours, case) == live(theirs, case)


@pytest.mark.parametrize("seed", [*range(8), *map(partial(pytest.param, marks=pytest.mark.slow), range(8, 150))])
def test_bulk_equals_single_calls(seed: int) -> None:
    compare(seed)
