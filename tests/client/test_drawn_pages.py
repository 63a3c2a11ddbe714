"""Paging returns each match once and in order, for drawn documents, indexes, filters and sorts."""

import random
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest
from bson import Decimal128, MaxKey, MinKey, ObjectId, Regex

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop
from zkv.documents.collation import parse_collation
from zkv.documents.collation.scopes import run_in
from zkv.documents.query import compile_sort
from zkv.documents.store.layout.collection import Namespace

SEEDS = [*range(6), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(6, 40))]
ANY_CASE = {"locale": "en", "strength": 2}
ABSENT = object()
LONG = "x" * 2_100  # an index entry has only its beginning
SCALARS = [
    *(ABSENT, None, 0, 1, 1.0, 2, float("nan"), Decimal128("1"), Decimal128("1." + "0" * 32 + "1"), True),
    *("", "a", "A", "b", "$a", LONG + "a", LONG + "b", b"a", Regex("^a"), MinKey(), MaxKey(), ObjectId(b"o" * 12)),
    *(datetime(2026, 1, 1), {"x": 1}, {"x": "A"}, {"x": None}),
]
ARRAYS = [[], [1], [0, 2], ["A", "b", None], [[1], 0], [{"x": 2}, {"x": 0}], [{"x": []}]]
IDS = [*range(24), "a", "A", "b", "B", 0.5, {"k": 1}, ObjectId(b"i" * 12), None]
FILTERS = [
    *({}, {}, {}, {"g": 1}, {"g": 1}, {"g": {"$in": [0, 1]}}, {"g": {"$gt": 0}}, {"a": None}, {"b": {"$gte": 1}}),
    *({"a": {"$in": [1, "a"]}}, {"$or": [{"g": 0}, {"b": 1}]}, {"_id": {"$gt": 5}}, {"_id": {"$in": [1, 2, 7, 9]}}),
]


def drawn_sort(rng: random.Random, paths: list[str]) -> list[tuple[str, int]]:
    return [(path, rng.choice((1, -1))) for path in rng.sample(paths, rng.choice((0, 1, 1, 1, 2, 2, 3)))]


def drawn_index(rng: random.Random, sort: list[tuple[str, int]], id: str) -> list[tuple[str, int]]:
    """Draw an index that often has the order of the sort, forwards or backwards."""
    sign = rng.choice((1, -1))
    keys = {"g": rng.choice((1, -1))} if rng.random() < 0.5 or not sort or sort[0][0] == id else {}
    keys |= {path: direction * (sign if rng.random() < 0.9 else -sign) for path, direction in sort}
    if rng.random() < 0.3:
        keys.setdefault(id, rng.choice((1, -1)))
    return list(keys.items())


def new_shop(rng: random.Random) -> Shop:
    shop = Shop()
    if key := rng.choice((None, None, None, None, "_id", "g")):
        shop.run(shop.client.shard_collection(Namespace("shop", "things"), {key: "hashed"}))
    return shop


def paged(cursor: Any, rng: random.Random) -> list[Any]:
    found, token = [], None
    for _ in range(100):
        size = rng.choice((1, 2, 3, 7))
        page = cursor.page(size, after=token)
        found += page.items
        if (token := page.next) is None:
            return found
        assert len(page.items) == size
    raise AssertionError("the pages do not end")


def require_order(documents: list[dict[str, Any]], sort: list[tuple[str, int]], collation: Any) -> None:
    keys = [run_in(parse_collation(collation), compile_sort(dict(sort)), one) for one in documents] if sort else []
    assert keys == sorted(keys)


@pytest.mark.parametrize("seed", SEEDS)
def test_pages_of_dicts(seed: int) -> None:
    rng = random.Random(seed)
    things = database(new_shop(rng)).things
    values = {"a": rng.sample(SCALARS, 5) + rng.sample(ARRAYS, rng.choice((0, 3))), "b": [*rng.sample(SCALARS, 3), 1]}
    for id in IDS:
        fields = {name: one for name, some in values.items() if (one := rng.choice(some)) is not ABSENT}
        things.insert_one({"_id": id, "g": rng.randrange(3), "u": rng.random(), **fields})
    things.create_index([("g", 1), ("u", rng.choice((1, -1)))], unique=True)
    things.update_many({"g": 1}, {"$set": {"other": 1}})  # these are now newer than their entries
    for number in range(4):
        sort = drawn_sort(rng, [rng.choice(("a", "a", "a.x")), "b", "g", "u", "_id"])
        collation = rng.choice((None, None, ANY_CASE))
        if number:
            things.create_index(drawn_index(rng, sort, "_id"), name="drawn", collation=collation)
        for filter in rng.sample(FILTERS, 2):
            found = paged(things.find(filter, sort=sort, collation=collation), rng)
            assert sorted(map(repr, found)) == sorted(map(repr, things.find(filter, collation=collation)))
            require_order(found, sort, collation)
        if number:
            things.drop_index("drawn")


@dataclass
class Thing:
    id: UUID
    g: int
    price: Decimal = Decimal("19.99")
    name: str = "b"
    due: datetime | None = None
    owner: UUID | None = None
    tags: list[str] = field(default_factory=list)


CURRENT_AND_OLDER = {
    "price": ([Decimal128("19.99"), Decimal128("0.1"), Decimal128("20")], [ABSENT, 19.99, 0.1, 20, "19.99"]),
    "name": (["a", "A", "b", "B", "c"], [ABSENT]),
    "due": (
        [None, datetime(2026, 1, 1, tzinfo=UTC), datetime(2026, 1, 3, tzinfo=UTC)],
        [ABSENT, "2026-01-01T00:00:00Z"],
    ),
    "owner": ([None, UUID(int=1), UUID(int=2)], [ABSENT, str(UUID(int=1))]),
    "tags": ([[], ["a"], ["c", "A"]], [ABSENT]),
}
TYPED_FILTERS = [
    {},
    {},
    {"g": 1},
    {"g": {"$in": [0, 1]}},
    {"name": "b"},
    {"due": None},
    {"price": {"$gte": Decimal("19.99")}},
]


@pytest.mark.parametrize("seed", SEEDS)
def test_pages_of_models_in_older_forms(seed: int) -> None:
    rng = random.Random(seed)
    sorts = [drawn_sort(rng, [*CURRENT_AND_OLDER, "g", "id"]) for _ in range(2)]
    collation = rng.choice((None, None, ANY_CASE))
    keys = {tuple(drawn_index(rng, sort, "id")) for sort in sorts}
    things = database(new_shop(rng)).collection(
        "things", Thing, indexes=[zkv.Index(one, collation=collation) for one in sorted(keys)]
    )
    things.ensure_indexes()
    values = {name: now + rng.sample(older, rng.randint(0, 1)) for name, (now, older) in CURRENT_AND_OLDER.items()}
    texts = rng.choice(([], [], [str(UUID(int=7)), str(UUID(int=30))]))  # the first is read as an id that exists
    for id in [*(UUID(int=number) for number in range(20)), *texts]:
        fields = {name: one for name, some in values.items() if (one := rng.choice(some)) is not ABSENT}
        things.raw.insert_one({"_id": id, "g": rng.randrange(3), **fields})
    for sort in sorts:
        for filter in rng.sample(TYPED_FILTERS, 2):
            found = paged(things.find(filter, sort=sort, collation=collation), rng)
            assert sorted(map(repr, found)) == sorted(map(repr, things.find(filter, collation=collation)))
            require_order([asdict(one) | {"price": Decimal128(one.price)} for one in found], sort, collation)
