"""A call gives the same result or a refusal, whichever other models its process has declared. It loses no field."""

import random
from contextlib import suppress
from typing import Any, Literal, NamedTuple

import pytest
from pydantic import AliasChoices, Field, create_model

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop

REFUSED = object()
PARTS = [create_model("Part", x=int), create_model("Part", x=int, y=(int, 1))]


class Drawn(NamedTuple):
    """A model, and the `tag` of its declaration."""

    model: Any
    tag: str | None

    def opened(self, base: zkv.Database) -> Any:
        return base.collection("things", self.model, tag=self.tag)

    def instance(self, draw: random.Random, id: int) -> Any:
        values: dict[str, Any] = {name: draw.randrange(3) for name in self.model.model_fields if name != "kind"}
        if "part" in values:
            values["part"] = {"x": draw.randrange(2), "y": 2}
        return self.model(**values | {"id": id})


def drawn_model(draw: random.Random, name: str, tag: str | None) -> Drawn:
    fields: dict[str, Any] = {"id": int, "a": int}
    for one in draw.sample("bcd", draw.randrange(3)):
        fields[one] = draw.choice([int, (int, 1), (int, 2)])
    if draw.random() < 0.15:
        fields["e"] = int, Field(0, validation_alias=AliasChoices("e", "b"))
    if draw.random() < 0.4:
        fields["part"] = draw.choice(PARTS) | None, None
    if draw.random() < (0.7 if tag else 0.2):
        kind = draw.choice("xy")
        fields["kind"] = Literal[kind], kind
    return Drawn(create_model(name, **fields), tag if draw.random() < 0.95 else None)


def drawn_call(draw: random.Random, own: Drawn) -> Any:
    field = draw.choice([name for name in own.model.model_fields if name not in ("kind", "part")])
    query, id = draw.choice([{}, {field: draw.randrange(3)}]), draw.randrange(7)
    saved = own.instance(draw, id)
    return draw.choice(
        [
            lambda things: things.find(query, sort="id").to_list(),
            lambda things: things.find_one({"id": id}),
            lambda things: things.count_documents(query),
            lambda things: things.distinct(field, query),
            lambda things: things.aggregate([{"$group": {"_id": None, "sum": {"$sum": f"${field}"}}}]).to_list(),
            lambda things: things.update_many(query, {"$inc": {"a": 1}}),
            lambda things: things.replace_one({"id": id}, saved, upsert=True),
            lambda things: things.replace_one({"id": id}, saved),
            lambda things: things.delete_one({"id": id} | query),
        ]
    )


def outcome(call: Any, things: Any) -> Any:
    try:
        return call(things)
    except zkv.ZkvError:
        return REFUSED


def paths(document: dict[str, Any]) -> set[str]:
    return {*document, *(f"part.{name}" for name in document.get("part") or ())}


@pytest.mark.parametrize("seed", [*range(24), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(24, 80))])
def test_no_result_depends_on_other_declared_models_and_no_field_is_lost(seed: int) -> None:
    draw, shops = random.Random(seed), [Shop(), Shop()]
    own, other = (drawn_model(draw, name, "kind" if seed % 2 else None) for name in ("Own", "Other"))
    writers = [[one.opened(database(shop)) for shop in shops] for one in (own, other)]
    for id in range(6):  # each model writes through a client of its own
        at = draw.randrange(2)
        instance = (own, other)[at].instance(draw, id)
        for writer in writers[at]:
            with suppress(zkv.ZkvError):
                writer.insert_one(instance)
    alone = own.opened(database(shops[0]))
    other.opened(base := database(shops[1]))
    beside = own.opened(base)
    for _ in range(12):
        call, before = drawn_call(draw, own), {one["_id"]: paths(one) for one in alone.raw.find()}
        result, of_alone = outcome(call, beside), outcome(call, alone)
        if result is REFUSED:  # the next call begins with equal collections again
            beside.raw.delete_many({})
            for one in alone.raw.find():
                beside.raw.insert_one(one)
        else:
            assert result == of_alone
            assert beside.raw.find(sort="_id").to_list() == alone.raw.find(sort="_id").to_list()
        assert all(paths(one) >= before.get(one["_id"], set()) for one in alone.raw.find())
