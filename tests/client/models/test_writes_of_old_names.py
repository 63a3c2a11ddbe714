"""An older release changes a renamed field in a document that a newer release has inserted."""

from enum import StrEnum
from typing import Any, Literal

import pytest
from pydantic import AliasChoices, BaseModel, Field, create_model

import zkv
from tests.client.models.carts import Renamed
from tests.client.models.memory_database import database, holding, migrate
from tests.documents.store.shop import Shop
from zkv.client.migrations.forms import require_equal_names
from zkv.documents.migrations import Rejected
from zkv.documents.store.catalogue.validators import keeps_before, require_valid, validation_of
from zkv.documents.store.layout.bson_codec import decode, encode
from zkv.documents.store.layout.collection import Collection, Namespace, TextReader, encode_indexes, with_indexes


class Old(BaseModel):
    id: int
    note: str | None = None
    rank: int = 0


class Aliased(BaseModel):
    id: int
    note: str = Field("", alias="remark")


class Nullable(BaseModel):
    id: int
    remark: str | None = Field(None, validation_alias=AliasChoices("remark", "note"))


class OldTree(Old):
    children: dict[str, "OldTree"] = {}
    other: Old | None = None


class NewTree(Renamed):
    children: dict[str, "NewTree"] = Field({})
    other: dict[str, Any] = Field({"id": 0, "remark": "unrelated"})


def releases(*models: Any) -> list[Any]:
    shop = Shop()
    return [database(shop).collection("things", one) for one in models]


@pytest.mark.parametrize("is_saved", [False, True])
@pytest.mark.parametrize(
    ("method", "change"),
    [
        ("update_one", {"$set": {"note": "b"}}),
        ("update_one", {"$unset": {"note": 1}}),
        ("update_many", {"$unset": {"note": 1}}),
        ("update_many", {"$set": {"note": ""}}),
        ("replace_one", Old(id=1, note="b")),
    ],
)
def test_write_that_the_new_release_would_miss_is_refused(method: str, change: Any, *, is_saved: bool) -> None:
    old, new = releases(Old, Renamed)
    old.insert_one(Old(id=0))  # it caches the collection without the rename
    new.insert_one(Renamed(id=1, remark="a"))
    assert new.raw.find_one({"_id": 1}) == {"_id": 1, "remark": "a"}
    if is_saved:
        old.replace_one({"id": 1}, Old(id=1, rank=1))
        old.update_one({"id": 1}, {"$inc": {"rank": 1}})
    with pytest.raises(zkv.DocumentError, match="renamed `note` to `remark`"):
        getattr(old, method)({"id": 1}, change)
    assert new.find_one({"id": 1}).remark == "a"
    old.raw.update_many({}, {"$rename": {"remark": "note"}})
    getattr(old, method)({"id": 1}, change)
    assert new.find_one({"id": 1}).remark == (old.find_one({"id": 1}).note or "") != "a"


def test_rename_in_the_items_of_a_list() -> None:
    before, after = create_model("Before", items=list[Old]), create_model("After", items=list[Renamed])
    old, new = releases(before, after)
    new.insert_one(after(items=[Renamed(id=1, remark="a")]))
    old.update_one({}, {"$push": {"items": Old(id=2, note="b")}})
    old.replace_one({}, old.find_one())
    with pytest.raises(zkv.DocumentError, match="renamed"):
        old.update_one({}, {"$set": {"items.0.note": "c"}})
    old.update_one({}, {"$set": {"items.1.note": "c"}})
    assert [one.remark for one in new.find_one().items] == ["a", "c"]


def test_model_with_both_names_writes_each_of_them() -> None:
    both, new = releases(create_model("Both", __base__=Old, remark=str), Renamed)
    new.insert_one(Renamed(id=1, remark="a"))
    both.update_one({}, {"$set": {"note": "b"}})
    assert (both.find_one().note, new.find_one().remark) == ("b", "a")


def test_old_name_that_is_still_the_python_name_is_refused() -> None:
    old, new = releases(Old, Aliased)
    new.insert_one(Aliased(id=1, remark="a"))
    migrate(new)
    old.replace_one({}, Old(id=1, rank=1))
    for change in ({"$set": {"note": "a"}}, {"$set": {"note": "b"}}, {"$unset": {"note": 1}}):
        with pytest.raises(zkv.DocumentError, match="renamed `note` to `remark`"):
            old.update_one({}, change)
    assert old.raw.find_one() == {"_id": 1, "remark": "a", "rank": 1}


@pytest.mark.parametrize("is_migrated", [False, True])
def test_second_model_adds_a_field_with_the_python_name_of_another(is_migrated: bool) -> None:
    other, aliased = releases(Old, Aliased)
    aliased.insert_one(Aliased(id=1, remark="a"))
    if is_migrated:
        migrate(aliased, other)
    other.update_one({}, {"$set": {"note": "b"}})
    assert (aliased.find_one().note, other.find_one().note) == ("a", "b")


def test_stored_field_with_the_python_name_of_another_stays_writable() -> None:
    other, aliased = releases(Old, Aliased)
    other.raw.insert_one({"_id": 1, "remark": "a", "note": None})
    migrate(aliased)
    aliased.update_one({}, {"$set": {"note": "b"}})
    other.update_one({}, {"$set": {"note": "c"}})
    assert (aliased.find_one().note, other.find_one().note) == ("b", "c")


@pytest.mark.parametrize("path", ["", "children.a.", "children.a.children.b."])
def test_rename_holds_only_at_the_paths_of_its_model(path: str) -> None:
    old, new = releases(OldTree, NewTree)
    new.insert_one(NewTree(id=1, children={"a": NewTree(id=2, children={"b": NewTree(id=3)})}))
    assert old.update_one({}, {"$set": {f"{path}other.note": "b"}}).modified_count == 1
    with pytest.raises(zkv.DocumentError, match="renamed"):
        old.update_one({}, {"$set": {f"{path}note": "b"}})


@pytest.mark.parametrize("options", [{}, {"validator": {"_id": 1}}, {"changeStreamPreAndPostImages": {"enabled": 1}}])
def test_records_are_in_a_field_of_the_index_row_that_release_0_6_keeps(options: Any) -> None:
    empty = Collection(Namespace("shop", "things"), b"", b"", {}, ())
    renames = frozenset(releases(Renamed)[0]._declared.form.renames)
    collection = empty._replace(validation=validation_of(options), renames=renames)
    collection = collection._replace(text_readers=frozenset([TextReader("_id", "int", (), ())]), has_text={"_id": True})
    row = decode(encode_indexes(collection))
    assert (
        with_indexes(empty, encode({name: row[name] for name in ("next", "validation", "indexes")}), ()) == collection
    )
    assert keeps_before(row["validation"]) == keeps_before(collection.validation)
    require_valid(row["validation"], None, {"_id": 1})


@pytest.mark.parametrize("path", ["", "items.0."])
@pytest.mark.parametrize("extra", ["ignore", "allow"])
@pytest.mark.parametrize("base", [Renamed, Nullable, Aliased])
def test_unchecked_write_of_the_old_name_is_never_destroyed(base: Any, extra: str, path: str) -> None:
    item: Any = create_model("Item", __base__=base, __cls_kwargs__={"extra": extra}, rank=(int, 0))
    both, name = {"remark": "a", "note": "late"}, f"{path}remark"
    model = create_model("Whole", __base__=item, items=list[item])
    things = holding(model, both | {"items": [{"id": 1, **both}]}, indexes=["remark"])

    def check(value: str | None) -> None:
        stored, read = things.raw.find_one(), things.find_one()
        assert stored["note"] == stored["items"][0]["note"] == "late"
        assert (read.items[0] if path else read).model_dump(by_alias=True)["remark"] == value
        assert [things.count_documents({name: one}) for one in (value, "late")] == [1, 0]
        with pytest.raises(Rejected, match="older release"):
            require_equal_names([things._declared], stored)

    things.update_one({}, {"$inc": {f"{path}rank": 1}})
    check("a")
    things.update_many({}, {"$set": {name: "b"}})
    check("b")
    things.update_one({}, {"$push": {"items": item(id=2)}})
    things.replace_one({}, things.find_one())
    check("b")
    if base is not Nullable:
        with pytest.raises(zkv.DocumentError, match="would be read in its place"):
            things.update_one({}, {"$unset": {name: 1}})
    else:
        things.update_one({}, {"$unset": {name: 1}})
        check(None)


@pytest.mark.parametrize("is_changed", [False, True])
@pytest.mark.parametrize("path", ["", "items.0."])
def test_model_with_only_the_new_name_removes_the_copy_with_the_field(path: str, *, is_changed: bool) -> None:
    latest: Any = create_model("Latest", id=int, remark=(str | None, None))
    second, third = releases(*[create_model("Whole", __base__=one, items=list[one]) for one in (Nullable, latest)])
    second.raw.insert_one({"_id": 1, "note": "a", "items": [{"id": 2, "note": "a"}]})
    migrate(second)
    if is_changed:
        third.update_one({}, {"$set": {f"{path}remark": "b"}})
    third.update_one({}, {"$unset": {f"{path}remark": 1}})
    second.replace_one({}, second.find_one())
    for read in (second.find_one(), third.find_one()):
        assert (read.remark, read.items[0].remark) == (("a", None) if path else (None, "a"))


@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.parametrize(
    ("own", "fitting", "other"),
    [({"kind": (Literal["user"], "user")}, {"kind": "user"}, {"kind": "page"}), ({"mail": str}, {"mail": "a"}, {})],
)
def test_rename_does_not_concern_the_documents_of_other_models(
    own: Any, fitting: Any, other: Any, *, is_nested: bool
) -> None:
    both, path = {"note": "a", "remark": "b"}, "note"
    models = [Old, create_model("User", __base__=Renamed, **own)]
    if is_nested:
        both, path = {"part": {"id": 1, **both}}, "part.note"
        models = [create_model("Page", part=Old), create_model("User", part=Renamed, **own)]
    old, new = releases(*models)
    new.raw.insert_many([{"_id": 1, **both, **fitting}, {"_id": 2, **both, **other}])
    new.update_one({"_id": 1}, {"$set": {path.replace("note", "remark"): "c"}})
    assert old.update_one({"_id": 2}, {"$set": {path: "d"}}).modified_count == 1
    with pytest.raises(zkv.DocumentError, match="renamed"):
        old.update_one({"_id": 1}, {"$set": {path: "d"}})


class Open(StrEnum):
    A = "a"

    @classmethod
    def _missing_(cls, value: object) -> "Open":
        return cls.A


@pytest.mark.parametrize(("tag", "change"), [(Literal["a"], {"tag": "a"}), (Open, {})])
def test_rename_concerns_each_object_that_the_new_model_reads_after_the_write(tag: Any, change: Any) -> None:
    shop, town = Shop(), Field(validation_alias=AliasChoices("town", "city"))
    model: Any = create_model("New", tag=tag, town=(str, town))
    database(shop).collection("things", model).insert_one(model(tag="a", town="Paris"))
    old = database(shop).collection("things", create_model("Old", tag=str, city=(str | None, None)))
    old.update_one({}, {"$set": {"tag": "other"}})
    with pytest.raises(zkv.DocumentError, match="renamed"):
        old.update_one({}, {"$set": {"city": "Rome", **change}})
