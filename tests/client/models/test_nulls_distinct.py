"""`Index(..., nulls_distinct=False)`: a unique index in which only one document may lack the value."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import pytest

import zkv
from tests.client.memory_databases import async_database
from tests.client.models.indexed_users import User, process
from tests.documents.store.shop import USERS, Shop
from zkv import Index
from zkv.client.documents.blocking import _run
from zkv.client.migrations.collections import CollectionRun
from zkv.client.migrations.declarations import DeclaredCollection
from zkv.client.migrations.report import MigrationReport

ONE_NONE = Index("phone", unique=True, nulls_distinct=False)
MANY_NONES = Index("phone", unique=True)
DUPLICATE, BLOCKED = 11000, 67


@pytest.fixture
def shop() -> Shop:
    return Shop()


@contextmanager
def refused(code: int) -> Iterator[None]:
    with pytest.raises(zkv.DocumentError, match="zkv migrate" if code == BLOCKED else None) as caught:
        yield
    assert caught.value.code == code


def migrate(*handles: Any, is_check: bool = False) -> tuple[list[str], list[str]]:
    """Return the steps, and then the problems and warnings."""
    scope, models, report = handles[0]._scope, [one._declared for one in handles], MigrationReport(is_check)
    declared = DeclaredCollection(models, [], [one.indexes for one in models])
    run = CollectionRun(scope.client_store(), USERS, declared, report)
    _run(scope, run.documents(lambda *_: None))
    _run(scope, run.indexes(prune=False))
    return [one.what for one in report.steps], [f"{one.what} {one.detail}" for one in report.problems + report.warnings]


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ({"nulls_distinct": False}, "add `unique=True`"),
        ({"nulls_distinct": False, "unique": True, "sparse": True}, "remove `sparse=True`"),
        ({"nulls_distinct": True, "unique": True}, "leave it out"),
        ({"nulls_distinct": 0, "unique": True}, "leave it out"),
    ],
)
def test_option_that_cannot_hold_is_refused(options: dict[str, Any], advice: str) -> None:
    with pytest.raises(zkv.InvalidRequest, match=advice):
        Index("phone", **options)


def test_no_writer_stores_a_second_none_or_missing_value(shop: Shop) -> None:
    users = process(shop, ONE_NONE)
    users.insert_many([User("a"), User("b", "1")])
    with refused(DUPLICATE):
        users.insert_one(User("c"))
    with refused(DUPLICATE):
        users.update_one({"email": "b"}, {"$set": {"phone": None}})
    with refused(DUPLICATE):
        users.raw.insert_one({"email": "c"})
    assert migrate(users, is_check=True) == ([], [])


def test_asyncio_handle_stores_no_second_none(shop: Shop) -> None:
    users = async_database(shop).collection("users", User, indexes=[ONE_NONE])
    asyncio.run(users.insert_one(User("a")))
    with refused(DUPLICATE):
        asyncio.run(users.insert_one(User("b")))


def test_compound_index_allows_one_none_for_each_value_of_the_other_field(shop: Shop) -> None:
    keys = [("email", 1), ("phone", 1)]
    process(shop, Index(keys, unique=True, sparse=True)).insert_many([User("a"), User("b")])
    users = process(shop, Index(keys, unique=True, nulls_distinct=False))
    with refused(BLOCKED):
        users.insert_one(User("a"))
    assert migrate(users) == (["replace the index email_1_phone_1"], [])
    users.insert_one(User("c"))
    with refused(DUPLICATE):
        users.insert_one(User("a"))


def test_partial_index_counts_the_nones_that_match_its_filter(shop: Shop) -> None:
    users = process(shop, Index("phone", unique=True, nulls_distinct=False, partialFilterExpression={"email": "a"}))
    users.insert_many([User("a"), User("b"), User("b")])
    with refused(DUPLICATE):
        users.insert_one(User("a"))


def test_other_indexes_of_the_model_still_allow_many_nones(shop: Shop) -> None:
    @dataclass
    class Contact:
        phone: str | None
        fax: str | None = None

    indexes = [ONE_NONE, Index("fax", unique=True)]
    contacts = zkv.Database(process(shop)._scope, "shop").collection("users", Contact, indexes=indexes)
    contacts.insert_many([Contact(None), Contact("1")])
    with refused(DUPLICATE):
        contacts.insert_one(Contact(None, "2"))


def test_ordinary_unique_index_is_accepted_as_it_is(shop: Shop, caplog: pytest.LogCaptureFixture) -> None:
    process(shop).raw.create_index("phone", unique=True)
    users = process(shop, ONE_NONE)
    users.insert_one(User("a"))
    assert (migrate(users, is_check=True), caplog.text) == (([], []), "")


def test_option_is_added_before_a_second_none(shop: Shop) -> None:
    process(shop, MANY_NONES).insert_one(User("a"))
    users = process(shop, ONE_NONE)
    with refused(DUPLICATE):
        users.insert_one(User("b"))
    assert migrate(users, is_check=True) == migrate(users) == (["replace the index phone_1"], [])
    with refused(DUPLICATE):
        users.raw.insert_one({"email": "b"})
    assert migrate(users, is_check=True) == ([], [])


@pytest.mark.parametrize("options", [{}, {"sparse": True}, {"hidden": True}])
def test_option_is_added_after_a_second_none(shop: Shop, options: dict[str, Any]) -> None:
    process(shop, Index("phone", unique=True, **options)).insert_many([User("a"), User("b")])
    users = process(shop, ONE_NONE)
    with refused(BLOCKED):
        users.insert_one(User("c"))
    assert "duplicates under the unique index phone_1" in migrate(users, is_check=True)[1][0]
    assert "cannot be built" in migrate(users)[1][0]
    users.update_one({"email": "b"}, {"$set": {"phone": "1"}})
    assert migrate(users) == (["replace the index phone_1"], [])
    with refused(DUPLICATE):
        users.insert_one(User("c"))


def test_sparse_index_does_not_serve_because_it_leaves_out_missing_values(shop: Shop) -> None:
    process(shop).raw.create_index("phone", unique=True, sparse=True)
    with refused(BLOCKED):
        process(shop, ONE_NONE).insert_one(User("a"))


@pytest.mark.parametrize("migrates", [False, True])
def test_option_is_removed(shop: Shop, migrates: bool) -> None:
    old, new = process(shop, ONE_NONE), process(shop, MANY_NONES)
    old.insert_one(User("a"))
    if migrates:
        assert "becomes weaker" in migrate(new)[1][0]
    new.insert_one(User("b"))
    with refused(BLOCKED):
        old.insert_one(User("c"))


def test_migration_refuses_models_that_disagree(shop: Shop) -> None:
    handles = process(shop, ONE_NONE), process(shop, MANY_NONES)
    for order in handles, handles[::-1]:
        assert "declare the index phone_1 in different ways" in migrate(*order)[1][0]
    assert migrate(handles[0], process(shop, "phone")) == (["build the index phone_1"], [])


@pytest.mark.cluster
@pytest.mark.parametrize("model", [User, None])
def test_each_tenant_gets_the_rule_and_may_have_one_none(zkv_client: zkv.Client, model: Any) -> None:
    old, app = zkv_client.app("phones"), zkv_client.app("phones")
    before = old.collection("users", User, per_tenant=True, indexes=[MANY_NONES])
    users = app.collection("users", model, per_tenant=True, indexes=[ONE_NONE])
    without_phone = User if model else dict
    old.tenants.create("old")
    with old.tenant("old"):
        before.insert_one(User("a"))
    assert [one.what for one in app.migrate().steps] == ["replace the index phone_1"]
    app.tenants.create("new")
    with app.tenant("new"):
        users.insert_one(without_phone(email="a"))
    for tenant in "old", "new":
        with app.tenant(tenant):
            with refused(DUPLICATE):
                users.insert_one(without_phone(email="b"))
            with refused(DUPLICATE):
                before.raw.insert_one({"email": "b"})
