"""Drawn pairs of an old and a new model work on one collection. Python's tests on the read models are the oracle."""

import dataclasses
import operator
import random
from datetime import date
from decimal import Decimal
from typing import Annotated, Any, NamedTuple, TypeAliasType
from uuid import UUID

import msgspec
import pydantic
import pytest

from tests.client.models.memory_database import database
from tests.documents.store.cut_memory import CutMemory
from tests.documents.store.shop import Shop
from zkv.documents.store.layout.collection import Namespace

REQUIRED = object()
TESTS = {f"${name}": getattr(operator, name.replace("te", "e")) for name in ("eq", "ne", "lt", "lte", "gt", "gte")}
DAYS, UUIDS = [date(2026, 5, day) for day in (1, 2, 3)], [UUID(int=number) for number in (1, 2, 3)]


class Version(NamedTuple):
    """A field in one release, with the values that the release writes."""

    kind: Any
    values: list[Any]
    default: Any = REQUIRED
    alias: Any = None  # the arguments of pydantic's `Field` that give it other names


COUNTED = pydantic.BeforeValidator(lambda one: len(one) if type(one) is str else one)
NUMBERS = Version(int, [1, 2, 3])
CHANGES: list[tuple[Version | None, Version | None]] = [
    (NUMBERS, NUMBERS),
    (None, Version(int, [1, 2, 3], 2)),
    (None, Version(bool, [False, True], False)),
    (Version(str, ["a", "b", "c"], "b"), None),
    (Version(float, [0.1, 0.3, 4.5]), Version(Decimal, [Decimal("0.1"), Decimal("0.3"), Decimal("4.5")])),
]
ONE_WAY = [(Version(str, list(map(str, values))), Version(type(values[0]), values)) for values in (DAYS, UUIDS)]
ONE_WAY += [  # an `alias` makes the model one of pydantic
    (Version(bytes, [b"a", b"b", b"c"]), Version(str, ["a", "b", "c"], alias={"alias": None})),
    (Version(bytes, [one.bytes for one in UUIDS]), Version(UUID, UUIDS)),
    (Version(str, ["i", "ii", "iii"]), Version(Annotated[int, COUNTED], [1, 2, 3], alias={"alias": None})),
]


def model_of(library: str, fields: dict[str, Version]) -> Any:
    specs = [(name, one.kind, *([] if one.default is REQUIRED else [one.default])) for name, one in fields.items()]
    if library == "pydantic":
        infos = {name: (kind, pydantic.Field(*rest, **fields[name].alias or {})) for name, kind, *rest in specs}
        return pydantic.create_model("Model", __config__={"populate_by_name": True}, **infos)
    return (msgspec.defstruct if library == "msgspec" else dataclasses.make_dataclass)("Model", specs, kw_only=True)


def values_at(model: Any, path: str) -> list[Any]:
    first, _, name = path.rpartition(".")
    return [getattr(one, name) for one in {"": [model], "part": [model.part], "lines": model.lines}[first]]


class Release:
    """One model with its client. It has the same `fields` at the top, in `part`, and in the items of `lines`."""

    def __init__(self, shop: Shop, draw: random.Random, fields: dict[str, Version]) -> None:
        library = draw.choice(["pydantic", "msgspec", "dataclass"])
        if any(one.alias for one in fields.values()):
            library = "pydantic"
        self.draw, self.fields = draw, fields
        self.inner = model_of(library, {"id": NUMBERS, **fields})
        nested = {"part": Version(self.inner, []), "lines": Version(list[self.inner], [])}
        self.model = model_of(library, {"id": NUMBERS, **fields, **nested})
        self.things = database(shop).collection("things", self.model)

    def value(self, path: str) -> Any:
        return self.draw.choice(self.fields[path.rpartition(".")[2]].values)

    def path(self, *places: str) -> str:
        return self.draw.choice(["", "", "", *places]) + self.draw.choice(list(self.fields))

    def insert(self, id: int) -> None:
        top, part, *lines = ({name: self.value(name) for name in self.fields} for _ in range(4))
        items = [self.inner(id=at, **one) for at, one in enumerate(lines)]
        self.things.insert_one(self.model(id=id, **top, part=self.inner(id=0, **part), lines=items))

    def filter(self, depth: int = 0) -> tuple[dict[str, Any], Any]:
        """Draw a filter, and the same test in Python."""
        if depth < 2 and self.draw.random() < 0.35:
            (one, first), (other, second) = self.filter(depth + 1), self.filter(depth + 1)
            name, counts = self.draw.choice([("$and", {2}), ("$and", {2}), ("$or", {1, 2}), ("$nor", {0})])
            spec = one | other if name == "$and" and not one.keys() & other else {name: [one, other]}
            return spec, lambda model: first(model) + second(model) in counts
        path, name = self.path("part.", "lines."), self.draw.choice([*TESTS, "", "", "$in"])
        value, more = self.value(path), self.value(path)
        if name == "$in":
            return {path: {name: [value, more]}}, lambda model: bool({value, more} & set(values_at(model, path)))
        spec, combine = {path: {name: value} if name else value}, all if name == "$ne" else any
        if path.startswith("lines.") and self.draw.random() < 0.5:
            spec, combine = {"lines": {"$elemMatch": {path.removeprefix("lines."): spec[path]}}}, any
        return spec, lambda model: combine(TESTS[name or "$eq"](one, value) for one in values_at(model, path))

    def check_query(self, models: list[Any]) -> None:
        spec, test = self.filter() if self.draw.random() < 0.85 else ({}, lambda _: True)
        wanted, path, direction = list(filter(test, models)), self.path("part."), self.draw.choice([1, -1])
        assert sorted(one.id for one in self.things.find(spec)) == [one.id for one in wanted], spec
        assert self.things.count_documents(spec) == len(wanted), spec
        keys = sorted((values_at(one, path) for one in wanted), reverse=direction < 0)
        page = self.things.find(spec, sort={path: direction}, skip=1, limit=3)
        assert [values_at(one, path) for one in page] == keys[1:4], (spec, path)
        part = models[-1].part
        assert self.things.count_documents({"part": part}) == sum(one.part == part for one in models)
        assert self.things.distinct(path, spec) == sorted({key for (key,) in keys}), (spec, path)

    def check_write(self, models: list[Any]) -> None:
        """Make the same change in the collection and in the `models`."""
        (spec, test), path, model = self.filter(), self.path("part."), self.draw.choice(models)
        name, value, way = path.rpartition(".")[2], self.value(path), self.draw.randrange(3)
        if way == 0:
            is_added = type(value) is int
            self.things.update_many(spec, {"$inc" if is_added else "$set": {path: value}})
            for one in list(filter(test, models)):
                setattr(one.part if "." in path else one, name, values_at(one, path)[0] + value if is_added else value)
        else:
            model.lines.reverse()
            setattr(self.draw.choice([model.part, *model.lines]), name, value)
            if way == 1:
                self.things.replace_one({"id": model.id}, model)
            else:
                self.things.update_one({"id": model.id}, {"$set": {"part": model.part, "lines": model.lines}})
        assert self.things.find(sort="id").to_list() == models

    def undeclared(self) -> dict[Any, Any]:
        """Return the stored values that the model does not declare, by their place."""
        return {
            (document["_id"], place, name): one[name]
            for document in self.things.raw.find()
            for place, one in [("", document), ("part", document["part"]), *((x["id"], x) for x in document["lines"])]
            for name in one.keys() - {*self.fields, "_id", "id", "part", "lines"}
        }


def check_pair(seed: int, asked: Any = None) -> None:
    draw, shop = random.Random(seed), Shop()
    shop.memory = CutMemory()
    changes = {"a": CHANGES[0], "b": draw.choice(CHANGES), "c": draw.choice(CHANGES + ONE_WAY)}
    changes |= {"c": asked} if asked else {}
    old, new = (Release(shop, draw, {name: one[at] for name, one in changes.items() if one[at]}) for at in (0, 1))
    shop.run(shop.client.create_collection(Namespace("shop", "things"), is_sharded=seed % 8 == 7))
    for _ in range(draw.randrange(5)):
        place = draw.choice(["", "", "", "part.", "lines."])
        key = {place + one: draw.choice([1, -1]) for one in draw.sample("abc", draw.randint(1, 3))}
        filtered = {"partialFilterExpression": {next(iter(key)): {"$exists": True}}}
        new.things.raw.create_index(key, **[{}, {}, {}, {"sparse": True}, filtered][seed % 5])
    if seed % 2:
        new.things.raw.create_index("part")
    for id in range(10):
        draw.choice([old, new]).insert(id)
        if id == 3 and seed % 8 == 6:
            shop.run(shop.client.shard_collection(Namespace("shop", "things"), {"_id": 1}))
            rows = [key for key in shop.memory.keys if key[16:17] == b"/"]
            shop.memory.cuts = sorted({*shop.memory.cuts, *rows[::5]})
        release = new if asked or changes["c"] in ONE_WAY else draw.choice([old, new])
        models, undeclared = release.things.find(sort="id").to_list(), release.undeclared()
        for _ in range(3):
            release.check_query(models)
        release.check_write(models)
        assert release.undeclared() == undeclared


@pytest.mark.parametrize("seed", [*range(7), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(7, 40))])
def test_no_field_is_lost_and_queries_agree_with_the_read_models(seed: int) -> None:
    check_pair(seed)


TEXTS = Version(str, ["1", "2", "3"])
AS_TEXT = TypeAliasType("AS_TEXT", Annotated[str, pydantic.BeforeValidator(str)])
ASKED = [  # only a read of the model tells these values
    (None, Version(str, ["a", "b", "c"], alias={"default_factory": lambda: "b"})),
    (None, Version(str, ["a", "b", "c"], alias={"default_factory": lambda: "b", "validation_alias": "other"})),
    (None, Version(int, [1, 2, 3], "2", {"validate_default": True})),
    (None, Version(Annotated[int, pydantic.AfterValidator(abs)], [1, 2, 3], -2, {"validate_default": True})),
    (NUMBERS, TEXTS._replace(alias={"coerce_numbers_to_str": True})),
    (NUMBERS, TEXTS._replace(kind=AS_TEXT, alias={"alias": None})),
    (Version(bool, [False, True]), TEXTS._replace(kind=AS_TEXT, values=["False", "True"], alias={"alias": None})),
    (TEXTS, NUMBERS._replace(alias={"alias": None})),
]


@pytest.mark.parametrize("seed", [*range(9), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(9, 45))])
def test_queries_agree_with_models_that_have_factories_validators_and_options(seed: int) -> None:
    check_pair(seed, ASKED[seed % len(ASKED)])
