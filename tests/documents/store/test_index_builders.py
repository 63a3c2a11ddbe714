"""One client builds an index, the others wait for it, and concurrent writes cost the build little."""

from collections import Counter
from functools import partial
from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import Running, at_each_step, checked_content, expire_leases
from zkv.core.client.request import SCAN, CommitRequest, KeyRequest, Request
from zkv.documents.errors import Code
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.index_builds import backfill
from zkv.documents.store.index_builds.build_leases import running_builds
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.requests import Steps

COUNT = 12
GOOD, BAD = {"key": {"name": 1}, "unique": True}, {"key": {"twin": 1}, "unique": True}


@pytest.fixture(autouse=True)
def computed(monkeypatch: pytest.MonkeyPatch) -> Counter[int]:
    """How often any builder has computed the entries of each document."""
    counts, scalar_entry = Counter[int](), backfill.scalar_entry

    def counting(index: Any, document: Any) -> bytes | None:
        counts[document["_id"]] += 1
        return scalar_entry(index, document)

    monkeypatch.setattr(backfill, "scalar_entry", counting)
    monkeypatch.setattr(limits, "BUILD_PAGE_ROWS", 4)
    return counts


def filled(count: int = COUNT) -> Shop:
    shop = Shop()
    shop.insert(*({"_id": one, "name": one, "twin": min(one, count - 2)} for one in range(count)))
    return shop


def build(specs: list[dict[str, Any]], shop: Shop) -> Steps[Any]:
    return shop.new_client().create_indexes(USERS, specs)


def with_lease(shop: Shop, specs: list[dict[str, Any]]) -> Running:
    running = Running(shop, build(specs, shop))
    while not shop.run(running_builds(ALL_RIGHTS)):
        assert not running.advance(1).is_done
    return running


def change(shop: Shop, where: dict[str, Any]) -> None:
    shop.run(shop.client.update(USERS, [{"q": where, "u": {"$inc": {"name": 1_000}}, "multi": True}]))


@pytest.mark.parametrize("spec", [GOOD, BAD])
def test_twelve_callers_do_the_work_of_one_and_get_its_outcome(spec: dict[str, Any], computed: Counter[int]) -> None:
    shop = filled()
    callers = [Running(shop, build([spec], shop)) for _ in range(12)]
    while running := [one for one in callers if not one.is_done]:
        for one in running:
            one.advance(1)
    assert computed == Counter(range(COUNT))
    for one in callers:
        assert one.outcome["numIndexesAfter"] == 2 if spec is GOOD else one.outcome == Code.DuplicateKey


def test_a_waiter_does_not_fail_for_an_index_that_it_has_not_asked_for() -> None:
    shop = filled()
    first = with_lease(shop, [GOOD, BAD])
    waiter = Running(shop, build([GOOD], shop)).advance(30)
    assert not waiter.is_done
    assert (first.finish(), waiter.finish()["numIndexesAfter"]) == (Code.DuplicateKey, 2)


def test_a_waiter_does_not_fail_for_a_duplicate_that_was_deleted_before_its_command() -> None:
    for shop, first in at_each_step(filled, partial(build, [BAD])):
        shop.run(shop.client.delete(USERS, [{"q": {"_id": COUNT - 2}, "limit": 1}]))
        waiter = Running(shop, build([BAD], shop)).advance(20)
        first.advance(100)
        assert waiter.finish() != Code.DuplicateKey
        assert waiter.outcome["numIndexesAfter"] == 2


def test_a_waiter_takes_over_and_the_first_builder_then_does_no_harm() -> None:
    for shop, first in at_each_step(filled, partial(build, [GOOD])):
        waiter = Running(shop, build([GOOD], shop)).advance(20)
        expire_leases(shop)
        change(shop, {"_id": {"$in": [1, 6, 11]}})
        assert waiter.finish()["numIndexesAfter"] == first.finish()["numIndexesAfter"] == 2
        assert checked_content(shop)["users"][0] == ["name_1"]


def test_a_builder_that_has_lost_its_lease_waits(computed: Counter[int]) -> None:
    shop = filled()
    first = with_lease(shop, [GOOD])
    expire_leases(shop)
    shop.wait(limits.BUILD_LEASE_MS / 1_000)
    second = with_lease(shop, [GOOD])
    assert not first.advance(100).is_done
    assert second.finish()["numIndexesAfter"] == first.finish()["numIndexesAfter"] == 2
    assert computed == Counter(range(COUNT))


@pytest.mark.parametrize("is_unique", [False, True])
@pytest.mark.parametrize("changed", [[0], [7, 8, 60], [99], [*range(100)]])
def test_a_concurrent_write_costs_only_its_document(
    changed: list[int], is_unique: bool, computed: Counter[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "BUILD_PAGE_ROWS", 100)
    shop, later = filled(100), list[Request[Any]]()

    def write_before_commit(request: Request[Any]) -> None:
        if computed and isinstance(request, CommitRequest):
            shop.memory.before = lambda _: None
            change(shop, {"_id": {"$in": changed}})
            shop.run(shop.client.delete(USERS, [{"q": {"_id": 5}, "limit": 1}]))
            shop.memory.before = later.append

    shop.memory.before = write_before_commit
    shop.run(build([{"key": {"name": 1}, "unique": is_unique}], shop))
    assert computed == Counter(range(100)) + Counter(set(changed) - {5})
    has_scanned_again = any(isinstance(one, KeyRequest) and one.kind == SCAN for one in later)
    assert has_scanned_again == (len(changed) > limits.BUILD_CONFLICTS)
    assert len(later) < 100
    assert checked_content(shop)["users"][0] == ["name_1"]


def test_the_progress_rises_with_each_page() -> None:
    shop, seen = filled(), set()
    running = Running(shop, build([GOOD, {"key": {"twin": 1}}], shop))
    while not running.advance(1).is_done:
        shop.wait(1)
        seen |= {(one.done, one.total) for one in shop.run(running_builds(ALL_RIGHTS))}
    assert seen == {(done, 2 * COUNT) for done in range(0, 2 * COUNT, 4)}
    assert not shop.run(running_builds(ALL_RIGHTS))
