"""A typed filter finds documents that are rewritten during its query, and values that only a read supplies."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Annotated, Any
from uuid import UUID

import pytest
from bson import Binary, encode
from pydantic import BaseModel, BeforeValidator, Field, model_validator

import zkv
from tests.client.models.memory_database import database, holding
from tests.documents.store.shop import Shop
from zkv.core.client.request import SCAN
from zkv.core.client.steps import Together
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.planning.other_forms import Risks
from zkv.documents.store.planning.plan import Plan

THINGS = Namespace("shop", "things")
KEY = UUID(int=7)


class Line(BaseModel):
    sku: str
    note: str = "fragile"


class Thing(BaseModel):
    id: int
    rank: int = 0
    state: str = "open"
    key: UUID | None = None
    part: Line | None = None
    lines: list[Line] = []
    at: list[float] = [0, 0]


class Post(BaseModel):
    subject: str = Field(default_factory=lambda: str(object()))
    part: Line | None = None

    @model_validator(mode="before")
    @classmethod
    def upgrade(cls, given: Any) -> Any:
        if "title" in given:
            return given | {"subject": given["title"]}
        return given | {"part": {"sku": given["sku"]}} if "sku" in given else given


class Tagged(BaseModel):
    tags: Annotated[list[str], BeforeValidator(lambda one: one.split() if type(one) is str else one or ["new"])] = []
    cents: list[Annotated[int, BeforeValidator(lambda one: round(one * 100) if type(one) is float else one)]] = []


@dataclass
class Page:
    title: str
    slug: str = ""

    def __post_init__(self) -> None:
        self.slug = self.slug or self.title.lower()


READ_VALUES = [
    (Thing, {"state": b"done", "rank": 1}, "state", "done"),
    (Thing, {"rank": b"5"}, "rank", 5),
    (Thing, {"key": KEY.bytes}, "key", KEY),
    (Thing, {"key": Binary(KEY.bytes, 3)}, "key", KEY),
    (Thing, {"key": str(KEY).encode()}, "key", KEY),
    (Thing, {"part": {"note": "b", "sku": "a"}}, "part", Line(sku="a", note="b")),
    (Thing, {"lines": [{"sku": "a", "note": "b", "gift": 1}]}, "lines", Line(sku="a", note="b")),
    (Post, {"title": "a"}, "subject", "a"),
    (Post, {"subject": "s", "sku": "a"}, "part.sku", "a"),
    (Post, {"subject": "s", "sku": "a", "part": {}}, "part.sku", "a"),
    (Tagged, {"tags": "a b"}, "tags", "a"),
    (Tagged, {"tags": None}, "tags", "new"),
    (Tagged, {"cents": [4.5]}, "cents", 450),
    (Page, {"title": "A"}, "slug", "a"),
]


@pytest.mark.parametrize("options", [None, {}, {"sparse": True}])
@pytest.mark.parametrize(("model", "stored", "path", "value"), READ_VALUES)
def test_value_that_a_read_supplies_is_found(model: Any, stored: Any, path: str, value: Any, options: Any) -> None:
    things = holding(model, stored, stored, indexes=[] if options is None else [zkv.Index(path, **options)])
    assert len(things.find({path: value}).to_list()) == things.count_documents({path: value}) == 2


@pytest.mark.parametrize(
    ("model", "path", "stored", "word"),
    [
        (Thing, "$**", {}, "open"),
        (Thing, "$**", {"lines": [{"sku": "a"}]}, "fragile"),
        (Thing, "$**", {"state": b"tea"}, "tea"),
        (Thing, "state", {"state": b"tea"}, "tea"),
        (Post, "subject", {"title": "tea"}, "tea"),
    ],
)
def test_search_is_refused_only_for_a_word_that_its_index_lacks(model: Any, path: str, stored: Any, word: str) -> None:
    things = holding(model, stored, indexes=[zkv.Index([(path, "text")])])
    assert things.count_documents({"$text": {"$search": "coffee"}}) == 0
    with pytest.raises(zkv.DocumentError, match="zkv migrate"):
        things.count_documents({"$text": {"$search": word}})
    things.raw.replace_one({}, things._declared.form.migrated({"_id": 0, **stored}))
    assert things.count_documents({"$text": {"$search": word}}) == 1


def test_search_of_all_fields_finds_the_stored_words_of_an_older_document() -> None:
    things = holding(Thing, {"part": {"sku": "open"}}, indexes=[zkv.Index([("$**", "text")])])
    assert things.count_documents({"$text": {"$search": "open"}}) == 1


def migrate(shop: Shop, ids: Any) -> None:
    for id in ids:
        database(shop).things.update_one({"_id": id}, {"$set": {"state": "open"}})


OPEN = {"state": "open"}
CALLS = {  # the steps run on the memory, which then gets each round trip whole
    "count": lambda run, methods: run(methods.count_documents(OPEN)) == 2,
    "find": lambda run, methods: len(run(run(methods.find(OPEN, None, None, skip=0, limit=0)).next_batch(9))) == 2,
    "first": lambda run, methods: run(methods.find_one(OPEN, sort="rank")).id == 0,
    "delete": lambda run, methods: run(methods.delete_many(OPEN)).deleted_count == 2,
}


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("layout", ["one shard", "no stamps", "shard key", "spread"])
def test_document_that_is_rewritten_before_a_late_guard_is_found(layout: str, call: str) -> None:
    shop = Shop()
    if layout == "shard key":
        shop.run(shop.client.shard_collection(THINGS, {"state": "hashed"}))
    index = zkv.Index([("state", 1), ("rank", 1)])
    things = holding(Thing, {"rank": 0}, {"rank": 1, "state": "open"}, indexes=[index], shop=shop)
    if layout == "spread":
        shop.run(shop.client.shard_collection(THINGS, {"_id": 1}))
    assert CALLS["first"](shop.run, things._methods)
    assert CALLS["find"](shop.run, things._methods)
    answer, shop.memory.gives_stamps = shop.memory.answer, layout == "one shard"

    def answer_last_scan_first(request: Any) -> Any:
        if not isinstance(request, Together) or request.requests[-1].kind != SCAN:
            return answer(request)
        shop.memory.answer = answer
        last = answer(request.requests[-1])
        migrate(shop, [0])
        return [*map(answer, request.requests[:-1]), last]

    shop.memory.answer = answer_last_scan_first
    assert CALLS[call](shop.run, things._methods)
    assert shop.memory.answer == answer


def _requests_of(shop: Shop, call: Callable[[], bool], write: Callable[[], object], place: int) -> int:
    """Make the call, and count its requests. The write runs before the one at this place."""
    answer, sent = shop.memory.answer, count()

    def answer_after_write(request: Any) -> Any:
        if isinstance(request, Together):
            return list(map(answer_after_write, request.requests))
        shop.memory.answer = answer
        if next(sent) == place:
            write()
        found = answer(request)
        shop.memory.answer = answer_after_write
        return found

    shop.memory.answer = answer_after_write
    assert call(), f"a write before request {place} has hidden a document"
    shop.memory.answer = answer
    return next(sent)


@pytest.mark.parametrize("call", ["count", "find", "first"])
@pytest.mark.parametrize(
    "layout",
    [
        "one shard",
        "no stamps",
        *(pytest.param(one, marks=pytest.mark.slow) for one in ("second form", "pages", "shard key", "spread")),
    ],
)
def test_document_that_gets_an_older_form_during_a_query_is_found(layout: str, call: str, monkeypatch: Any) -> None:
    shop, last = Shop(), {"rank": 1, "state": b"open" if layout == "second form" else "open"}
    if layout in ("shard key", "spread"):
        shop.run(shop.client.shard_collection(THINGS, {"state": "hashed"} if layout == "shard key" else {"_id": 1}))
    if layout == "pages":
        monkeypatch.setattr("zkv.documents.store.layout.limits.FIRST_PAGE_ROWS", 1)
    things = holding(Thing, {"rank": 0} | OPEN, last, indexes=[zkv.Index([("state", 1), ("rank", 1)])], shop=shop)
    query, id = partial(CALLS[call], shop.run, things._methods), int(layout == "pages")
    shop.memory.gives_stamps = layout != "no stamps"
    assert query()
    save_as_old_release = partial(database(shop).things.replace_one, {"_id": id}, {"rank": id})
    for place in range(_requests_of(shop, query, save_as_old_release, -1)):
        _requests_of(shop, query, save_as_old_release, place)
        migrate(shop, [id])


NEAR = {"$near": {"$geometry": {"type": "Point", "coordinates": [0, 0]}}}
CURSORS = {
    "collated": (zkv.Index([("rank", 1), ("state", -1)], collation={"locale": "en"}), {"rank": 1}),
    "leading range": (zkv.Index([("rank", 1), ("state", -1)]), {"rank": {"$gt": 0}}),
    "or with id": (zkv.Index([("state", -1)]), {"$or": [{"state": "open"}, {"id": -1}]}),
    "near": (zkv.Index([("state", -1), ("at", "2dsphere")]), {"at": NEAR}),
    "shard key": (None, {}),
}


@pytest.mark.slow
@pytest.mark.parametrize("sort", [None, "rank"])
@pytest.mark.parametrize("name", CURSORS)
def test_documents_that_are_rewritten_during_a_cursor_are_found_once(name: str, sort: Any, monkeypatch: Any) -> None:
    monkeypatch.setattr("zkv.documents.methods.BATCH_DOCUMENTS", 50)
    shop, (index, filter) = Shop(), CURSORS[name]
    if index is None:
        shop.run(shop.client.shard_collection(THINGS, {"state": "hashed"}))
    documents = [{"rank": 1, "at": [id / 100, 0]} | ({"state": "open"} if id % 20 else {}) for id in range(400)]
    things = holding(Thing, *documents, indexes=[index] if index else [], shop=shop)
    cursor = things.find(filter if "$or" in filter else filter | {"state": "open"}, sort=sort)
    ids = [next(cursor).id]
    migrate(shop, range(0, 400, 20))
    assert sorted(ids + [one.id for one in cursor]) == list(range(400))


def test_prefilter_of_a_validated_field_passes_only_matches_and_other_types() -> None:
    class Counted(BaseModel):
        id: int
        n: Annotated[int, BeforeValidator(lambda value: value if isinstance(value, int) else 7)]

    shop, stored = Shop(), [{"n": one} for one in (1, 7, 1.5, "a", None, [1], {"n": 1})]
    things = holding(Counted, *stored, shop=shop)
    assert [one.id for one in things.find({"n": 7})] == [1, 2, 3, 4, 5, 6]
    collection = shop.run(shop.client._state.catalogue.current(THINGS))
    test = Risks(things._declared.form, collection, Plan(), {"n": 7}, (), None).raw_test()
    assert [one for one in stored if not test(encode(one))] == [{"n": 1}]
