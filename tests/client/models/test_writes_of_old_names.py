"""An older release changes a renamed field in a document that a newer release has inserted."""

from typing import Any

import pytest
from pydantic import BaseModel, create_model

import zkv
from tests.client.models.carts import Renamed
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop


class Old(BaseModel):
    id: int
    note: str | None = None
    rank: int = 0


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
