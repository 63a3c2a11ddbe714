"""The list of the declared unique indexes that are absent, which `zkv health` shows."""

from collections.abc import Callable
from typing import Any

import pytest

import zkv
from tests.client.models.indexed_users import User, migrate, process
from tests.client.models.memory_database import database
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import at_each_step
from zkv import Index
from zkv.core.node.app_rights.row_needs import RowNeeds
from zkv.documents.store.index_builds.absent_indexes import absent_unique_indexes
from zkv.documents.store.layout.keys import CATALOGUE_ABSENT

UNIQUE = Index("email", unique=True)
EMAIL = ["shop.users.email_1"]


def absent(shop: Shop) -> list[str]:
    return shop.run(absent_unique_indexes())


def marks(shop: Shop) -> list[bytes]:
    return [key for key in shop.memory.keys if key.startswith(CATALOGUE_ABSENT) and not shop.memory.ttls.get(key)]


def after_drop(name: str = "email_1", *, is_sharded: bool = False) -> Shop:
    shop = Shop()
    if is_sharded:
        shop.run(shop.client.shard_collection(USERS, {"_id": "hashed"}))
    process(shop, UNIQUE, "phone").insert_one(User("a"))
    assert absent(shop) == []
    process(shop).raw.drop_index(name)
    return shop


def migrate_to(shop: Shop, *indexes: Any, prune: bool) -> None:
    migration = shop.client.index_migration(USERS, process(shop, *indexes)._declared.indexes.specs)
    shop.run(migration.apply())
    shop.run(migration.forget_absent(prune=prune))


ENDS: dict[str, Callable[[Shop], object]] = {
    "built again": lambda shop: process(shop, UNIQUE).ensure_indexes(),
    "built under another name": lambda shop: process(shop).raw.create_index("email", unique=True, name="other"),
    "collection dropped": lambda shop: process(shop).drop(),
    "replaced": lambda shop: migrate_to(shop, "email", prune=False),
    "pruned": lambda shop: migrate_to(shop, prune=True),
    "back and retired": lambda shop: [migrate(shop, process(shop, *indexes)) for indexes in ([UNIQUE], [])],
}


@pytest.mark.parametrize(("name", "is_sharded"), [("email_1", False), ("email_1", True), ("*", False)])
@pytest.mark.parametrize("end", ENDS)
def test_a_dropped_index_is_listed_until_that_ends(end: str, name: str, is_sharded: bool) -> None:
    shop = after_drop(name, is_sharded=is_sharded)
    assert absent(shop) == absent(shop) == EMAIL
    ENDS[end](shop)
    assert (absent(shop), marks(shop)) == ([], [])


def test_other_changes_leave_it_listed_under_its_present_name() -> None:
    shop = after_drop()
    process(shop).raw.create_index("email")
    migrate_to(shop, "phone", prune=False)
    assert absent(shop) == EMAIL
    shop.run(shop.client._state.catalogue.rename(USERS, USERS._replace(collection="people"), replaces=False))
    process(shop, UNIQUE).insert_one(User("a"))
    assert absent(shop) == ["shop.people.email_1"]


def test_an_ordinary_an_undeclared_and_a_retired_index_get_no_mark() -> None:
    shop = after_drop("phone_1")
    process(shop).raw.create_index("nick", unique=True)
    process(shop).raw.drop_index("nick_1")
    migrate(shop, process(shop, UNIQUE))
    migrate(shop, process(shop))
    process(shop, UNIQUE, "phone").insert_one(User("a"))
    assert marks(shop) == []


def test_a_model_marks_an_index_whose_drop_has_left_no_mark() -> None:
    shop = after_drop()
    shop.memory.store(*marks(shop), None)
    process(shop, UNIQUE).insert_one(User("a"))
    assert absent(shop) == EMAIL


def test_a_model_marks_an_index_that_cannot_be_built() -> None:
    shop = Shop()
    process(shop).insert_many([User("a"), User("a")])
    with pytest.raises(zkv.DocumentError, match="duplicates"):
        process(shop, UNIQUE).ensure_indexes()
    assert absent(shop) == EMAIL


def test_a_listing_does_not_delete_the_mark_of_a_later_drop() -> None:
    def rebuilt() -> Shop:
        process(shop := after_drop(), UNIQUE).ensure_indexes()
        return shop

    for shop, listing in at_each_step(rebuilt, lambda _: absent_unique_indexes()):
        process(shop).raw.drop_index("email_1")
        listing.finish()
        assert absent(shop) == EMAIL


def test_other_collections_cost_no_request(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = after_drop()
    monkeypatch.setattr("zkv.documents.store.layout.limits.PAGE_ROWS", 2)
    for number in range(10):
        database(shop).collection(f"tenant{number}", User, indexes=[UNIQUE]).ensure_indexes()
    assert shop.requests_of(lambda: absent(shop)) == 2


def test_a_mark_needs_only_the_right_on_its_collection() -> None:
    needs = RowNeeds(lambda _: b"")
    needs.put(*marks(after_drop()), b"any value")
    assert (len(needs.collections), needs.databases) == (1, set())
