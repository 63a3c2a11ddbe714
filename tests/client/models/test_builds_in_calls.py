"""A read or write builds indexes only for a limited number of documents."""

from functools import partial
from typing import Any

import pytest

import zkv
from tests.client.models.indexed_users import User, migrate, process
from tests.client.models.memory_database import refused
from tests.documents.store.shop import Shop
from zkv import Index


@pytest.fixture
def shop(monkeypatch: pytest.MonkeyPatch) -> Shop:
    monkeypatch.setattr("zkv.documents.store.index_builds.declarations.LARGE_DOCUMENTS", 20)
    monkeypatch.setattr("zkv.documents.store.layout.limits.BUILD_PAGE_ROWS", 4)
    shop = Shop()
    process(shop).insert_many([User(f"u{number}", str(number)) for number in range(20)])
    return shop


def names(users: Any) -> list[str]:
    return list(users.raw.index_information())


def test_calls_work_without_an_ordinary_index_of_a_large_collection(
    shop: Shop, caplog: pytest.LogCaptureFixture
) -> None:
    users = process(shop, "email")
    assert users.find_one({"email": "u7"}).phone == "7"
    users.insert_one(User("a"))
    assert shop.requests_of(partial(users.insert_one, User("b"))) == 1
    assert names(users) == ["_id_"]
    assert caplog.text.count("zkv migrate") == 1
    users.ensure_indexes()
    assert names(users) == ["_id_", "email_1"]


@pytest.mark.parametrize("index", [Index("email", unique=True), Index("email", expireAfterSeconds=5)])
def test_a_write_that_needs_a_long_build_is_refused_at_once(shop: Shop, index: Index) -> None:
    users = process(shop, index)
    for _ in range(2):
        with refused("zkv migrate"):
            users.insert_one(User("a"))
    assert (users.count_documents({}), names(users)) == (20, ["_id_"])
    migrate(shop, users)
    users.insert_one(User("a"))


@pytest.mark.parametrize(
    ("index", "filter", "hint"),
    [(Index([("email", "text")]), {"$text": {"$search": "u7"}}, None), ("email", {"phone": "7"}, "email_1")],
)
def test_a_query_that_needs_a_long_build_is_refused_at_once(shop: Shop, index: Any, filter: Any, hint: Any) -> None:
    users = process(shop, index)
    for _ in range(2):
        with pytest.raises(zkv.DocumentError, match="zkv migrate"):
            users.find(filter, hint=hint).to_list()
    migrate(shop, users)
    assert len(users.find(filter, hint=hint).to_list()) == 1


def test_a_distant_write_builds_the_index_of_a_small_collection(shop: Shop) -> None:
    process(shop).delete_one({"email": "u0"})
    shop.memory.before = lambda request: shop.wait(0.3)
    users = process(shop, Index("email", unique=True))
    users.insert_one(User("a"))
    assert names(users) == ["_id_", "email_1"]


def test_each_second_none_continues_a_long_build(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    users = process(shop, Index("phone", unique=True))
    users.ensure_indexes()
    users.insert_one(User("a"))
    monkeypatch.setattr("zkv.documents.store.index_builds.build_leases.CALL_BUILD_DOCUMENTS", 4)
    refusals = []
    while len(refusals) < 20 and users.count_documents({"phone": None}) == 1:
        try:
            users.insert_one(User("b"))
        except zkv.DocumentError as error:
            refusals.append((error.code, error.effect))
    assert set(refusals) == {(67, "none")}
    assert 1 < len(refusals) < 20
