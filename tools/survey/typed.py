"""Typed collections, beside pymongo with the pydantic code that an application would write around it."""

from collections.abc import Iterator
from datetime import UTC, datetime
from functools import cache
from typing import Any

from bson import CodecOptions
from pydantic import BaseModel

from tools.harness.rows import Call, Prepared, Row, filled, on_each
from tools.harness.stores import Store
from tools.survey.documents import by_own_client, tickets


class Note(BaseModel):
    """A part of a `Ticket`."""

    by: int
    text: str


class Ticket(BaseModel):
    """The model of `documents.tickets`."""

    id: int
    state: str
    agent: int
    rank: float
    made: datetime
    title: str
    tags: list[str]
    mail: str
    notes: list[Note]


def _model(document: Any) -> Ticket:
    return Ticket(id=document.pop("_id"), **document)


def _document(ticket: Ticket) -> dict[str, Any]:
    return {"_id": ticket.id} | ticket.model_dump(exclude={"id"})


def _stored(filter: dict[str, Any]) -> dict[str, Any]:
    return {"_id" if name == "id" else name: value for name, value in filter.items()}


class _Modelled:
    """A collection of pymongo, with the methods of a typed one that the rows use."""

    def __init__(self, collection: Any) -> None:
        self._collection = collection.with_options(codec_options=CodecOptions(tz_aware=True))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._collection, name)

    def find(self, filter: dict[str, Any], **options: Any) -> Iterator[Ticket]:
        return map(_model, self._collection.find(_stored(filter), **options))

    def find_one(self, filter: dict[str, Any]) -> Ticket:
        return _model(self._collection.find_one(_stored(filter)))

    def find_one_and_update(self, filter: dict[str, Any], update: dict[str, Any]) -> Ticket:
        return _model(self._collection.find_one_and_update(_stored(filter), update))

    def insert_one(self, ticket: Ticket) -> Any:
        return self._collection.insert_one(_document(ticket))

    def insert_many(self, some: list[Ticket]) -> Any:
        return self._collection.insert_many(map(_document, some))

    def replace_one(self, filter: dict[str, Any], ticket: Ticket) -> Any:
        return self._collection.replace_one(_stored(filter), _document(ticket), upsert=True)


def _models(count: int) -> list[Ticket]:
    return [_model(one | {"made": one["made"].replace(tzinfo=UTC)}) for one in tickets.__wrapped__(count)]


def _typed(store: Store, name: str) -> Any:
    db = by_own_client(store)
    return db.collection(name, Ticket) if store.is_zkv else _Modelled(db[name])


@filled
def _with_models(store: Store) -> Any:
    by_own_client(store).models.create_index([("state", 1), ("agent", 1)])
    collection = _typed(store, "models")
    collection.insert_many(_models(store.size // 4))
    return collection


@cache
def _scratch(store: Store) -> Any:
    return _typed(store, "new_models")


def _on_stored(size: int) -> dict[str, Call]:
    def long(collection: Any) -> Prepared:
        ticket = collection.find_one({"id": 9})
        ticket.notes = [Note(by=n, text=f"{ticket.rank} {n}") for n in range(1_000)]
        ticket.rank += 1
        return Prepared(lambda: collection.replace_one({"id": 9}, ticket).modified_count)

    def ids(collection: Any, filter: dict[str, Any], **options: Any) -> list[int]:
        return sorted(one.id for one in collection.find(filter, **options))

    some, by_note = [*range(10, size, max(size // 200, 1))], {"notes": {"$elemMatch": {"by": 3}}}
    pushed = {"$push": {"notes": {"$each": [{"by": 1, "text": "seen"}], "$slice": -2}}}
    return {
        "find by id": lambda c: c.find_one({"id": 7}).mail,
        "list of 50": lambda c: len(ids(c, {"state": "closed"}, sort=[("agent", 1)], limit=50)),
        "$in of 200 ids": lambda c: ids(c, {"id": {"$in": some}}),
        "$elemMatch without an index": lambda c: ids(c, by_note | {"id": {"$gte": 10}}),
        "read all": lambda c: len([*c.find({})]),
        "$push, and return the model": lambda c: c.find_one_and_update({"id": 8}, pushed).mail,
        "replace one with 1,000 parts": long,
        "find one with 1,000 parts": lambda c: len(c.find_one({"id": 9}).notes),
    }


def _inserts(count: int) -> dict[str, Call]:
    def after_one(how_many: int, work: Any) -> Call:
        def prepare(collection: Any) -> Prepared:
            first, *rest = _models(how_many + 1)
            collection.drop()
            collection.insert_one(first)
            return Prepared(lambda: work(collection, rest))

        return prepare

    return {
        "20 inserts": after_one(20, lambda c, new: [c.insert_one(one).inserted_id for one in new]),
        "insert_many": after_one(count, lambda c, new: len(c.insert_many(new).inserted_ids)),
    }


def rows(size: int) -> dict[str, Row]:
    """Return calls on a quarter of `size` models."""
    stored = on_each({"mongodb": _with_models, "client": _with_models}, _on_stored(size // 4))
    return stored | on_each({"mongodb": _scratch, "client": _scratch}, _inserts(size // 20))
