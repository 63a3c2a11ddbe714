"""Documents as dicts: through zkv's Python client, through its gateway, and on MongoDB."""

from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from functools import cache
from random import Random
from typing import Any, Final

import pymongo

from tools.harness.rows import Call, Prepared, Row, filled, on_each
from tools.harness.stores import Store

DATABASE: Final = "desk"
_STARTS: Final = ("pri", "net", "log", "pay", "mai", "dis")
_WORDS: Final = [a + b + c for a in _STARTS for b in "aeiou" for c in ("nter", "work", "gin", "ment", "box")]
_DAY: Final = datetime(2026, 1, 1)
_SCORE: Final = {"$meta": "textScore"}
_JOIN: Final = {"$lookup": {"from": "agents", "localField": "agent", "foreignField": "_id", "as": "who"}}


@cache
def tickets(count: int) -> list[dict[str, Any]]:
    """Return the same tickets at each call."""
    draw = Random(3)
    return [
        {
            "_id": n,
            "state": draw.choice(["open", "pending", "closed", "closed"]),
            "agent": draw.randrange(40),
            "rank": draw.random(),
            "made": _DAY + timedelta(minutes=7 * n),
            "title": " ".join(draw.choices(_WORDS, k=6)),
            "tags": draw.sample(_WORDS[:30], 2),
            "mail": f"user{n}@example.org",
            "notes": [{"by": draw.randrange(40), "text": draw.randbytes(30).hex()} for _ in range(2)],
        }
        for n in range(count)
    ]


def ids(found: Iterable[Mapping[str, Any]]) -> list[Any]:
    """Return the ids of documents, in their order."""
    return [one["_id"] for one in found]


@cache
def by_pymongo(store: Store) -> Any:
    """Return the database of the survey through pymongo."""
    return store.mongo[DATABASE]


@cache
def by_own_client(store: Store) -> Any:
    """Return the database of the survey through the store's own client."""
    return store.client.documents(DATABASE) if store.is_zkv else by_pymongo(store)


@filled
def with_tickets(store: Store) -> Any:
    """Return `by_own_client`, with the collections `tickets` and `agents`."""
    db = by_own_client(store)
    for keys in ([("state", 1), ("made", -1)], [("tags", 1), ("made", -1)], [("title", "text")], [("mail", 1)]):
        db.tickets.create_index(keys)
    db.tickets.insert_many(tickets.__wrapped__(store.size))  # they are not kept for the garbage collector to walk
    db.agents.insert_many([{"_id": n, "name": f"agent {n}"} for n in range(40)])
    return db


def _tickets_by_pymongo(store: Store) -> Any:
    with_tickets(store)
    return by_pymongo(store)


def _counts(field: str) -> list[dict[str, Any]]:
    return [{"$group": {"_id": field, "n": {"$sum": 1}}}, {"$sort": {"_id": 1}}]


def _best(collection: Any, words: str) -> list[float]:
    found = collection.find({"$text": {"$search": words}}, {"s": _SCORE}).sort([("s", _SCORE)]).limit(20)
    return [round(one["s"], 6) for one in found]


def _reads(size: int) -> dict[str, Call]:
    def newest(db: Any, filter: dict[str, Any], skip: int = 0) -> list[int]:
        return ids(db.tickets.find(filter).sort("made", -1).skip(skip).limit(50))

    some = [*range(0, size, max(size // 200, 1))]
    joined = [{"$match": {"state": "open"}}, {"$sort": {"made": -1}}, {"$limit": 50}, _JOIN]
    return {
        "find by id": lambda db: db.tickets.find_one({"_id": 77})["mail"],
        "$in of 200 ids": lambda db: sorted(ids(db.tickets.find({"_id": {"$in": some}}))),
        "page by an index": lambda db: newest(db, {"state": "open"}),
        "page of two states": lambda db: newest(db, {"state": {"$in": ["open", "pending"]}}),
        "page after a skip": lambda db: newest(db, {"state": "closed"}, size // 4),
        "page by a tag": lambda db: newest(db, {"tags": _WORDS[3]}),
        "page without an index": lambda db: ids(db.tickets.find().sort("rank").limit(50)),
        "page with a join": lambda db: ids(db.tickets.aggregate(joined)),
        "count of all": lambda db: db.tickets.count_documents({}),
        "count by an index": lambda db: db.tickets.count_documents({"state": "closed"}),
        "distinct by an index": lambda db: sorted(db.tickets.distinct("state")),
        "counts by state": lambda db: [*db.tickets.aggregate(_counts("$state"))],
        "counts by tag": lambda db: [*db.tickets.aggregate([{"$unwind": "$tags"}, *_counts("$tags")])],
        "$text, best 20": lambda db: _best(db.tickets, _WORDS[5]),
        "$text, two phrases": lambda db: len(
            [*db.tickets.find({"$text": {"$search": f'"{_WORDS[5]}" "{_WORDS[9]}"'}})]
        ),
        "prefix by an index": lambda db: sorted(ids(db.tickets.find({"mail": {"$regex": "^user123"}}))),
        "substring": lambda db: sorted(ids(db.tickets.find({"mail": {"$regex": "R123@", "$options": "i"}}))),
        "read all": lambda db: len([*db.tickets.find()]),
        "sample of 10": lambda db: len([*db.tickets.aggregate([{"$sample": {"size": 10}}])]),
        "update one": lambda db: db.tickets.update_one({"_id": 5}, {"$inc": {"views": 1}}).modified_count,
    }


def in_new_collection(stored: list[dict[str, Any]], work: Call, index: Any = "agent", **options: Any) -> Call:
    """Return a call that times `work` on a new collection with these documents and one index."""

    def prepare(db: Any) -> Prepared:
        db.scratch.drop()
        db.scratch.create_index(index, **options)
        db.scratch.insert_many(stored)
        return Prepared(lambda: work(db.scratch))

    return prepare


def _upserts(collection: Any, count: int) -> Any:
    changes = [pymongo.UpdateOne({"_id": n * 4}, {"$set": {"x": n}}, upsert=True) for n in range(count)]
    return collection.bulk_write(changes).upserted_count


def _writes(count: int) -> dict[str, Call]:
    def on(stored: int, work: Call) -> Call:
        return lambda db: in_new_collection(tickets(count)[:stored], work)(db)

    return {
        "insert_many": on(1, lambda c: len(c.insert_many(tickets(count)[1:]).inserted_ids)),
        "update_many": on(count, lambda c: c.update_many({}, {"$inc": {"agent": 1}}).modified_count),
        "delete_many": on(count, lambda c: c.delete_many({"agent": {"$lt": 30}}).deleted_count),
        "bulk upserts": on(count, lambda c: _upserts(c, count // 2)),
        "build an index": on(count, lambda c: c.create_index("mail")),
    }


def rows(size: int) -> dict[str, Row]:
    """Return the reads of `size` tickets, and the writes of a tenth as many."""
    reading = {"mongodb": with_tickets, "client": with_tickets, "gateway": _tickets_by_pymongo}
    writing = {"mongodb": by_pymongo, "client": by_own_client, "gateway": by_pymongo}
    return on_each(reading, _reads(size)) | on_each(writing, _writes(size // 10))
