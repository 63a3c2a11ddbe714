"""A copy and the nodes give the same results and errors, for drawn documents, indexes, queries and writes."""

from contextlib import suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from random import Random
from typing import Annotated, Literal
from uuid import UUID, uuid4

import pytest
from bson import Binary, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex
from pydantic import BaseModel, BeforeValidator, Field

import zkv
from tests.documents.store.copies.both_ways import BothWays, outcome
from zkv.documents.store.copies import answers, selections
from zkv.documents.store.layout.bson_codec import encode
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.values import encode_key

NOW = datetime.fromtimestamp(1_000_000_000, UTC).replace(tzinfo=None)
LONG = "x" * 2_100
USUAL = [0, 1, 2, 3, "a", "A", "b", "ab", None, True]
RARE = [
    1.0,
    Int64(2),
    2.5,
    float("nan"),
    Decimal128("2.5"),
    "",
    "é",
    LONG + "a",
    LONG + "b",
    b"a",
    NOW,
    MinKey(),
    MaxKey(),
]
RARE += [ObjectId(bytes(12)), Regex("^a"), [], {}]
WORDS = ["ship", "shipping", "shop", "the", "happy", "red", "Red", "don't", "them"]
OTHER_OPERATORS = ["exists", "size", "type", "regex", "mod", "not", "elemMatch"]
PATHS = ["a", "a", "b", "b", "c", "a.b", "c.a", "a.0"]
COLLATION = {"locale": "en", "strength": 2}
SEEDS = [*range(4), *[pytest.param(seed, marks=pytest.mark.slow) for seed in range(4, 30)]]


def scalar(rng):
    return rng.choice(RARE if rng.random() < 0.15 else USUAL)


def value(rng, depth=0):
    chance = rng.random()
    if chance < 0.7 or depth == 2:
        return scalar(rng)
    if chance < 0.87:
        return [value(rng, depth + 1) for _ in range(rng.randrange(4))]
    return {name: value(rng, depth + 1) for name in "ab" if rng.random() < 0.8}


def document(rng):
    found = {name: value(rng) if name != "b" else rng.choice(USUAL + RARE[:3]) for name in "abc" if rng.random() < 0.85}
    return found | {
        "t": " ".join(rng.choices(WORDS, k=rng.randrange(4))),
        "at": NOW + timedelta(seconds=rng.randrange(-3, 40)),
    }


def operators(rng, depth=0):
    name = rng.choice(
        [
            "eq",
            "ne",
            "gt",
            "gte",
            "lt",
            "lte",
            "in",
            "nin",
            "all",
            "exists",
            "size",
            "type",
            "regex",
            "mod",
            "not",
            "elemMatch",
        ]
    )
    drawn = {
        "in": lambda: [value(rng, 1) for _ in range(rng.randrange(4))],
        "exists": lambda: rng.random() < 0.5,
        "size": lambda: rng.randrange(3),
        "type": lambda: rng.choice(["string", "int", "array", "null", "number"]),
        "regex": lambda: rng.choice(["^a", "b$", "(?i)a", "x+a"]),
        "mod": lambda: [2, 0],
        "not": lambda: operators(rng, depth + 1),
        "elemMatch": lambda: operators(rng, depth + 1) if rng.random() < 0.5 else {"b": scalar(rng)},
    }
    operand = drawn.get("in" if name in ("nin", "all") else name, lambda: value(rng, 1))()
    return {f"${name}": operand} | (operators(rng, depth + 1) if rng.random() < 0.2 else {})


def filter_of(rng, condition, depth=0):
    found = {}
    for _ in range(rng.choice([0, 1, 1, 1, 2, 2, 3]) or depth):
        if depth < 2 and rng.random() < 0.2:
            found[rng.choice(["$and", "$or", "$or", "$nor"])] = [filter_of(rng, condition, depth + 1) for _ in range(2)]
        else:
            found |= condition(rng)
    return found


def any_condition(rng):
    return {rng.choice(PATHS): value(rng, 1) if rng.random() < 0.3 else operators(rng)}


def query(rng, condition, paths, *, has_text):
    """Draw a function of a collection. Where the order is free, its result has none."""
    filter, sort = (
        filter_of(rng, condition),
        {path: rng.choice([1, -1]) for path in rng.sample(paths, rng.choice([1, 1, 2]))},
    )
    options, path = {"collation": COLLATION} if rng.random() < 0.15 else {}, rng.choice(paths)
    window = {"skip": rng.choice([0, 0, 2]), "limit": rng.choice([0, 1, 3, 7])}
    group = rng.choice(
        [{"$sortByCount": f"${path}"}, {"$group": {"_id": {"x": f"${path}", "y": f"${paths[0]}"}, "n": {"$sum": 1}}}]
    )
    counting = [{"$match": filter}, *[{"$unwind": f"${path}"}] * rng.randrange(2), group]
    text, size = (
        " ".join(one[: rng.choice([2, 9])] for one in rng.sample(WORDS, rng.choice([1, 2]))),
        rng.choice([2, 9]),
    )
    facets = {"own": counting[1:], "first": [{"$sortByCount": f"${paths[0]}"}], "all": [{"$count": "n"}]}
    kinds = {
        "find": lambda one: sorted(map(repr, one.find(filter, **options))),
        "sorted": lambda one: repr(one.find(filter, sort=sort, **window, **options).to_list()),
        "pages": lambda one: pages(lambda after: one.find(filter, sort=sort, **options).page(size, after=after)),
        "count": lambda one: one.count_documents(filter, **window, **options),
        "distinct": lambda one: keys(one.distinct(path, filter)),
        "groups": lambda one: keys(one.aggregate(counting)),
        "facets": lambda one: keys(one.aggregate([counting[0], {"$facet": facets}])),
        "pipeline": lambda one: repr(
            one.aggregate([{"$match": filter}, {"$sort": sort}, {"$limit": 5}], **options).to_list()
        ),
        "search": lambda one: pages(lambda after: one.search(text, filter).with_scores().page(size, after=after)),
        "sorted search": lambda one: repr(one.search(text, filter, **window).sort(sort).to_list()),
        "$text": lambda one: one.count_documents({"$text": {"$search": f"{text} -shop"[: 9 + size]}, **filter}),
    }
    kind = rng.choice(["sorted", *list(kinds)[: None if has_text else -3]])
    return kinds[kind], (kind, filter, sort, options, path, window, counting, text, size)


def keys(values):
    """Which of two equal numbers stands for both depends on the plan."""
    return [encode_key(one) if not _has_python_type(one) else repr(one) for one in values]


def _has_python_type(one):
    return isinstance(outcome(lambda: (encode({"": one}), encode_key(one))[1]), tuple)


def pages(read):
    found = [read(None)]
    while found[-1].next is not None and len(found) < 4:
        found.append(read(found[-1].next))
    return repr(found)


def compare(ways, handles, rng, draw, write):
    for _ in range(40):
        if rng.random() < 0.4:
            with suppress(zkv.ZkvError):
                write()
            ways.shop.wait(1)
        ask, shown = draw()
        expected = outcome(ask, handles[1])
        for _ in range(2):  # the second time, it can have the column of its order
            assert outcome(ask, handles[0]) == expected, shown
    assert ways.pool.answered > 20


def shrink_thresholds(rng, monkeypatch):
    monkeypatch.setattr(answers, "WORTH_A_COLUMN", rng.choice([0, 0, 10]))
    monkeypatch.setattr(answers, "SPARSE", rng.choice([1, 16]))
    monkeypatch.setattr(selections, "ENTRIES_PER_TEST", rng.choice([0, 12]))


@pytest.mark.rule(118)
@pytest.mark.parametrize("seed", SEEDS)
def test_both_ways_agree_on_dicts(seed, monkeypatch):
    rng, ways = Random(seed), BothWays()
    shrink_thresholds(rng, monkeypatch)
    options = {"collation": COLLATION} if seed % 7 == 3 else {}
    ways.shop.run(ways.shop.client.create_collection(Namespace("shop", "c"), options, is_sharded=seed % 5 == 2))
    stored, has_text = ways.usual.c, seed % 2 == 0
    for _ in range(rng.randrange(4)):
        stored.create_index(
            [(path, rng.choice([1, -1])) for path in rng.choice([["a"], ["b"], ["b", "a"], ["c", "b"]])]
        )
    if has_text:
        stored.create_index([("t", "text")], collation={"locale": "simple"})
    if seed % 3 == 1:
        stored.create_index("at", expireAfterSeconds=1)
    stored.insert_many([{"_id": id, **document(rng)} for id in rng.sample(range(200), 60)])

    def write():
        chosen = {"_id": rng.randrange(200)}
        stored.replace_one(chosen, document(rng), upsert=True)
        stored.update_many({"b": rng.choice(USUAL)}, {"$set": {"c": scalar(rng)}})
        stored.delete_many({"_id": {"$in": rng.sample(range(200), 3)}})

    compare(
        ways,
        (ways.copied.c, stored),
        rng,
        lambda: query(rng, any_condition, sorted(set(PATHS)), has_text=has_text),
        write,
    )


class Part(BaseModel):
    size: int = 3


class Ticket(BaseModel):
    id: int
    kind: Literal["ticket"] = "ticket"
    t: str = "red"
    rank: int = 2
    price: Decimal = Decimal(1)
    tags: list[str] = Field(default_factory=list)
    note: str | None = None
    level: Annotated[int, BeforeValidator(lambda given: len(given) if isinstance(given, str) else given)] = 0
    part: Part = Field(default_factory=Part)
    key: UUID = Field(default_factory=uuid4)


FIELDS = {
    "rank": ([0, 1, 2, 3], ["2", "x", 1.0]),
    "price": ([Decimal128("1"), Decimal128("2.5")], [2.5, "1", 3]),
    "tags": ([[], ["a"], ["a", "b"]], [None]),
    "note": ([None, "a", "B"], [5]),
    "level": ([0, 1, 2], ["ab", "a"]),
    "part": ([{"size": 1}, {"size": 3}], [{}, {"size": "1"}]),
    "t": (["red ship", "shop", "happy shipping"], [b"red"]),
    "key": ([Binary.from_uuid(UUID(int=1))], [str(UUID(int=1))]),
}
OPERANDS = {"rank": [0, 2, 3], "price": [Decimal(1), Decimal("2.5")], "tags": ["a", "b"], "note": [None, "a", "b"]}
OPERANDS |= {"level": [0, 1, 2], "part.size": [1, 3]}


def ticket(rng, older):
    found = {name: rng.choice(forms[rng.random() < older]) for name, forms in FIELDS.items() if rng.random() > older}
    return found | {"kind": "other" if rng.random() < older else "ticket"}


def typed_condition(rng):
    path = rng.choice(list(OPERANDS))
    name = rng.choice(["$eq", "$eq", "$ne", "$gte", "$lt", "$in", "$nin", "$exists"])
    operand = rng.sample(OPERANDS[path], 2) if "in" in name else name == "$exists" or rng.choice(OPERANDS[path])
    return {path: {name: operand}}


@pytest.mark.parametrize("seed", SEEDS)
def test_both_ways_agree_on_models_with_older_forms(seed, monkeypatch):
    rng, ways = Random(seed), BothWays()
    shrink_thresholds(rng, monkeypatch)
    older, stored = rng.choice([0, 0.01, 0.03, 0.1]), ways.usual.c
    indexes = [
        zkv.Index(one) for one in rng.sample([[("rank", -1)], [("note", 1), ("level", 1)], [("tags", 1)]], seed % 3)
    ]
    options = {"indexes": [*indexes, zkv.Index([("t", "text")])], "tag": "kind" if seed % 2 else None}
    handles = [one.collection("c", Ticket, **options) for one in (ways.copied, ways.usual)]
    handles[1].insert_one(Ticket(id=200, key=UUID(int=1)))
    stored.insert_many([{"_id": id, **ticket(rng, older)} for id in rng.sample(range(200), 50)])

    def write():
        stored.replace_one({"_id": rng.randrange(200)}, ticket(rng, older), upsert=True)
        stored.delete_many({"_id": {"$in": rng.sample(range(200), 2)}})

    compare(ways, handles, rng, lambda: query(rng, typed_condition, list(OPERANDS), has_text=True), write)
