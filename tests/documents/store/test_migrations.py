"""Migrations beside writers and other migrations, stopped or killed between any two requests."""

import random
from collections.abc import Sequence
from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import Running, at_each_step, checked_content
from zkv.documents import migrations
from zkv.documents.migrations import Migration, Outcome, migrate_documents
from zkv.documents.store.layout.requests import Steps

COUNT = 7
# It adds, so a second application shows, as does a lost increment.
MOVE = Migration("move", {"old": {"$gt": 0}}, lambda one: one | {"old": 0, "new": one["new"] + one["old"]})


@pytest.fixture(autouse=True)
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(migrations, "PAGE_DOCUMENTS", 3)


def filled(layout: str = "plain") -> Shop:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=layout == "sharded"))
    if layout == "placed":  # the migration moves documents between buckets
        shop.run(shop.client.shard_collection(USERS, {"new": "hashed"}))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"old": 1}}]))
    shop.insert(*({"_id": number, "old": 1, "new": 0} for number in range(COUNT)))
    return shop


def migration(shop: Shop, declared: Sequence[Migration] = (MOVE,), form: Any = dict) -> Steps[dict[int, str]]:
    """Returns the problems by `_id`."""
    found: list[Outcome] = []
    yield from migrate_documents(shop.new_client(), USERS, declared, form, found.extend, writes=True)
    return {one.document["_id"]: one.rejection.problem for one in found if one.rejection}


def increment(shop: Shop, filter: dict[str, Any]) -> Steps[Any]:
    return shop.new_client().update(USERS, [{"q": filter, "u": {"$inc": {"old": 1}}, "multi": not filter}])


@pytest.mark.rule(89)
def test_write_at_any_step_is_kept() -> None:
    for shop, running in at_each_step(filled, migration):
        shop.run(increment(shop, {}))
        shop.run(shop.client.delete(USERS, [{"q": {"_id": 4}, "limit": 1}]))
        assert running.finish() == {}
        _, documents = checked_content(shop)["users"]
        assert [one["old"] + one["new"] for one in documents if one["new"]] == [2] * (COUNT - 1)


def test_second_run_at_any_step_changes_nothing_twice() -> None:
    for shop, running in at_each_step(filled, migration):
        assert shop.run(migration(shop)) == {}
        assert [one["new"] for one in shop.find()] == [1] * COUNT
        rows = dict(shop.memory.rows)
        assert running.finish() == {}
        assert shop.memory.rows == rows


@pytest.mark.slow
@pytest.mark.parametrize("layout", ["plain", "sharded", "placed"])
def test_drawn_interleavings_with_kills_lose_nothing(layout: str) -> None:
    for seed in range(10):
        source, shop = random.Random(seed), filled(layout)
        ids = source.choices(range(COUNT), k=20)
        writers = [Running(shop, increment(shop, {"_id": one})) for one in ids]
        runs = [Running(shop, migration(shop)) for _ in range(2)]
        while waiting := [one for one in writers if not one.is_done]:
            source.choice(waiting[:2]).advance(1)
            at = source.randrange(2)
            if runs[at].advance(source.randrange(4)).is_done or source.random() < 0.03:
                runs[at] = Running(shop, migration(shop))
        assert shop.run(migration(shop)) == {}
        assert [one.finish() for one in runs] == [{}, {}]
        assert shop.find(sort={"_id": 1}) == [{"_id": at, "old": 0, "new": 1 + ids.count(at)} for at in range(COUNT)]
        assert shop.run(shop.client.validate(USERS))["valid"]


@pytest.mark.rule(89)
def test_result_that_still_matches_is_not_stored() -> None:
    shop = filled()
    before = shop.find()
    add = MOVE._replace(change=lambda one: one | {"new": one["new"] + 1})
    back = Migration("back", {"old": 0}, lambda one: one | {"old": 1})
    for steps in (migration(shop, [add]), migration(shop, [MOVE, back]), migration(shop, form=back.change)):
        assert shop.run(steps) == dict.fromkeys(range(COUNT), "the result of move still matches its filter")
        assert shop.find() == before


def test_migration_runs_on_the_result_of_a_later_one() -> None:
    shop = filled()
    assert shop.run(migration(shop, [Migration("next", {"new": 1}, lambda one: one | {"new": 10}), MOVE])) == {}
    assert [one["new"] for one in shop.find()] == [10] * COUNT


def test_refused_document_does_not_stop_the_others() -> None:
    shop = filled()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"name": 1}, "unique": True, "sparse": True}]))
    changes: dict[int, dict[str, Any]] = {0: {"name": "a"}, 1: {"name": "a"}, 4: {"_id": 40}}
    naming = MOVE._replace(change=lambda one: MOVE.change(one) | changes.get(one["_id"], {}))
    assert shop.run(migration(shop, [naming])) == {1: "the collection refuses the result", 4: "move changes the _id"}
    assert [one["_id"] for one in shop.find({"new": 0})] == [1, 4]
