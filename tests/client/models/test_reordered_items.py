"""A set or a validator gives the items of a list another order than the stored one, and converts them."""

from datetime import date, datetime
from decimal import Decimal
from typing import Annotated, Any
from uuid import UUID

import pytest
from bson import Decimal128
from pydantic import AfterValidator, BaseModel, BeforeValidator, Field, create_model

import zkv
from tests.client.models.memory_database import holding, migrate

SORTED = AfterValidator(lambda items: sorted(items, key=lambda one: one.key))
IN_CENTS = BeforeValidator(lambda value: Decimal(value) / 100 if isinstance(value, int) else value)
CHANGES = {
    "float to Decimal": (Decimal, "key", [9.1, 2.1]),
    "text to int": (int, "key", ["9", "2"]),
    "text to date": (date, "key", ["2026-09-01", "2026-02-01"]),
    "text to UUID": (UUID, "key", [str(UUID(int=9)), str(UUID(int=2))]),
    "by a validator": (Annotated[Decimal, IN_CENTS], "key", [900, 200]),
    "inner list": (tuple[int, ...], "key", [[9], [2]]),
}


def things_of(change: str, *, is_set: bool) -> Any:
    annotation, name, (high, low) = CHANGES[change]
    more = {"active": (bool, True)}
    item: Any = create_model("Item", key=annotation, **more, __cls_kwargs__={"frozen": True})
    model = create_model("Whole", items=frozenset[item] if is_set else Annotated[list[item], SORTED])
    return holding(model, {"items": [{name: high, "note": "high"}, {name: low, "note": "low", "sale": True}]})


def notes_by_key(things: Any) -> list[str]:
    item = type(next(iter(things.find_one().items)))
    stored = things.raw.find_one()["items"]
    return [one["note"] for one in sorted(stored, key=lambda one: holding(item, one).find_one().key)]


@pytest.mark.parametrize("is_set", [False, True])
@pytest.mark.parametrize("change", CHANGES)
def test_undeclared_fields_stay_with_their_items(change: str, *, is_set: bool) -> None:
    things = things_of(change, is_set=is_set)
    things.replace_one({}, things.find_one())
    assert notes_by_key(things) == ["low", "high"]


@pytest.mark.parametrize("change", [one for one in CHANGES if one != "by a validator"])  # a migration keeps that value
def test_update_by_position_changes_the_item_that_a_read_has_there(change: str) -> None:
    things = things_of(change, is_set=False)
    migrate(things)
    assert notes_by_key(things) == ["low", "high"]
    things.update_one({}, {"$set": {"items.0.active": False}})
    assert {one["note"]: one["active"] for one in things.raw.find_one()["items"]} == {"low": False, "high": True}


def test_filter_tests_the_stored_and_the_read_version_of_one_item() -> None:
    item: Any = create_model("Item", key=Decimal, sale=(bool, False))
    things = holding(
        create_model("Whole", items=Annotated[list[item], SORTED]),
        {"items": [{"key": 9.5}, {"key": 2.5, "sale": True}]},
    )
    conditions = [{"key": Decimal(key), "sale": {"$exists": True}} for key in ("2.5", "9.5")]
    assert [things.count_documents({"items": {"$elemMatch": one}}) for one in conditions] == [1, 0]


def test_migration_gives_each_item_its_own_derived_value() -> None:
    class Line(BaseModel):
        key: Decimal
        double: Decimal = Field(default_factory=lambda data: 2 * data["key"])

    things = holding(
        create_model("Whole", items=Annotated[list[Line], SORTED]), {"items": [{"key": 9.5}, {"key": 2.5}]}
    )
    migrate(things)
    assert [(one.key, one.double) for one in things.find_one().items] == [(2.5, 5), (9.5, 19)]


def test_update_of_one_converted_scalar_keeps_the_others() -> None:
    model = create_model("Whole", prices=Annotated[list[Decimal], AfterValidator(sorted)])
    things = holding(model, {"prices": [9.5, 2.5]})
    things.update_one({}, {"$set": {"prices.0": Decimal(1)}})
    assert things.find_one().prices == [1, 9.5]


@pytest.mark.parametrize("has_notes", [False, True])
def test_write_is_refused_if_undeclared_fields_could_belong_to_two_items(*, has_notes: bool) -> None:
    def in_euros(items: list[Any]) -> list[Any]:
        return [one | {"key": IN_CENTS.func(one["key"])} if isinstance(one, dict) else one for one in items]

    item: Any = create_model("Item", key=Decimal)
    items = [{"key": cents} | ({"note": cents} if has_notes else {}) for cents in (45_000, 450)]
    things = holding(create_model("Whole", items=Annotated[list[item], BeforeValidator(in_euros)]), {"items": items})
    if has_notes:
        with pytest.raises(zkv.DocumentError, match="cannot be matched"):
            things.replace_one({}, things.find_one())
        assert things.raw.find_one()["items"] == items
    else:
        things.replace_one({}, things.find_one())
        assert things.raw.find_one()["items"] == [{"key": Decimal128("450")}, {"key": Decimal128("4.5")}]


@pytest.mark.parametrize(
    ("kind", "stored", "wanted", "migrated"),
    [
        (str, ["a", "a", "b"], {"a", "b"}, ["a", "b"]),
        (int, ["2", "1", "01"], {1, 2}, [1, 2]),
        (Decimal, [Decimal128("1"), Decimal128("1.0"), Decimal128("2")], {Decimal(1), Decimal(2)}, None),
        (date, ["2026-02-01", datetime.fromisoformat("2026-02-01"), "2026-01-01"], None, None),
    ],
)
@pytest.mark.parametrize("indexes", [[], ["tags"]])
def test_filters_count_equal_items_of_a_set_once(
    kind: Any, stored: Any, wanted: Any, migrated: Any, indexes: Any
) -> None:
    things = holding(create_model("Whole", tags=set[kind]), {"tags": stored}, indexes=indexes)
    filters = [{"tags": {"$size": 2}}, {"tags": wanted or things.find_one().tags}, {"tags": {"$size": 3}}]
    assert list(map(things.count_documents, filters)) == [1, 1, 0]
    migrate(things)
    assert list(map(things.count_documents, filters)) == [1, 1, 0]
    tags = things.raw.find_one()["tags"]
    assert len(tags) == 2
    assert migrated in (None, tags)


def numbered(items: list[Any]) -> list[Any]:
    ordered = sorted(items, key=lambda one: one.key)
    return [one.model_copy(update={"place": at, "rank": at}) for at, one in enumerate(ordered)]


@pytest.mark.parametrize("has_notes", [False, True])
def test_validator_that_sorts_and_numbers_the_items_moves_no_field(has_notes: bool) -> None:
    item: Any = create_model("Item", key=str, place=int, rank=int)
    items = [
        {"key": key, "place": at, "rank": at} | ({"note": key} if has_notes else {}) for at, key in enumerate("ba")
    ]
    things = holding(create_model("Whole", items=Annotated[list[item], AfterValidator(numbered)]), {"items": items})
    if has_notes:
        with pytest.raises(zkv.DocumentError, match="cannot be matched"):
            things.replace_one({}, things.find_one())
    else:
        assert things.replace_one({}, things.find_one()).modified_count == 1
