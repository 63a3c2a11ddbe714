"""Queries on documents that the model reads otherwise than they are stored."""

import enum
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated, Any, Literal, TypeAliasType

import pydantic
from pydantic import BaseModel, BeforeValidator, Field, field_validator, model_validator

import zkv
from tests.released.programs.program import Site, attempt, program, program_without_data
from tests.released.programs.typed.results import ids


class Titled(BaseModel):
    id: int
    title: str


def slug_or_title(slug: str | None, info: pydantic.ValidationInfo) -> str:
    return slug or info.data["title"].lower()


class SlugFromNone(Titled):
    slug: str | None = Field(None, validate_default=True)
    fill = field_validator("slug")(slug_or_title)


class SlugFromEmpty(Titled):
    slug: str = Field("", validate_default=True)
    fill = field_validator("slug")(slug_or_title)


class SlugByModel(Titled):
    slug: str = ""

    @model_validator(mode="after")
    def fill(self) -> "SlugByModel":
        self.slug = self.slug or self.title.lower()
        return self


class SlugBefore(Titled):
    slug: str = Field("", validate_default=True)
    fill = field_validator("slug", mode="before")(slug_or_title)


class SlugByFactory(Titled):
    slug: str = Field(default_factory=lambda fields: fields["title"].lower())


@program_without_data
def new_validate_default(site: Site) -> object:
    """A missing field is computed from another one. Each model runs without an index, and with one."""
    found = {}
    for model in (SlugFromNone, SlugFromEmpty, SlugByModel, SlugBefore, SlugByFactory):
        for indexes in ([], ["slug"]):
            posts = site.app.collection(f"{model.__name__}{len(indexes)}", model, indexes=indexes)
            posts.raw.insert_one({"_id": 1, "title": "Tea"})
            posts.insert_one(model(id=2, title="Tea"))
            slugs = [post.slug for post in posts.find()]
            found[model.__name__, len(indexes)] = slugs, sorted(ids(posts.find({"slug": "tea"})))
    return found


class Level(enum.IntEnum):
    A = 1234


Text = Annotated[str, BeforeValidator(str)]
TextAlias = TypeAliasType("TextAlias", Text)


class TextRoot(pydantic.RootModel[Text]):
    pass


class ZipOptional(BaseModel, coerce_numbers_to_str=True):
    id: int
    zip: str | None = None


class ZipByField(BaseModel):
    id: int
    zip: str = Field(coerce_numbers_to_str=True)


class ZipByConfig(BaseModel, coerce_numbers_to_str=True):
    id: int
    zip: str


class ZipEnum(BaseModel):
    id: int
    zip: Level


class ZipAlias(BaseModel):
    id: int
    zip: TextAlias


class ZipAnnotated(BaseModel):
    id: int
    zip: Text


class ZipRoot(BaseModel):
    id: int
    zip: TextRoot


@program_without_data
def new_converted_types(site: Site) -> object:
    """The model converts a stored value of another type. Each model runs without an index, and with one."""

    def find(places: Any, value: object) -> object:
        return len(places.find().to_list()), sorted(ids(places.find({"zip": value})))

    found = {}
    for model in (ZipOptional, ZipByField, ZipByConfig, ZipEnum, ZipAlias, ZipAnnotated, ZipRoot):
        old, new = ("1234", Level.A) if model is ZipEnum else (1234, "1234")
        for indexes in ([], ["zip"]):
            places = site.app.collection(f"{model.__name__}{len(indexes)}", model, indexes=indexes)
            places.raw.insert_one({"_id": 1, "zip": old})
            places.insert_one(model(id=2, zip=new))
            found[model.__name__, len(indexes)] = attempt(find, places, new)
    return found


def found_ids(collection: Any, query: dict) -> list:
    return ids(collection.find(query))


class Article(BaseModel):
    id: int
    title: str
    body: str = "none"
    loc: dict | None = None
    city: str | None = None


@program
def text_search_older_documents(site: Site) -> object:
    articles = site.app.collection("articles", Article, indexes=[zkv.Index([("title", "text"), ("body", "text")])])
    if site.writing:
        articles.insert_one(Article(id=1, title="green tea", body="none of it"))
        return articles.raw.insert_one({"_id": 2, "title": "black tea"})

    def search(word: str) -> list:
        return sorted(found_ids(articles, {"$text": {"$search": word}}))

    return [attempt(search, word) for word in ("tea", "none", "green")]


class Point(BaseModel):
    type: Literal["Point"] = "Point"
    coordinates: tuple[float, float]


class Shop(BaseModel):
    id: int
    at: Point
    open: bool = True


@program
def near_search(site: Site) -> object:
    shops = site.app.collection("shops", Shop, indexes=[zkv.Index([("at", "2dsphere"), ("open", 1)])])
    if site.writing:
        shops.insert_many([Shop(id=n, at=Point(coordinates=(n, 47))) for n in range(3)])
        return shops.raw.insert_one({"_id": 5, "at": {"coordinates": [0.5, 47], "type": "Point"}})
    near = {"$near": {"$geometry": {"type": "Point", "coordinates": [0, 47]}}}
    return attempt(found_ids, shops, {"at": near}), attempt(found_ids, shops, {"at": near, "open": True})


class Visitor(BaseModel):
    id: int
    seen: datetime = datetime.min
    made: datetime = Field(default_factory=lambda: datetime.now(UTC))


@program
def sentinel_default(site: Site) -> object:
    """One default has no time zone, so it cannot be stored. Another is the present time."""
    visitors = site.app.collection("visitors", Visitor, times="utc", indexes=["seen"])
    past = datetime(2020, 1, 1, tzinfo=UTC)
    if site.writing:
        visitors.raw.insert_one({"_id": 1})
        return visitors.insert_one(Visitor(id=2, seen=past))
    return (
        attempt(found_ids, visitors, {"seen": {"$gte": past}}),
        attempt(lambda: ids(visitors.find().sort("seen"))),
        attempt(found_ids, visitors, {"made": {"$gte": past}}),
        attempt(lambda: visitors.update_one({"id": 1}, {"$set": {"seen": past}}).modified_count),
    )


class Quota(BaseModel):
    id: int
    limit: Decimal = Decimal("Infinity")
    big: int = 2**64
    n: int = 0


@program
def huge_default(site: Site) -> object:
    """A default is too large to be stored."""
    quotas = site.app.collection("quotas", Quota)
    if site.writing:
        quotas.raw.insert_one({"_id": 1})
        return quotas.insert_one(Quota(id=2, limit=Decimal(1), big=4))
    found = attempt(found_ids, quotas, {"big": {"$lt": 5}})
    return found, attempt(lambda: quotas.update_one({"id": 1}, {"$inc": {"n": 1}}).modified_count)
