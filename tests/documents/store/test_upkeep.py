"""Upkeep costs what is due: each write of an expiring document in a tenant leaves a record (rule 106)."""

import random
from datetime import datetime, timedelta
from typing import Any

import pytest

from tests.documents.store.stepping import Running, at_each_step, expire_leases
from tests.documents.store.tenant_shop import APP, INVOICES, TenantShop, invoices_of
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import tenants, upkeep
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import CATALOGUE_GARBAGE
from zkv.documents.store.operations import tenant_drops, ttl_indexes
from zkv.documents.store.operations.tenant_upkeep import expire_due
from zkv.documents.store.operations.upkeep_duties import without_upkeep
from zkv.documents.text import languages
from zkv.errors import Unavailable

PARTITION = tenants.partition_of(APP, "acme")
SHARED = Namespace(APP, "sessions")
TTL = {"key": {"at": 1}, "name": "at", "expireAfterSeconds": 10}
BOTH = pytest.mark.parametrize("namespace", [INVOICES, SHARED], ids=["tenant", "shared"])


class Kept(TenantShop):
    """`worker` is the upkeep of the app."""

    def __init__(self, *with_ttl: Namespace) -> None:
        super().__init__()
        self.worker = self.new_client().upkeep(APP)
        for namespace in with_ttl:
            self.run(self.client.create_indexes(namespace, [TTL]))

    def at(self, seconds: float) -> datetime:
        return datetime(1970, 1, 1) + timedelta(milliseconds=self.now_ms, seconds=seconds)

    def add(self, namespace: Namespace = INVOICES, /, **seconds: float) -> None:
        self.run(self.client.insert(namespace, [{"_id": id, "at": self.at(s)} for id, s in seconds.items()]))

    def after(self, seconds: float, namespace: Namespace = INVOICES) -> list[Any]:
        """The ids that a round leaves after this time."""
        self.wait(seconds)
        self.run(self.worker.round())
        return sorted(one["_id"] for one in self.all(self.client, namespace))

    def records(self, kind: bytes) -> list[bytes]:
        return [key for key in self.memory.keys if key.startswith(upkeep.prefix(PARTITION, kind))]


@pytest.mark.rule(106)
@BOTH
@pytest.mark.parametrize("app", [APP, None], ids=["worker", "gateway"])
def test_a_document_is_deleted_in_the_first_round_after_it_expires(namespace: Namespace, app: str | None) -> None:
    shop = Kept(namespace)
    shop.worker = shop.new_client().upkeep(app)
    assert shop.after(0, namespace) == []
    shop.add(namespace, a=100, b=5_000)
    assert [shop.after(seconds, namespace) for seconds in (109, 1, 4_899, 1)] == [["a", "b"], ["b"], ["b"], []]
    assert shop.records(upkeep.EXPIRY) == shop.records(upkeep.WORK) == []


def test_a_worker_leaves_other_apps_alone() -> None:
    shop, others = Kept(), [Namespace("bank", "sessions"), Namespace("bank:acme", "sessions")]
    shop.create("acme", "bank")
    for namespace in others:
        shop.run(shop.client.create_indexes(namespace, [TTL]))
        shop.add(namespace, a=0)
        assert shop.after(60, namespace) == ["a"]


@pytest.mark.parametrize("seed", range(4))
def test_any_write_leaves_a_record_that_is_due_in_time(seed: int) -> None:
    shop, rng, namespace = Kept(), random.Random(seed), INVOICES
    shop.run(shop.client.create_indexes(namespace, [TTL | {"key": {"at": rng.choice([1, -1])}}]))
    for step in range(60):
        times = [shop.at(rng.choice([-50, 20, 400]) * rng.random()) for _ in range(2)]
        change = {"q": {"_id": rng.randrange(8)}, "u": {"at": rng.choice([times[0], times, "text"])}, "upsert": True}
        shop.run(shop.client.update(namespace, [change]))
        if rng.random() < 0.1:
            before, namespace = namespace, namespace._replace(collection=f"renamed{step}")
            shop.run(shop.client.rename_collection(before, namespace))
        shop.wait(rng.random() * 20)
        shop.run(expire_due(shop.client._state, [PARTITION]))
        assert shop.all(shop.client, namespace, filter={"at": {"$lte": shop.at(-10)}}) == []


def test_a_new_or_shortened_ttl_covers_the_stored_documents() -> None:
    shop = Kept()
    shop.add(a=-100, b=0)
    shop.run(shop.client.create_indexes(INVOICES, [TTL]))
    assert shop.after(5) == ["b"]
    shop.run(shop.client.modify_collection(INVOICES, {"index": {"name": "at", "expireAfterSeconds": 1}}))
    assert shop.after(0) == []


def with_expired() -> Kept:
    shop = Kept(INVOICES)
    shop.add(old=-100, late=1_000)
    return shop


def test_a_write_at_any_step_of_a_visit_keeps_its_record() -> None:
    for shop, visit in at_each_step(with_expired, lambda shop: expire_due(shop.new_client()._state, [PARTITION])):
        shop.add(new=-100)
        visit.finish()
        assert shop.after(0) == ["late"]


def test_a_visit_that_stops_at_any_step_loses_no_record() -> None:
    for shop, _ in at_each_step(with_expired, lambda shop: expire_due(shop.new_client()._state, [PARTITION])):
        assert (shop.after(0), shop.after(1_010)) == (["late"], [])


def test_a_visit_leaves_no_record_of_a_tenant_that_is_dropped_meanwhile() -> None:
    for shop, visit in at_each_step(with_expired, lambda shop: expire_due(shop.new_client()._state, [PARTITION])):
        shop.run(tenant_drops.drop(Tenant(APP, "acme")))
        visit.finish()
        assert shop.records(upkeep.EXPIRY) == []


def test_tenants_at_rest_cost_no_request() -> None:
    shop, costs = Kept(INVOICES), []
    for names in (["acme"], [str(number) for number in range(20)]):
        for name in set(names) - {"acme"}:
            shop.create(name)
            shop.run(shop.client.create_indexes(invoices_of(name), [TTL]))
            shop.add(invoices_of(name), a=86_400)
        shop.after(0)
        shop.wait(10)
        costs.append(shop.requests_of(lambda: shop.run(shop.worker.round())))
    assert costs[0] == costs[1]


def test_a_collection_has_few_records_however_many_times_it_has() -> None:
    shop = Kept(INVOICES)
    for day in range(200):
        shop.add(**{str(day): day * 86_400})
    assert len(shop.records(upkeep.EXPIRY)) < 20


def test_a_large_backlog_leaves_a_turn_to_the_next_tenant(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EXPIRY_TURN_ROWS", 2)
    shop = Kept(INVOICES)
    shop.add(a=-60, b=-50, c=-40)
    assert shop.run(expire_due(shop.client._state, [PARTITION]))
    assert [one["_id"] for one in shop.all(shop.client)] == ["c"]
    assert not shop.run(expire_due(shop.client._state, [PARTITION]))
    assert shop.all(shop.client) == []


def test_a_tenant_whose_expiry_fails_does_not_slow_a_backlog(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "EXPIRY_TURN_ROWS", 2)
    shop, broken, usual = Kept(INVOICES), invoices_of("broken"), ttl_indexes.expire
    shop.create("broken")
    shop.run(shop.client.create_indexes(broken, [TTL]))
    shop.add(broken, a=-60)
    shop.add(a=-60, b=-50, c=-40)

    def expire(state: Any, collection: Any, most: int) -> Any:
        if collection.namespace == broken:
            raise Unavailable("its shard has no leader")
        return usual(state, collection, most)

    monkeypatch.setattr(ttl_indexes, "expire", expire)
    partitions = [tenants.partition_of(APP, "broken"), PARTITION]
    assert shop.run(expire_due(shop.client._state, partitions))
    with pytest.raises(Unavailable):
        shop.run(expire_due(shop.client._state, partitions))
    assert shop.all(shop.client) == []


@pytest.mark.parametrize("is_later", [False, True], ids=["before the gateway", "after its first round"])
def test_a_gateway_rebuilds_outdated_indexes_beside_a_worker(monkeypatch: pytest.MonkeyPatch, is_later: bool) -> None:
    shop = Kept()
    gateway = shop.new_client().upkeep()
    shop.run(shop.worker.round())
    if is_later:
        shop.run(gateway.round())
    with monkeypatch.context() as older:
        older.setattr(languages, "stemmers_version", lambda: "1.0.0")
        shop.run(shop.client.create_indexes(INVOICES, [{"key": {"note": "text"}, "name": "note"}]))
    shop.run(shop.worker.round())
    shop.run(gateway.round())
    assert shop.run(shop.new_client().insert(INVOICES, [{"note": "paid"}])) == {"n": 1}
    shop.run(gateway.round())
    assert shop.records(upkeep.LIBRARY) == []


def test_one_process_at_a_time_keeps_an_app() -> None:
    shop = Kept(INVOICES)
    first, shop.worker = shop.worker, shop.new_client().upkeep(APP)
    shop.run(first.round())
    shop.add(a=-60)
    assert shop.requests_of(lambda: shop.run(shop.worker.round())) == 2
    shop.run(shop.new_client().upkeep().round())
    assert shop.after(0) == ["a"]
    shop.run(first.close())
    assert shop.after(0) == []


def test_only_ttl_indexes_without_a_keeper_are_reported() -> None:
    shop = Kept(SHARED, INVOICES)
    shop.add(a=100)
    assert shop.run(without_upkeep()) == ["billing.sessions", "billing:*"]
    shop.after(0)
    assert shop.run(without_upkeep()) == []


def with_documents(namespace: Namespace) -> Kept:
    shop = Kept(namespace)
    shop.add(namespace, a=100, b=100)
    shop.after(0, namespace)
    return shop


@BOTH
@pytest.mark.parametrize("command", ["drop", "drop of an index", "build", "$out"])
@pytest.mark.slow
def test_a_worker_cleans_up_after_a_client_that_stops_at_any_step(namespace: Namespace, command: str) -> None:
    def begin(shop: Kept) -> Any:
        if command == "drop":
            yield from shop.client.drop_collection(namespace)
        elif command == "drop of an index":
            yield from shop.client.drop_indexes(namespace, "at")
        elif command == "build":
            yield from shop.client.create_indexes(namespace, [{"key": {"n": 1}, "name": "n"}])
        else:
            yield from (yield from shop.client.aggregate(namespace, [{"$out": "copy"}])).next_batch(1)

    for shop, _ in at_each_step(lambda: with_documents(namespace), begin, stride=2):
        shop.run(shop.worker.round())
        expire_leases(shop)
        for _ in range(2):
            shop.run(shop.worker.round())
        catalogue = shop.new_client()._state.catalogue
        left = [shop.run(catalogue.current(one.namespace)) for one in shop.run(catalogue.all_names(namespace.database))]
        assert {one.namespace.collection for one in left} <= {namespace.collection, "copy"}
        assert all(index.is_ready for one in left for index in one.indexes)
        assert [key for key in shop.memory.keys if key.startswith(CATALOGUE_GARBAGE)] == shop.records(upkeep.WORK) == []


def test_a_worker_frees_the_space_of_a_dropped_tenant() -> None:
    shop = with_expired()
    tenant_id = Running(shop, tenant_drops.remove(Tenant(APP, "acme"))).finish()
    shop.run(shop.worker.round())
    assert [key for key in shop.memory.keys if tenant_id.encode() in key and not shop.memory.ttls.get(key)] == []
