"""The collections of a tenant are those of a database, which exists only with its tenant row (rule 101)."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

from tests.documents.store.concurrent_calls import together
from tests.documents.store.cut_memory import CutMemory
from tests.documents.store.stepping import Running, all_of, at_each_step
from tests.documents.store.tenant_shop import APP, INVOICES, TenantShop, invoices_of
from zkv import limits as zkv_limits
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.request import SCAN, KeyRequest
from zkv.core.formats import apps, tenants, upkeep
from zkv.documents.errors import Code, DocumentError
from zkv.documents.methods import CollectionMethods
from zkv.documents.store.catalogue.placements import record_key, record_names
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import keys, limits
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.parallel import at_once
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.upkeep_duties import apps_with_tenants
from zkv.documents.store.spreading import cut_requests
from zkv.errors import NoSuchTenant

pytestmark = pytest.mark.rule(101)

ACME = INVOICES.database
PLANS = Namespace(APP, "plans")
SET = {"$set": {"paid": True}}
OPERATIONS: dict[str, Callable[[CollectionMethods], Steps[Any]]] = {
    "insert": lambda one: one.insert_one({"number": 99}),
    "insert many": lambda one: one.insert_many([{"number": 98}, {"number": 99}]),
    "find by id": lambda one: one.find_one({"_id": 1}),
    "find an absent id": lambda one: one.find_one({"_id": 5}),
    "find by index": lambda one: one.find_one({"number": 7}),
    "find all": lambda one: all_of(one.find(None, None, None)),
    "count": lambda one: one.count_documents({}),
    "distinct": lambda one: one.distinct("number"),
    "aggregate": lambda one: all_of(one.aggregate([{"$group": {"_id": "$number"}}])),
    "sample": lambda one: all_of(one.aggregate([{"$sample": {"size": 1}}])),
    "update by id": lambda one: one.update_one({"_id": 1}, SET),
    "update nothing by id": lambda one: one.update_one({"_id": 5}, SET),
    "update to the same": lambda one: one.update_one({"_id": 1}, {"$unset": {"absent": 1}}),
    "update by query": lambda one: one.update_one({"number": 7}, SET),
    "update many": lambda one: one.update_many({}, SET),
    "update none of many": lambda one: one.update_many({"number": 5}, SET),
    "upsert": lambda one: one.update_one({"number": 97}, SET, upsert=True),
    "delete by id": lambda one: one.delete_one({"_id": 1}),
    "delete many": lambda one: one.delete_many({}),
    "create an index": lambda one: one.create_index("paid"),
    "list indexes": lambda one: one.index_information(),
    "drop": lambda one: one.drop(),
}
each_operation = pytest.mark.parametrize("operation", OPERATIONS.values(), ids=OPERATIONS)


def fill(shop: TenantShop, store: DocumentStore, owner: str = "first") -> None:
    shop.run(store.create_indexes(INVOICES, [{"key": {"number": 1}, "name": "number", "unique": True}]))
    shop.run(store.insert(INVOICES, [{"_id": 1, "number": 7, "owner": owner}]))


def warm_shop() -> TenantShop:
    shop = TenantShop()
    fill(shop, shop.client)
    return shop


def replace_tenant(shop: TenantShop) -> str:
    shop.drop("acme")
    new_id = shop.create("acme")
    fill(shop, shop.new_client(), "second")
    return new_id


def refusal(shop: TenantShop, steps: Steps[Any]) -> DocumentError:
    with pytest.raises(DocumentError) as caught:
        shop.run(steps)
    return caught.value


def test_all_rows_of_a_tenant_lie_in_its_partition() -> None:
    shop = warm_shop()
    assert shop.all(shop.new_client(), filter={"number": 7}) == [{"_id": 1, "number": 7, "owner": "first"}]
    own = set(shop.memory.keys) - {upkeep.app_key(APP), record_key(APP, INVOICES.collection)}
    assert set(map(apps.partition_of, own)) == {tenants.partition_of(APP, "acme")}
    assert shop.run(shop.client.list_databases()) == []


def test_the_list_of_apps_skips_the_records_of_names(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = TenantShop()
    shop.create("acme", "billing2")
    for app in (APP, "billing2"):
        shop.run(record_names(app, [f"import{number}" for number in range(50)]))
    for name in ("PAGE_ROWS", "FIRST_PAGE_ROWS"):
        monkeypatch.setattr(limits, name, 5)
    before = shop.memory.requests
    assert shop.run(apps_with_tenants()) == [APP, "billing2"]
    assert shop.memory.requests - before <= 3


def test_a_tenant_without_the_collection_reads_as_empty() -> None:
    shop = warm_shop()
    shop.create("other")
    assert shop.all(shop.client, invoices_of("other")) == []
    assert shop.run(shop.client.list_collections(invoices_of("other").database)) == []
    assert [one["name"] for one in shop.run(shop.client.list_collections(ACME))] == ["invoices"]


@each_operation
@pytest.mark.parametrize("is_warm", [False, True])
def test_no_operation_reaches_a_dropped_tenant(operation: Any, is_warm: bool) -> None:
    shop = warm_shop()
    shop.drop("acme")
    rows = dict(shop.memory.rows)
    store = shop.client if is_warm else shop.new_client()
    with pytest.raises(NoSuchTenant):
        shop.run(operation(CollectionMethods(store, INVOICES)))
    with pytest.raises(NoSuchTenant):
        shop.run(store.list_collections(ACME))
    assert shop.memory.rows == rows


@each_operation
def test_a_warm_operation_binds_its_use_of_the_name(operation: Any) -> None:
    shop = warm_shop()
    tenant, late = shop.block()
    shop.run(operation(CollectionMethods(late, INVOICES)))
    assert tenant.id
    replace_tenant(shop)
    rows = dict(shop.memory.rows)
    for _ in ("with the old collection cached", "with the new one"):
        with pytest.raises(NoSuchTenant, match="dropped or restored"):
            shop.run(operation(CollectionMethods(late, INVOICES)))
        assert shop.all(shop.client)[0]["owner"] == "second"
    assert shop.memory.rows == rows


@each_operation
def test_a_new_use_of_the_name_passes_an_outdated_cache(operation: Any) -> None:
    shop = warm_shop()
    new_id = replace_tenant(shop)
    tenant, store = shop.block()
    result = shop.run(operation(CollectionMethods(store, INVOICES)))
    assert tenant.id == new_id
    assert "first" not in repr(result)


def test_a_late_update_does_not_share_the_commit_of_the_next_tenant() -> None:
    shop = warm_shop()
    _, late = shop.block()
    shop.all(late)
    replace_tenant(shop)
    _, present = shop.block()
    update = {"query": {"_id": 1}, "update": {"$inc": {"visits": 1}}}
    outcomes = together(shop, [store.find_and_modify(INVOICES, update) for store in (present, late, present)])
    assert outcomes[1] is NoSuchTenant
    assert shop.all(present)[0]["visits"] == 2


@pytest.mark.parametrize(
    "begin",
    [
        lambda store: store.create_collection(Namespace(ACME, "new")),
        lambda store: store.insert(Namespace(ACME, "new"), [{}]),
        lambda store: store.rename_collection(INVOICES, Namespace(ACME, "new")),
        lambda store: all_of(store.aggregate(INVOICES, [{"$out": "new"}])),
        lambda store: store.drop_database(ACME),
    ],
    ids=["create", "insert", "rename", "out", "drop the database"],
)
def test_no_name_survives_a_concurrent_drop_of_its_tenant(begin: Any) -> None:
    for shop, running in at_each_step(warm_shop, lambda shop: begin(shop.client)):
        shop.drop("acme")
        with suppress(NoSuchTenant):
            running.finish()
        shop.create("acme")
        assert shop.run(shop.client.list_collections(ACME)) == []
        assert not [key for key in shop.memory.keys if key.startswith(keys.CATALOGUE_DATABASE_DROPS)]


def test_a_list_of_collections_is_that_of_one_tenant() -> None:
    for shop, running in at_each_step(warm_shop, lambda shop: shop.client.collections(ACME)):
        shop.drop("acme")
        with suppress(NoSuchTenant):
            assert len(running.finish()) == 1


@pytest.mark.parametrize("filter", [{}, {"_id": 1}])
def test_the_first_page_of_a_tenant_needs_three_round_trips(filter: dict[str, Any]) -> None:
    shop = warm_shop()
    store = shop.new_client().in_tenant(Tenant(APP, "acme"))
    running = Running(shop, all_of(store.find(INVOICES, filter=filter))).advance(4)
    assert running.is_done
    assert len(running.outcome) == 1


def test_a_name_is_read_again_if_its_collection_is_in_another_shard() -> None:
    shop = warm_shop()
    on_rows = shop.memory.on_rows

    def in_two_shards(request: Any) -> Any:
        if not (isinstance(request, KeyRequest) and {*map(type, request.items)} == {bytes}):
            return on_rows(request)
        parts = [tuple(key for key in request.items if keys.is_in_bucket(key) == side) for side in (False, True)]
        if not all(parts):
            return on_rows(request)
        shop.memory.on_rows, request.items = on_rows, parts[0]
        names = on_rows(request)
        shop.run(shop.client.rename_collection(INVOICES, Namespace(ACME, "renamed")))
        request.items = parts[1]
        return names | on_rows(request)

    shop.memory.on_rows = in_two_shards
    assert shop.all(shop.new_client()) == []
    assert shop.memory.on_rows is on_rows


def test_the_longest_names_and_values_fit_into_keys() -> None:
    shop, app = TenantShop(), "a" * 63
    name = "/" * zkv_limits.TENANT_NAME_BYTES_MAX
    shop.create(name, app)
    namespace = Namespace(tenants.database_of(app, name), "c" * (limits.NAMESPACE_BYTES_MAX - len(app) - 1))
    shop.run(shop.client.create_indexes(namespace, [{"key": {"text": 1}, "name": "text"}]))
    assert shop.run(shop.client.insert(namespace, [{"_id": "i" * 1_980, "text": "t" * 5_000}])) == {"n": 1}
    assert zkv_limits.KEY_BYTES_MAX - 10 < max(map(len, shop.memory.keys)) <= zkv_limits.KEY_BYTES_MAX
    longer = namespace._replace(collection=namespace.collection + "c")
    assert refusal(shop, shop.client.create_collection(longer)).code == Code.InvalidNamespace


@pytest.mark.parametrize("database", ["billing:", ":acme", "billing:a:b", "billing:%61", "bil ling:acme"])
def test_other_names_with_a_colon_stay_invalid(database: str) -> None:
    shop = TenantShop()
    assert refusal(shop, shop.client.create_collection(Namespace(database, "c"))).code == Code.InvalidNamespace


def test_the_caches_stay_bounded_over_many_tenants(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CACHED_COLLECTIONS", 5)
    shop = TenantShop()
    state = shop.client._state
    specs = [{"key": {"number": 1}, "name": "number"}]
    for name in map(str, range(20)):
        shop.create(name)
        shop.run(shop.client.declared_indexes(invoices_of(name), specs).build())
        shop.run(shop.client.insert(invoices_of(name), [{"number": 1}]))
        assert len(shop.all(shop.client, invoices_of(name), filter={"number": 1})) == 1
    latest = [invoices_of(str(n)) for n in range(15, 20)]
    assert list(state.catalogue._collections) == list(state.client.declarations) == latest
    assert len(state.client.plans.shapes) == 1
    assert len({id(one.indexes) for one in state.catalogue._collections.values()}) == 1
    assert len(shop.all(shop.client, invoices_of("0"))) == 1


def joining_shop() -> TenantShop:
    shop = warm_shop()
    shop.create("other")
    for database in (APP, ACME, invoices_of("other").database):
        shop.run(shop.client.insert(Namespace(database, "plans"), [{"_id": 7, "of": database}]))
    return shop


def joins(source: Any) -> list[list[dict[str, Any]]]:
    last = [{"$unwind": "$plan"}, {"$replaceWith": "$plan"}]
    graph = {"startWith": "$number", "connectFromField": "next", "connectToField": "_id"}
    inner = [{"$lookup": {"from": source, "pipeline": [], "as": "plan"}}, *last]
    return [
        [{"$lookup": {"from": source, "localField": "number", "foreignField": "_id", "as": "plan"}}, *last],
        [{"$graphLookup": {"from": source, "as": "plan", **graph}}, *last],
        [{"$match": {"_id": 0}}, {"$unionWith": source}],
        [{"$lookup": {"from": "invoices", "pipeline": inner, "as": "plan"}}, *last],
    ]


@pytest.mark.parametrize("place", range(4))
def test_a_join_reaches_the_shared_collection_only_if_it_is_told_to(place: int) -> None:
    shop = joining_shop()

    def found(store: DocumentStore, source: Any, namespace: Namespace = INVOICES) -> Steps[Any]:
        return all_of(store.aggregate(namespace, joins(source)[place]))

    declared = shop.client.joining({"plans": APP, "invoices": ACME}.__getitem__)
    assert shop.run(found(shop.client, "plans")) == [{"_id": 7, "of": ACME}]
    assert shop.run(found(declared, "plans")) == [{"_id": 7, "of": APP}]
    assert shop.run(found(shop.client, {"db": APP, "coll": "plans"})) == [{"_id": 7, "of": APP}]
    for namespace, database in [
        (INVOICES, invoices_of("other").database),
        (INVOICES, "crm"),
        (PLANS, ACME),
        (PLANS, APP),
    ]:
        assert (
            refusal(shop, found(shop.client, {"db": database, "coll": "plans"}, namespace)).code == Code.FailedToParse
        )


def test_a_shared_view_reads_shared_collections_for_a_tenant() -> None:
    shop, view = joining_shop(), Namespace(APP, "offers")
    shop.run(shop.client.create_collection(view, {"viewOn": "none", "pipeline": [{"$unionWith": "plans"}]}))
    declared = shop.client.joining(lambda name: APP if name == "offers" else ACME)
    assert shop.run(all_of(declared.aggregate(INVOICES, joins("offers")[0]))) == [{"_id": 7, "of": APP}]
    assert refusal(shop, all_of(declared.aggregate(view, joins("plans")[2]))).code == Code.OptionNotSupportedOnView


@pytest.mark.parametrize("stage", [lambda target: {"$out": target}, lambda target: {"$merge": {"into": target}}])
def test_results_are_stored_in_the_tenant_or_in_the_database_that_is_named(stage: Any) -> None:
    shop = joining_shop()
    for source, target in [(ACME, ACME), (ACME, APP), (APP, ACME)]:
        given = "copy" if source == target else {"db": target, "coll": "copy"}
        shop.run(all_of(shop.client.aggregate(Namespace(source, "plans"), [stage(given)])))
        assert shop.all(shop.new_client(), Namespace(target, "copy")) == [{"_id": 7, "of": source}]
    with pytest.raises(NoSuchTenant):
        shop.run(all_of(shop.client.aggregate(PLANS, [stage({"db": "billing:absent", "coll": "copy"})])))


def test_what_a_tenant_cannot_have_is_refused() -> None:
    shop = joining_shop()
    store, new, rows = shop.client, Namespace(ACME, "new"), dict(shop.memory.rows)
    for steps in (
        store.create_collection(new, {"viewOn": "invoices"}),
        store.create_collection(new, is_sharded=True),
        store.shard_collection(INVOICES, {"_id": "hashed"}),
    ):
        assert f"the tenant database {ACME} cannot have" in refusal(shop, steps).what
    for source, target in [(INVOICES, Namespace(APP, "new")), (PLANS, new), (INVOICES, invoices_of("other"))]:
        assert "into or out of a tenant" in refusal(shop, store.rename_collection(source, target)).what
    assert shop.memory.rows == rows


def test_a_tenant_has_capped_collections_and_large_documents() -> None:
    shop, log = warm_shop(), Namespace(ACME, "log")
    shop.run(shop.client.create_collection(log, {"capped": True, "size": 4_096, "max": 2}))
    shop.run(shop.client.insert(log, [{"_id": number} for number in (3, 2, 1)]))
    assert shop.all(shop.new_client(), log) == [{"_id": 2}, {"_id": 1}]
    shop.run(shop.client.insert(INVOICES, [large := {"_id": 2, "text": "x" * 3_000_000}]))
    assert shop.all(shop.new_client(), filter={"_id": 2}) == [large]


def test_a_large_collection_of_a_tenant_is_cut(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = TenantShop(CutMemory())
    fill(shop, shop.client)
    shop.run(shop.client.insert(INVOICES, [{"_id": number, "number": 10 + number} for number in range(2, 9)]))
    middle = [key for key in shop.memory.keys if keys.is_in_bucket(key) and keys.kind_of(key) == keys.DOCUMENT][4]
    oversized = [middle]
    monkeypatch.setattr(cut_requests, "keys_to_cut_at", lambda *_: at_once(oversized.copy))
    shop.run(shop.new_client().cut_oversized())
    assert shop.memory.cuts == [middle]
    _, store = shop.block()
    assert shop.run(store.insert(INVOICES, [{"_id": 9, "number": 9}, {"number": 7}]))["n"] == 1
    assert store.cached(INVOICES).has_roots
    assert shop.run(shop.new_client().count(INVOICES)) == len(shop.all(store)) == 9
    assert shop.run(store.validate(INVOICES))["valid"]
    oversized.clear()
    shop.memory.before = lambda request: (
        pytest.fail("names were listed") if getattr(request, "kind", 0) == SCAN else None
    )
    shop.run(shop.client.cut_oversized())
