"""The option `as_stored`: a typed collection that sees and replaces documents as they are stored."""

from datetime import UTC, datetime
from typing import Any

import pytest
from pydantic import AliasChoices, BaseModel, Field

import zkv
from tests.client.models.memory_database import database
from tests.documents.store.shop import Shop
from zkv.client.documents.blocking import _run
from zkv.documents.store.layout.collection import Namespace

THINGS = Namespace("shop", "things")
PHONE = [zkv.Index("phone", unique=True)]


class Account(BaseModel):
    id: int
    plan: str = Field("free", validation_alias=AliasChoices("plan", "tariff"))
    credits: int = 10
    phone: str | None = None
    seen: datetime | None = None


def opened(shop: Shop, indexes: Any = (), *, as_stored: bool = True) -> Any:
    return database(shop).collection("things", Account, indexes=indexes, as_stored=as_stored)


def migrate_indexes(handle: Any) -> None:
    migration = handle._scope.client_store().index_migration(THINGS, handle._declared.indexes.specs)
    _run(handle._scope, migration.apply())
    _run(handle._scope, migration.prune())


def refusal(write: Any, *arguments: Any) -> int:
    with pytest.raises(zkv.DocumentError) as caught:
        write(*arguments)
    return caught.value.code


def test_filters_and_updates_see_stored_values() -> None:
    accounts = opened(Shop())
    accounts.raw.insert_many([{"_id": 1, "tariff": "pro"}, {"_id": "2"}])
    assert (accounts.find_one({"id": 1}), accounts.find_one({"id": 2})) == (Account(id=1), None)
    assert accounts.count_documents({"plan": "free"}) == 0
    assert accounts.update_many({"plan": None}, {"$set": {"plan": "free"}, "$inc": {"credits": 1}}).modified_count == 2
    assert accounts.raw.find_one({"_id": 1}) == {"_id": 1, "tariff": "pro", "plan": "free", "credits": 1}


def test_replacement_keeps_nothing() -> None:
    accounts = opened(Shop())
    accounts.raw.insert_one({"_id": 1, "token": "t"})
    accounts.replace_one({"id": 1}, Account(id=1))
    assert "token" not in accounts.raw.find_one()


def test_nothing_hidden_is_built_and_a_read_builds_nothing() -> None:
    shop = Shop()
    accounts = opened(shop, [zkv.Index("plan", sparse=True), *PHONE])
    accounts.raw.insert_one({"_id": 1})
    accounts.count_documents({"plan": "free"})
    assert list(accounts.raw.index_information()) == ["_id_"]
    accounts.insert_one(Account(id=2, phone="2"))
    accounts.count_documents({"plan": "free"})
    state = shop.run(shop.client._state.catalogue.current(THINGS))
    assert ([one.name for one in state.indexes], state.renames, state.has_text) == (["plan_1", "phone_1"], set(), {})


@pytest.mark.parametrize("was_lenient", [False, True])
def test_none_counts_in_a_unique_index(was_lenient: bool) -> None:
    shop = Shop()
    opened(shop, PHONE, as_stored=not was_lenient).insert_one(Account(id=1))
    accounts = opened(shop, PHONE)
    assert refusal(accounts.insert_one, Account(id=2)) == 11000
    migrate_indexes(accounts)
    assert refusal(accounts.raw.insert_one, {"_id": 2}) == 11000


def test_option_takes_no_none_from_another_handle() -> None:
    shop = Shop()
    lenient = opened(shop, PHONE, as_stored=False)
    lenient.insert_one(Account(id=1))
    opened(shop, PHONE).ensure_indexes()
    lenient.insert_one(Account(id=2))
    assert lenient.count_documents({"phone": None}) == 2


def test_index_that_allows_many_nones_refuses_writes_until_it_is_migrated() -> None:
    shop = Shop()
    opened(shop, PHONE, as_stored=False).insert_many([Account(id=1), Account(id=2)])
    accounts = opened(shop, PHONE)
    assert refusal(accounts.insert_one, Account(id=3)) == 67
    accounts.delete_one({"id": 2})
    migrate_indexes(accounts)
    assert refusal(accounts.insert_one, Account(id=3)) == 11000


def test_dropped_index_is_built_again_unless_a_migration_has_removed_it() -> None:
    shop = Shop()
    running = opened(shop, PHONE)
    running.insert_one(Account(id=1, phone="1"))
    for accounts in (running, opened(shop, PHONE)):
        database(shop).things.drop_index("phone_1")
        assert refusal(accounts.insert_one, Account(id=2, phone="1")) == 11000
    migrate_indexes(opened(shop, ["plan"]))
    running.insert_one(Account(id=2, phone="1"))
    assert list(running.raw.index_information()) == ["_id_", "plan_1"]


def test_option_needs_a_model_and_a_bool() -> None:
    with pytest.raises(zkv.InvalidRequest, match="needs a model"):
        database(Shop()).collection("things", as_stored=True)
    with pytest.raises(zkv.InvalidRequest, match="True or False"):
        database(Shop()).collection("things", Account, as_stored="no")


@pytest.mark.parametrize("as_stored", [False, True])
def test_only_a_write_builds_a_ttl_index(as_stored: bool, caplog: pytest.LogCaptureFixture) -> None:
    accounts = opened(Shop(), [zkv.Index("seen", expireAfterSeconds=60), "plan"], as_stored=as_stored)
    accounts.raw.insert_one({"_id": 1, "seen": datetime(2020, 1, 1, tzinfo=UTC)})
    assert len(accounts.find().to_list()) == 1
    assert ("seen_1" in accounts.raw.index_information(), caplog.text) == (False, "")
    accounts.insert_one(Account(id=2))
    assert "seen_1" in accounts.raw.index_information()


def test_read_with_a_hint_builds_a_ttl_index() -> None:
    accounts = opened(Shop(), [zkv.Index("seen", expireAfterSeconds=60)], as_stored=False)
    accounts.raw.insert_one({"_id": 1})
    assert accounts.find().to_list() == accounts.find(hint="seen_1").to_list() == [Account(id=1)]


def test_page_with_a_hint_builds_a_ttl_index() -> None:
    accounts = opened(Shop(), [zkv.Index("seen", expireAfterSeconds=60)], as_stored=False)
    accounts.raw.insert_one({"_id": 1})
    assert accounts.find(hint="seen_1").page(5).items == [Account(id=1)]
