"""Seeded random commands on collections with text and wildcard indexes, a cap or a default collation.

python -m tests.differential.kind_programs FIRST_SEED SEEDS

Unlike in `mongo_programs`, each command finds what those before it have written.
"""

import random
import sys

from tests.differential import mongo_servers, real_servers
from tests.differential.mongo_programs import Document
from tests.differential.notation import show
from tests.differential.small_limits import small_limits

_CASELESS = {"locale": "en", "strength": 2}
_SIMPLE = {"locale": "simple"}
_WORDS = ["bake", "Baking", "cakes", "cake", "the", "caf\u00e9", "Cafe", "tea-time", "tea", "runs", "running", "7"]
_SCALARS = [0, 1, 2, 2.5, None, True, "", "a", "A", "ab", "b", "B"]
_IDS = [1, 2, 3, 4, 5, 6, "a", "A", "b", "B", "c"]


def program(seed: int, length: int = 60) -> list[Document]:
    """The commands of a seed. Every second one has a capped collection, and every third one a default collation."""
    maker = _Maker(seed)
    cap = {"capped": True, "size": maker.pick(600, 10**6), "max": maker.pick(5, 9)} if maker.is_capped else {}
    create = {"create": "c", **cap, **({"collation": _CASELESS} if seed % 3 == 0 else {})}
    first = [{"drop": "c"}, create, maker.insert(), {"createIndexes": "c", "indexes": maker.indexes()}, maker.insert()]
    return [*first, *[one for _ in range(length) for one in maker.commands()], {"validate": "c"}]


def answers(server: mongo_servers.Server, seed: int) -> list[str]:
    """The answer to each command, from two gateways in turn."""
    clients = [mongo_servers.Client(server.link(number), "kinds") for number in range(2)]
    try:
        return [_answer(clients[at % 2].read_all(command)) for at, command in enumerate(program(seed))]
    finally:
        for client in clients:
            client.link.close()


def _answer(reply: Document) -> str:
    if not reply["ok"]:
        return "error"
    found = [one | {"s": round(one["s"], 6)} if "s" in one else one for one in reply.get("found", ())]
    failed = [error["index"] for error in reply.get("writeErrors", ())]
    return show([found, failed, *map(reply.get, ("n", "nModified", "valid"))])


class _Maker:
    def __init__(self, seed: int) -> None:
        self.is_capped = seed % 2 == 1
        self._rng = random.Random(seed)

    def pick(self, *choices: object) -> object:
        return self._rng.choice(choices)

    def _text(self) -> str:
        return " ".join(self._rng.choices(_WORDS, k=self._rng.randint(1, 4)))

    def _value(self, depth: int = 0) -> object:
        chance = self._rng.random()
        if depth > 1 or chance < 0.6:
            return self.pick(*_SCALARS)
        if chance < 0.8:
            return [self._value(depth + 1) for _ in range(self._rng.randint(0, 3))]
        return {name: self._value(depth + 1) for name in "xy" if self._rng.random() < 0.7}

    def _fields(self) -> Document:
        other = self.pick(self._text(), [self._text(), {"x": self._text()}], 1)
        fields = {"k": self.pick(0, 1), "a": self._value(), "b": self._value(), "t": self._text(), "u": other}
        return {name: value for name, value in fields.items() if self._rng.random() < 0.9}

    def insert(self) -> Document:
        documents = [{"_id": self.pick(*_IDS), **self._fields()} for _ in range(self._rng.randint(1, 6))]
        return {"insert": "c", "documents": documents, "ordered": False}

    def indexes(self) -> list[Document]:
        text = self.pick(
            {"key": {"t": "text"}},
            {"key": {"t": "text", "u": "text", "k": 1}, "weights": {"t": 3}},
            {"key": {"$**": "text"}, "default_language": "none"},
        )
        wildcard = self.pick(
            {"key": {"$**": 1}},
            {"key": {"a.$**": 1}},
            {"key": {"k": 1, "a.$**": -1}},
            {"key": {"$**": 1}, "wildcardProjection": {"a.x": 0}},
            {"key": {"$**": 1}, "collation": _CASELESS},
        )
        return [text | {"name": "text", "collation": _SIMPLE}, wildcard | {"name": "wildcard"}]

    def _condition(self, depth: int = 0) -> object:
        one, other = self.pick(*_SCALARS), self.pick(*_SCALARS)
        inner = self._condition(depth + 1) if depth < 2 else {"$eq": one}
        return self.pick(
            *[{"$eq": one}, {"$gt": one}, {"$lte": one}, {"$in": [one, other]}, {"$eq": self._value(1)}],
            *[{"$regex": "^a"}, {"$elemMatch": inner}, {"$elemMatch": {"x": inner}}, {"$gte": 1, "$lt": 3}],
        )

    def _search(self) -> Document:
        terms = self._text() + self.pick("", "", f" -{self.pick(*_WORDS)}", f' "{self.pick(*_WORDS)}"')
        flags = self.pick({}, {}, {"$caseSensitive": True}, {"$diacriticSensitive": True})
        return {"$text": {"$search": terms, **flags}}

    def _filter(self) -> Document:
        plain = {self.pick("a", "a", "b", "a.x", "a.y", "b.x"): self._condition()}
        return self.pick(plain, plain, plain | {"k": 1}, self._search(), self._search() | plain, self._by_id())

    def _by_id(self) -> Document:
        return {"_id": self.pick(*_IDS)}

    def _write(self) -> Document:
        change = {"$set": {self.pick("a", "b"): self._value()}}
        change = self.pick(change, {"$set": {"t": self._text()}}, {"$unset": {self.pick("a", "t"): 1}})
        upserts = [{"q": self._by_id(), "u": self._fields(), "upsert": True} for _ in range(3)]
        return self.pick(
            *[self.insert(), self.insert(), {"update": "c", "updates": upserts, "ordered": False}],
            {"update": "c", "updates": [{"q": self._filter(), "u": change, "multi": True}]},
            {"delete": "c", "deletes": [{"q": self._filter(), "limit": 0}]},
        )

    def _pipeline(self) -> list[Document]:
        join = {"from": "c", "localField": "_id", "foreignField": "a", "as": "j"}
        return self.pick(
            [{"$lookup": join}, {"$project": {"n": {"$size": "$j"}}}],
            [{"$group": {"_id": "$a", "n": {"$sum": 1}, "i": {"$min": "$_id"}}}, {"$project": {"_id": 0}}],
            [{"$project": {"n": {"$cmp": ["$a", "$_id"]}}}],
        )

    def commands(self) -> list[Document]:
        chance, read = self._rng.random(), {"find": "c", "batchSize": 2, "sort": {"_id": 1}}
        if chance < 0.25:
            return [self._write(), read | {"sort": {"$natural": self.pick(1, -1)}} if self.is_capped else read]
        if chance < 0.4:
            return [read | {"filter": self._search(), "projection": {"s": {"$meta": "textScore"}}}]
        if chance < 0.5:
            stages = [{"$match": self._filter()}, {"$sort": {"_id": 1}}, *self._pipeline()]
            return [
                {"aggregate": "c", "pipeline": [*stages, {"$sort": {"_id": 1, "i": 1}}], "cursor": {"batchSize": 1}}
            ]
        collation = self.pick({}, {}, {"collation": _SIMPLE}, {"collation": _CASELESS})
        return [{"count": "c", "query": self._filter(), **collation}]


def main() -> None:
    first, count = map(int, sys.argv[1:])
    differing = 0
    with real_servers.mongod() as port, small_limits(), mongo_servers.in_memory(2) as own:
        for seed in range(first, first + count):
            rows = zip(program(seed), answers(mongo_servers.OnPorts(port), seed), answers(own, seed), strict=True)
            for command, wanted, got in [row for row in rows if row[1] != row[2]][:1]:
                differing += 1
                sys.stdout.write(f"seed {seed}: {show(command)[:600]}\nMongoDB: {wanted[:600]}\nzkv: {got[:600]}\n\n")
    sys.stdout.write(f"seeds: {count}, seeds that differ: {differing}\n")
    sys.exit(bool(differing))


if __name__ == "__main__":
    main()
