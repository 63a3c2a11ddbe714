"""Compares the change events of seeded random writes, transactions and commands on collections with MongoDB's."""

import random
from collections import Counter
from typing import Any, NamedTuple

from bson import Binary, Int64
from bson.binary import UUID_SUBTYPE

from tests.differential.mongo_programs import Document, _Maker
from tests.differential.mongo_servers import Client, Server

WRITES = 60  # alone or as a transaction, in one program
_END = "end"
_EMPTY_BATCHES_MAX = 20
_OF_SERVER = ("_id", "clusterTime", "wallTime")
_OPTIONS = (
    {"fullDocument": "required", "fullDocumentBeforeChange": "required", "showExpandedEvents": True},
    {"fullDocument": "whenAvailable", "fullDocumentBeforeChange": "whenAvailable"},
    {},
)
_COMMANDS: list[Document] = [
    {"create": "d", "validator": {"a": 1}},
    {"createIndexes": "d", "indexes": [{"key": {"a": 1}, "name": "a", "sparse": True}]},
    {"createIndexes": "d", "indexes": [{"key": {"t": 1}, "name": "t", "expireAfterSeconds": 5}]},
    {"collMod": "d", "index": {"name": "a", "hidden": True}},
    {"collMod": "d", "validationLevel": "moderate"},
    {"dropIndexes": "d", "index": "a"},
    {"create": "v", "viewOn": "d", "pipeline": [{"$match": {"a": 1}}]},
    {"drop": "v"},
    {"renameCollection": "d", "to": "e"},
    {"drop": "e"},
]


class Program(NamedTuple):
    """`writes`: each is one command, or several in a transaction. `is_sharded`: in zkv."""

    options: Document
    has_images: bool
    is_sharded: bool
    writes: list[list[Document]]


def program(seed: int) -> Program:
    """The program of a seed. Every tenth one only changes collections and indexes."""
    if seed % 10 == 9:
        return Program(_OPTIONS[0 if seed % 20 == 9 else 2], True, False, [[command] for command in _COMMANDS])
    is_sharded, maker = seed % 5 == 3, _WriteMaker(seed, is_odd=seed % 4 == 3)
    writes = [[{"insert": "c", "documents": [maker.document(number) for number in range(4)]}]]
    for _ in range(WRITES):
        writes.append(maker.some(lambda: maker.write(has_order=not is_sharded), 1, maker.pick(1, 1, 1, 6)))
    if seed % 5 == 1:  # transactions on two collections
        for command in [one for commands in writes if len(commands) > 1 for one in commands]:
            command[next(iter(command))] = maker.pick("c", "d")
    return Program(_OPTIONS[seed % 3], seed % 3 == 0 or seed % 2 == 0, is_sharded, writes)


class _WriteMaker(_Maker):
    def document(self, number: int) -> Document:
        """Long values make the difference of a pipeline smaller than the document."""
        long = [self.pick("x" * 30, self.inner(), {"example.org": 1, "0": "y" * 20}) for _ in range(self.pick(0, 2, 5))]
        fields = {name: self.value(0.5) for name in "abc" if self.chance(0.8)}
        return {"_id": number, **fields, "l": long, "o": {"0": 1, "k.m": 2, "p": "z" * self.pick(0, 30)}}

    def write(self, *, has_order: bool) -> Document:
        number, kind = self.pick(0, 1, 1, 1, 2, 3, 4), self.word("insert delete replace " + "update " * 7)
        if kind == "insert":
            return {"insert": "c", "documents": [self.document(number)]}
        if kind == "delete":
            return {"delete": "c", "deletes": [{"q": {"_id": number}, "limit": 1}]}
        if kind == "replace":
            return {"update": "c", "updates": [{"q": {"_id": number}, "u": self.document(number), "upsert": True}]}
        return {"update": "c", "updates": self.some(lambda: self.statement(has_order), 1, self.pick(1, 1, 4))}

    def statement(self, has_order: bool) -> Document:
        update = self.pick(self.update, self.update, self.long_update, self.long_pipeline)()
        found = {"q": {"_id": self.pick(0, 1, 1, 1, 2, 3, 4)}, "u": update, "upsert": self.chance(0.1)}
        if has_order and self.chance(0.1):
            found = {"q": {}, "u": update, "multi": True, "hint": {"_id": 1}}
        return found | (
            {"arrayFilters": [{"e": {"$type": self.word("object number")}}]} if "$[e]" in repr(update) else {}
        )

    def long_update(self) -> Document:
        paths = "l.0 l.2 l.7 l.0.x l.1.0 l.6.x l.$[] l.$[e] l.$[e].x o.0 o.p o.q.r o.q.s n.a.b n.0 a z"
        fields = {self.word(paths): self.value() for _ in range(self.pick(1, 2, 3))}
        pushed = {"$each": self.some(self.value, 0, 2), **self.pick({}, {"$position": 9}, {"$slice": 4})}
        push = {self.word("$push $push $addToSet"): {"l": self.pick(self.value(), pushed)}}
        return self.pick({"$set": fields}, {"$set": fields}, {"$unset": fields}, push)

    def long_pipeline(self) -> list[Document]:
        stages = (
            {"$set": {"l": {"$slice": ["$l", self.pick(1, 2, 4, -2)]}}},
            {"$set": {"l": {"$concatArrays": ["$l", [{"$literal": self.value()}]]}}},
            {"$set": {self.word("l.x o.0 o.q o.p a z"): {"$literal": self.value()}}},
            {"$set": {"o": {"$setField": {"field": "k.m", "input": "$o", "value": {"$literal": self.scalar()}}}}},
            {"$unset": self.word("a b o.0 l.x")},
        )
        # MongoDB can store a field at its old place although the pipeline has moved it. So no `$set` follows `$unset`.
        return sorted(self.some(lambda: self.pick(*stages), 1, 2), key=lambda stage: "$unset" in stage)


def difference(real: Server, own: Server, seed: int, counts: Counter[str]) -> str:
    """The first event that differs; "": none."""
    planned = program(seed)
    expected, found = (_events(server, planned, seed, is_own=server is own) for server in (real, own))
    counts["events"] += len(expected)
    for one, other in zip([*expected, None], [*found, None], strict=False):
        if repr(one) != repr(other):
            return f"MongoDB has {one}\nzkv has     {other}"
    return ""


def _events(server: Server, planned: Program, seed: int, *, is_own: bool) -> list[Document]:
    """Run the program through one gateway, and read its events through another."""
    database = f"events{seed}"
    writer, reader = Client(server.link(0), database), Client(server.link(1), database)
    writer.ask({"create": "c", "changeStreamPreAndPostImages": {"enabled": planned.has_images}})
    if seed % 5 == 1:
        writer.ask({"create": "d", "changeStreamPreAndPostImages": {"enabled": planned.has_images}})
    if is_own and planned.is_sharded:
        writer.ask({"shardCollection": f"{database}.c", "key": {"_id": "hashed"}, "$db": "admin"})
    cursor = reader.ask({"aggregate": 1, "pipeline": [{"$changeStream": planned.options}], "cursor": {}})["cursor"]
    session = {"id": Binary(random.Random(seed).randbytes(16), UUID_SUBTYPE)}
    events: list[Document] = []
    for number, commands in enumerate(planned.writes):
        if len(commands) > 1:
            _transact(writer, commands, {"lsid": session, "txnNumber": Int64(number), "autocommit": False})
        elif "renameCollection" in commands[0]:
            writer.ask({name: f"{database}.{value}" for name, value in commands[0].items()} | {"$db": "admin"})
        else:
            writer.ask(commands[0])
    # Only the events of one bucket are in order. So each document gets a last one.
    ends = [{"q": {"_id": number}, "u": {_END: number}, "upsert": True} for number in range(5)]
    writer.ask({"update": "c", "updates": ends})
    empty = 0
    while empty < _EMPTY_BATCHES_MAX and (not events or empty < 2 or sum(map(_is_end, events)) < len(ends)):
        batch = reader.ask({"getMore": cursor["id"], "collection": "$cmd.aggregate", "maxTimeMS": 20})
        events += batch["cursor"]["nextBatch"] if batch["ok"] else [batch]
        empty += not batch["ok"] or not batch["cursor"]["nextBatch"]
    reader.ask({"killCursors": "$cmd.aggregate", "cursors": [cursor["id"]]})
    writer.ask({"dropDatabase": 1})
    for client in (writer, reader):
        client.link.close()
    # The documents that one command changes in a sharded collection have no order.
    of_transactions = [] if planned.is_sharded else [one for one in events if "txnNumber" in one]
    events.sort(key=lambda event: _order(event, is_sharded=planned.is_sharded))
    return list(map(_compared, events + sorted(of_transactions, key=lambda event: event["txnNumber"])))


def _transact(client: Client, commands: list[Document], fields: Document) -> None:
    for place, command in enumerate(commands):
        client.ask(command | fields | ({} if place else {"startTransaction": True}))
    client.ask({"commitTransaction": 1, "$db": "admin"} | fields)


def _is_end(event: Document) -> bool:
    return _END in (event.get("fullDocument") or ())


def _order(event: Document, *, is_sharded: bool) -> tuple[int, int]:
    """What may be in any order between commits: collections, views, and the documents of a sharded collection."""
    name = event.get("ns", {}).get("coll")
    return {"c": 0, "v": 1}.get(name, 2), event.get("documentKey", {}).get("_id", 0) if is_sharded else 0


def _compared(event: Document) -> Document:
    """The event without what each server chooses. The order of fields counts only within those of a document."""
    fields = {name: event[name] for name in sorted(event) if name not in _OF_SERVER}
    for name in fields.keys() & ("collectionUUID", "operationDescription", "stateBeforeChange"):
        fields[name] = _without_uuids(fields[name])
    return fields


def _without_uuids(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _without_uuids(value[name]) for name in sorted(value)}
    if isinstance(value, list):
        return list(map(_without_uuids, value))
    return "a UUID" if isinstance(value, Binary) and value.subtype == UUID_SUBTYPE else value
