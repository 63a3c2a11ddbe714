"""Neither a new collection nor a round of background work costs more with the number of collections."""

from collections.abc import Callable
from typing import Any

import pytest
from bson.datetime_ms import DatetimeMS

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import Running, at_each_step, expire_leases
from zkv.core.client.request import Request
from zkv.core.client.scan import ScanPage
from zkv.documents.store.catalogue.rotation import Rotation
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.operations.expiry_schedule import ExpirySchedule

TTL = {"key": {"at": 1}, "expireAfterSeconds": 100}
ROUND = 4  # collections


@pytest.fixture(autouse=True)
def small_rounds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EXPIRY_COLLECTIONS", ROUND)


class Tenants(Shop):
    """Collections with a TTL index and one document each, which the background jobs have seen."""

    def __init__(self, count: int) -> None:
        super().__init__()
        self.schedule, self.builds, self.outputs = ExpirySchedule(), Rotation(ROUND), Rotation(ROUND)
        self.names = [self.create(number) for number in range(count)]
        assert self.rounds(count // ROUND + 1) == 0

    def create(self, number: int) -> Namespace:
        namespace = Namespace("shop", f"tenant{number:04}")
        self.run(self.client.create_indexes(namespace, [TTL]))
        self.run(self.client.insert(namespace, [{"at": DatetimeMS(self.now_ms)}]))
        return namespace

    def rounds(self, count: int = 1) -> int:
        for _ in range(count):
            self.run(self.client.finish_builds(rotation=self.builds))
            self.run(self.client.collect_garbage(self.outputs))
        return sum(self.run(self.client.expire(self.schedule)) for _ in range(count))

    def cost(self, work: Callable[[], object]) -> tuple[int, int]:
        """The requests, and the rows that they read or write."""
        on_rows, rows = self.memory.on_rows, []

        def counting(request: Request[Any]) -> Any:
            result = on_rows(request)
            rows.append(len(result.rows if isinstance(result, ScanPage) else request.items))
            return result

        self.memory.on_rows = counting
        return self.requests_of(work), sum(rows)


@pytest.mark.parametrize("count", [40, pytest.param(1_000, marks=pytest.mark.slow)])
def test_creation_and_an_idle_round_do_not_grow_with_the_collections(count: int) -> None:
    few, many = Tenants(ROUND), Tenants(count)
    assert few.cost(few.rounds) == many.cost(many.rounds)
    assert few.cost(lambda: few.create(count)) == many.cost(lambda: many.create(count))


def test_documents_expire_in_the_next_round_whatever_the_turn() -> None:
    shop = Tenants(5 * ROUND)
    idle = shop.cost(shop.rounds)
    shop.wait(99.999)
    assert shop.cost(shop.rounds) == idle
    shop.wait(0.001)
    assert (shop.rounds(), shop.rounds()) == (5 * ROUND, 0)
    assert shop.cost(shop.rounds) <= idle


def test_each_change_by_another_client_is_noticed_in_one_rotation() -> None:
    shop, old = Tenants(3 * ROUND), {"at": DatetimeMS(-5)}
    other, names = shop.new_client(), shop.names
    shop.run(other.drop_indexes(names[7], "*"))
    shop.rounds(3)
    shop.run(other.insert(names[0], [old]))
    shop.run(other.update(names[1], [{"q": {}, "u": {"$set": old}}]))
    shop.run(other.modify_collection(names[5], {"index": {"name": "at_1", "expireAfterSeconds": 0}}))
    shop.run(other.create_indexes(names[7], [TTL | {"expireAfterSeconds": 0}]))
    shop.run(other.insert(names[11], [old]))
    shop.run(other.rename_collection(names[11], names[2], drop_target=True))
    assert shop.rounds(3) == 5
    shop.rounds(3)
    assert set(shop.schedule._visits) == set(names[:11])


def test_entries_that_a_restore_writes_after_the_markers_are_noticed() -> None:
    shop = Tenants(ROUND)
    shop.run(shop.client.insert(shop.names[2], [{"at": DatetimeMS(0)}]))
    entries = {key: row for key, row in shop.memory.rows.items() if key[16:18] == b"/i"}
    for key in entries:
        shop.memory.store(key, None)
    assert shop.rounds() == 0
    for key, row in entries.items():
        shop.memory.store(key, row)
    assert shop.rounds(ROUND) == 1


def test_a_write_during_a_round_is_noticed() -> None:
    def make() -> Tenants:
        shop = Tenants(2)
        shop.run(shop.client.create_indexes(USERS, [TTL]))
        return shop

    for shop, running in at_each_step(make, lambda shop: shop.client.expire(shop.schedule)):
        shop.insert({"at": DatetimeMS(0)})
        assert running.finish() + shop.rounds() == 1


@pytest.mark.parametrize("is_sharded", [False, True])
@pytest.mark.parametrize("options", [{}, {"key": {"at": -1}}, {"unique": True}])
def test_the_earliest_date_decides(options: dict[str, Any], is_sharded: bool) -> None:
    shop = Tenants(0)
    shop.run(shop.client.create_collection(USERS, is_sharded=is_sharded))
    shop.run(shop.client.create_indexes(USERS, [TTL | options]))
    first, second, third = (DatetimeMS(shop.now_ms + 1_000 * seconds) for seconds in (1, 2, 3))
    shop.insert(*({"at": at} for at in (None, 5, "text", True, second, [third, first], DatetimeMS(2**63 - 1))))
    shop.wait(100)
    for expected in (0, 1, 1, 0):
        assert shop.rounds() == expected
        shop.wait(1)


def test_abandoned_work_ends_in_one_rotation() -> None:
    shop = Tenants(3 * ROUND - 1)
    catalogue, last = shop.client._state.catalogue, shop.names[-1]
    shop.run(catalogue.create_temporary(Namespace("shop", "tmp.out." + 24 * "0"), Namespace("shop", "out")))
    build = Running(shop, shop.new_client().create_indexes(last, [{"key": {"a": 1}}]))
    while len(shop.run(catalogue.current(last)).indexes) < 2:
        build.advance(1)
    expire_leases(shop)
    shop.rounds(3)
    assert len(shop.run(catalogue.current(last)).ready_indexes) == 2
    assert [listed.namespace for listed in shop.run(catalogue.all_names())] == shop.names
