"""Filters, sorts and writes for many types of fields and of models."""

from dataclasses import dataclass, field
from datetime import date, time, timedelta
from decimal import Decimal
from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated, Any, Generic, TypeVar
from uuid import UUID, uuid4

import pydantic
from pydantic import BaseModel, BeforeValidator, ConfigDict, Field

import zkv
from tests.released.programs.program import Site, attempt, program
from tests.released.programs.typed.results import ids, stored


class ManyTypes(BaseModel):
    id: int
    email: Annotated[str, BeforeValidator(lambda text: text.strip().lower())]
    price: Decimal = Decimal(0)
    ratio: float = 0.0
    at: time = time(9)
    ip: IPv4Address | None = None
    path: Path | None = None
    wait: timedelta = timedelta(0)
    mail: pydantic.EmailStr | None = None
    tags: set[str] = set()
    grid: dict[int, list[date]] = {}
    any: Any = None


def numbered(n: int) -> ManyTypes:
    return ManyTypes(
        id=n,
        email=f" A{n}@x ",
        price=Decimal(n) / 10,
        ratio=n / 3,
        at=time(n, 30),
        ip=f"10.0.0.{n}",
        path=f"/a/{n}",
        wait=timedelta(seconds=n),
        mail=f"u{n}@Example.org",
        tags={"a", str(n)},
        grid={1: [date(2026, 1, n + 1)]},
        any={"a": n},
    )


FILTERS = [
    {"email": "a3@x"},
    {"email": {"$regex": "^a1"}},
    {"price": {"$gte": Decimal("0.9")}},
    {"price": 0.3},
    {"ratio": {"$lt": 1}},
    {"at": time(3, 30)},
    {"at": {"$gt": time(9)}},
    {"ip": IPv4Address("10.0.0.4")},
    {"ip": {"$regex": r"\.1"}},
    {"path": Path("/a/2")},
    {"wait": {"$gt": timedelta(seconds=9)}},
    {"mail": "u3@example.org"},
    {"tags": "5"},
    {"tags": {"$all": ["a", "3"]}},
    {"tags": {"$size": 2}, "id": {"$lt": 2}},
    {"any.a": 4},
    {"any": {"a": 4}},
    {"grid.1": date(2026, 1, 3)},
    {"$expr": {"$gt": ["$ratio", 3]}},
    {"$or": [{"id": 1}, {"email": "a2@x"}]},
    {"id": {"$in": [1, 99]}},
    {"id": {"$gt": 9}},
    {"email": {"$type": "string"}, "id": 1},
    {"$nor": [{"id": {"$gt": 1}}]},
    {"id": {"$mod": [5, 0]}},
    {"$jsonSchema": {"properties": {"_id": {"maximum": 1}}}},
]


@program
def many_types(site: Site) -> object:
    indexed = ["price", "ratio", "at", "ip", "path", "wait", "mail", "tags", "any", "grid.1"]
    items = site.app.collection("items", ManyTypes, indexes=[zkv.Index("email", unique=True), *indexed])
    if site.writing:
        return items.insert_many([numbered(n) for n in range(12)])
    return (
        [attempt(lambda query: sorted(ids(items.find(query))), query) for query in FILTERS],
        [ids(items.find().sort(key, -1).limit(3)) for key in ("price", "at", "ip", "mail", "path", "id", "any.a")],
        items.distinct("tags"),
        items.distinct("at", {"id": 1}),
        stored(items)[1],
    )


class Counter(BaseModel):
    id: UUID = Field(default_factory=uuid4)
    key: str
    count: int = 0
    hist: list[int] = []
    best: int | None = None


@program
def upserts(site: Site) -> object:
    counters = site.app.collection("counters", Counter, indexes=[zkv.Index("key", unique=True)])
    if site.writing:
        return counters.insert_one(Counter(key="a"))
    for key in "aab":
        update = {"$inc": {"count": 1}, "$push": {"hist": {"$each": [1], "$slice": -2}}}
        counters.update_one({"key": key}, update, upsert=True)
    counters.update_one({"key": "a"}, {"$max": {"best": 3}})
    counters.replace_one({"key": "c"}, Counter(key="c"), upsert=True)
    new = counters.find_one_and_update({"key": "d"}, {"$setOnInsert": {"count": 4}}, upsert=True, return_document=True)
    return (
        [counter.model_dump(exclude={"id"}) for counter in counters.find().sort("key")],
        new.count,
        counters.find_one({"id": uuid4()}),
        counters.find_one_and_delete({}, sort=[("key", -1)]).key,
    )


T = TypeVar("T")


class Line(BaseModel):
    sku: str
    qty: int


class Box(BaseModel, Generic[T]):
    id: int
    item: T


class Node(BaseModel):
    id: int
    kids: list["Node"] = []

    @pydantic.computed_field
    @property
    def size(self) -> int:
        return 1 + len(self.kids)


@program
def generic_and_recursive(site: Site) -> object:
    boxes = site.app.collection("boxes", Box[Line], indexes=["item.sku", "item"])
    trees = site.app.collection("trees", Node, indexes=["kids.id", zkv.Index("$**")])
    if site.writing:
        boxes.insert_one(Box[Line](id=1, item=Line(sku="a", qty=1)))
        return trees.insert_one(Node(id=1, kids=[Node(id=2, kids=[Node(id=3)])]))
    trees.update_one({"kids.kids.id": 3}, {"$push": {"kids.$[k].kids": Node(id=4)}}, array_filters=[{"k.id": 2}])
    return (
        ids(boxes.find({"item": Line(sku="a", qty=1)})),
        ids(boxes.find({"item.sku": "a"})),
        ids(trees.find({"kids": {"$elemMatch": {"id": 2}}})),
        stored(trees),
    )


@pydantic.dataclasses.dataclass(config=ConfigDict(extra="forbid"))
class Product:
    id: int
    name: Annotated[str, pydantic.StringConstraints(to_upper=True, min_length=1)]
    n: pydantic.PositiveInt = 1


@dataclass
class Post:
    id: int
    title: str
    slug: str = field(init=False, default="")

    def __post_init__(self) -> None:
        self.slug = self.title.lower()


@program
def dataclass_kinds(site: Site) -> object:
    products = site.app.collection("products", Product, indexes=["name"])
    posts = site.app.collection("posts", Post, indexes=[zkv.Index("slug", unique=True)])
    if site.writing:
        products.insert_one(Product(1, "x"))
        return posts.insert_one(Post(1, "Tea"))
    products.update_one({"name": "X"}, {"$inc": {"n": 1}})
    posts.replace_one({"slug": "tea"}, Post(1, "Cake"))
    return stored(products), stored(posts), ids(posts.find({"slug": "cake"}))


class User(BaseModel):
    id: int
    name: str


@program
def unordered_insert(site: Site) -> object:
    users = site.app.collection("users", User)
    if site.writing:
        return users.insert_one(User(id=2, name="a"))
    try:
        return users.insert_many([User(id=n, name="b") for n in range(5)], ordered=False)
    except zkv.DocumentError as error:
        return error.code, error.effect, error.details["n"], users.count_documents({})


@program
def find_and_modify_spellings(site: Site) -> object:
    """Sorts and empty projections in the forms that pymongo accepts, without a model."""
    items = site.app.collection("items")
    if site.writing:
        return items.insert_many([{"_id": n} for n in range(4)])
    return (
        items.find_one_and_update({}, {"$set": {"a": 1}}, sort=[("_id", -1)], return_document=True),
        items.find_one_and_delete({}, sort="_id"),
        items.find({}, []).to_list(),
        items.find_one({}, ()),
    )
