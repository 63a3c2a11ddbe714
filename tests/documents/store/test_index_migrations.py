"""Migrations of indexes beside writers and readers: killed, repeated, and run twice at once."""

import random
from typing import Any

import pytest

from tests.documents.store.paused import Paused
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import all_of, at_each_step, expire_leases, keep_house
from zkv.documents import limits as memory_limits
from zkv.documents.errors import DocumentError
from zkv.documents.store.index_builds.migration import IndexMigration
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import NOT_NULL

Spec = dict[str, Any]
PLAIN: Spec = {"key": {"email": 1}, "name": "email"}
UNIQUE = {**PLAIN, "unique": True}
OPTIONAL = {**UNIQUE, "partialFilterExpression": {"email": NOT_NULL}}
CHANGES: dict[str, tuple[Spec, Spec]] = {
    "unique": (PLAIN, UNIQUE),
    "optional": (UNIQUE, OPTIONAL),
    "expiry": ({**PLAIN, "expireAfterSeconds": 1}, {**PLAIN, "expireAfterSeconds": 2}),
    "text": ({"key": {"email": "text"}}, {"key": {"email": "text", "bio": "text"}}),
}


def filled(spec: Spec, *, is_sharded: bool = False) -> Shop:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=is_sharded))
    shop.run(shop.client.create_indexes(USERS, [spec]))
    shop.insert(*({"_id": number, "email": f"e{number}"} for number in range(6)))
    return shop


def migration(shop: Shop, *specs: Spec) -> IndexMigration:
    return shop.new_client().index_migration(USERS, specs)


def listed(shop: Shop) -> list[Spec]:
    assert shop.run(shop.client.validate(USERS))["valid"]
    return shop.run(shop.client.list_indexes(USERS))


@pytest.mark.slow
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("rolls_back", [False, True])
def test_a_killed_replacement_is_finished_or_rolled_back(change: str, rolls_back: bool) -> None:
    old, new = CHANGES[change]
    final = old if rolls_back else new
    expected = listed(filled(final))
    for shop, paused in at_each_step(lambda: filled(old), lambda shop: migration(shop, new).apply()):
        expire_leases(shop)
        shop.run(migration(shop, final).apply())
        assert rolls_back or paused.finish() is None
        keep_house(shop)
        assert listed(shop) == expected
        assert shop.run(migration(shop, final).differences()) == ([], [], [])


@pytest.mark.rule(43)
@pytest.mark.parametrize("new", [OPTIONAL, {"key": {"email": 1, "tenant": 1}, "unique": True}])
def test_the_unique_rule_holds_at_each_step(new: Spec) -> None:
    shop = filled(UNIQUE)
    for steps in (migration(shop, new).prune(), migration(shop, new).apply()):
        paused = Paused(shop, steps)
        while paused.advance().request is not None:
            assert shop.insert({"email": "e5"})["n"] == 0
    assert listed(shop) == listed(filled(new))


@pytest.mark.rule(43, cases=["0"])
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_two_migrations_beside_writers_and_readers(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BUILD_PAGE_ROWS", 2)
    source, shop = random.Random(seed), filled(UNIQUE, is_sharded=seed % 4 == 0)

    def work() -> Any:
        client = shop.new_client()
        for _ in range(15):
            email = {"email": f"e{source.randrange(10)}"}
            answer = yield from client.update(USERS, [{"q": {"_id": source.randrange(8)}, "u": email, "upsert": True}])
            assert {error["code"] for error in answer.get("writeErrors", ())} <= {11000}
            assert len((yield from all_of(client.find(USERS, filter=email)))) <= 1

    for spec in (OPTIONAL, UNIQUE):
        calls = [Paused(shop, one) for one in (*(migration(shop, spec).apply() for _ in range(2)), work(), work())]
        while running := [one for one in calls if one.request is not None]:
            source.choice(running).advance()
            if source.random() < 0.01:
                calls[0] = Paused(shop, migration(shop, spec).apply())
                expire_leases(shop)
        assert [one.result for one in calls] == [None] * 4
        assert listed(shop) == listed(filled(spec))


def test_duplicates_are_counted_and_leave_the_old_index(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory_limits, "SPILL_BYTES", 2_000)
    shop = filled(PLAIN)
    shop.insert({"_id": 6, "email": ["e1", "e2"]}, {"_id": 7, "email": None}, {"_id": 8})
    (finder,) = shop.run(migration(shop, OPTIONAL).duplicate_finders())
    for document in shop.find():
        finder.add(document)
    assert finder.result() == (3, [1, 6, 2])
    with pytest.raises(DocumentError, match="E11000"):
        shop.run(migration(shop, OPTIONAL).apply())
    assert listed(shop) == listed(filled(PLAIN))


def test_several_models_share_a_collection() -> None:
    shop = Shop()
    shared = migration(shop, PLAIN, OPTIONAL, UNIQUE, OPTIONAL)
    assert shop.run(shared.differences()) == (["email"], [], [])
    assert not shop.memory.keys
    shop.run(shared.apply())
    assert listed(shop) == listed(filled(OPTIONAL))
    assert shop.run(migration(shop, PLAIN).differences()) == ([], ["email"], [])
    assert shop.run(migration(shop).differences()) == ([], [], ["email"])
    with pytest.raises(DocumentError, match="different ways"):
        shop.run(migration(shop, *CHANGES["expiry"]).apply())


@pytest.mark.slow
@pytest.mark.parametrize("new", [UNIQUE, {"key": {"other": 1}}])
def test_update_many_changes_each_document_once_beside_a_migration(new: Spec, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("MOMENT_ROWS", "PAGE_ROWS", "FIRST_PAGE_ROWS"):
        monkeypatch.setattr(limits, name, 2)
    statement = {"q": {"email": {"$gt": "e"}}, "u": {"$inc": {"n": 1}}, "multi": True}
    for shop, paused in at_each_step(lambda: filled(PLAIN), lambda shop: shop.client.update(USERS, [statement])):
        shop.run(migration(shop, new).apply())
        shop.run(migration(shop, new).prune())
        assert paused.finish() == {"n": 6, "nModified": 6}
        assert [one["n"] for one in shop.find()] == [1] * 6
