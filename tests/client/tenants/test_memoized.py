"""Cached functions that are `per_tenant`, and shared ones that a tenant calls."""

import asyncio
import inspect
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from threading import Event

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv import limits
from zkv.client.runners import run
from zkv.client.tenants.context import current_tenant
from zkv.core.apps.memoize.deletion import drop_results_of_tenant
from zkv.core.apps.memoize.groupings import is_grouping_key
from zkv.core.client.request import AdminRequest, CommitRequest
from zkv.core.formats import apps, tenants

cluster = pytest.mark.cluster
GROUPS = pytest.mark.parametrize("group", [None, "user"])


def counting(app, **options):
    """A function whose result shows its tenant, and when it was computed."""
    calls = count(1)

    @app.memoize(ttl_s=600, name="page", per_tenant=True, **options)
    def page(user: str = "ada") -> str:
        return f"{current_tenant('billing', '').name}{next(calls)}"

    return page


def in_each(app, call):
    found = []
    for name in "ab":
        with app.tenant(name):
            found.append(call())
    return found


def prefix_of(app, name):
    record = tenants.decode_record(app.client.get(tenants.row_key("billing", name), table=apps.TABLE))
    return tenants.data_prefix(tenants.partition_of("billing", name), record.id)


def replace(client, name):
    """Another process drops a tenant, and creates one with its name."""
    other = client.app("billing").tenants
    assert other.drop(name)
    assert other.create(name)


@pytest.fixture
def sent(app, monkeypatch):
    """The requests of the app's client. It answers an AdminRequest for the shard map by itself."""
    requests = []

    def noting(original):
        return lambda request, *args, **options: requests.append(request) or original(request, *args, **options)

    monkeypatch.setattr(app.client, "_call", noting(app.client._call))
    monkeypatch.setattr(app.client, "ask", noting(app.client.ask))
    return requests


@pytest.mark.parametrize("kind", [zkv.App, zkv.AsyncApp])
def test_each_use_needs_a_tenant(kind):
    async def later(user: str) -> int: ...

    decorate = kind("billing").memoize(ttl_s=60, name="page", per_tenant=True, group="user")
    page = decorate(later if kind is zkv.AsyncApp else lambda user: 1)
    for use in page, page.invalidate, page.invalidate_group, lambda _: page.invalidate_all():
        with pytest.raises(zkv.InvalidRequest, match="page of app billing is per_tenant, but no tenant is set"):
            use("ada")
    assert list(inspect.signature(page).parameters) == ["user"]


def test_a_name_is_refused_if_it_is_too_long_for_a_tenant():
    app, name = zkv.App("billing"), "x" * (limits.KEY_BYTES_MAX - 60)
    app.memoize(ttl_s=60, name=name)(lambda: 1)
    with pytest.raises(zkv.TooLarge):
        app.memoize(ttl_s=60, name=name, per_tenant=True)(lambda: 1)


@cluster
@pytest.mark.parametrize(
    ("group", "invalidate"),
    [
        (None, lambda page: page.invalidate("ada")),
        (None, lambda page: page.invalidate_all()),
        ("user", lambda page: page.invalidate()),
        ("user", lambda page: page.invalidate_group("ada")),
        ("user", lambda page: page.invalidate_all()),
    ],
)
def test_results_and_invalidations_stay_in_their_tenant(app, group, invalidate):
    page = counting(app, group=group)
    assert in_each(app, page) == in_each(app, page) == ["a1", "b2"]
    with app.tenant("a"):
        invalidate(page)
    assert in_each(app, page) == ["a3", "b2"]
    if group:
        with app.tenant("b"):
            app.transact(lambda txn: invalidate(page.within(txn)))
        assert in_each(app, page) == ["a3", "b4"]
    with app.tenant("c"):
        for use in page, lambda: invalidate(page), lambda: app.transact(lambda txn: page.within(txn).invalidate()):
            with pytest.raises(zkv.NoSuchTenant):
                use()
    shared = app.client.scan(prefix=apps.results_prefix("billing"), table=apps.TABLE)
    assert [key for key, _ in shared if not is_grouping_key(key)] == []


@cluster
def test_a_migration_can_drop_the_results_of_one_tenant(app):
    page = counting(app, group="user")
    in_each(app, page)
    run(app.client.ask, drop_results_of_tenant(prefix_of(app, "b")))
    assert in_each(app, page) == ["a1", "b3"]


@cluster
@GROUPS
def test_a_warm_hit_and_a_warm_order_are_one_request(app, sent, group):
    page, invoices = counting(app, group=group), app.collection("invoices", per_tenant=True)

    @app.task(per_tenant=True)
    def send() -> None: ...

    def order(txn):
        invoices.within(txn).insert_one({})
        send.within(txn).enqueue()
        page.within(txn).invalidate()

    for _ in range(3):
        with app.tenant("a"):
            page()
            sent.clear()
            page()
            assert len(sent) == 1
            app.transact(order)
    assert [type(one) for one in sent[1:] if not isinstance(one, AdminRequest)] == [CommitRequest]


@cluster
def test_a_transaction_invalidates_in_the_tenant_of_within(app, zkv_client):
    page = counting(app)
    in_each(app, page)
    cold = zkv_client.app("billing")
    with zkv_client.transaction() as txn:
        with app.tenant("a"):
            joined = counting(cold).within(txn)
        with app.tenant("b"):
            joined.invalidate()
    assert in_each(app, page) == ["a3", "b2"]

    def sign_up(txn):
        app.tenants.within(txn).create("c")
        page.within(txn).invalidate()

    with app.tenant("c"):
        app.transact(sign_up)
        assert page() == "c4"


@pytest.mark.rule(109)
@cluster
@GROUPS
@pytest.mark.parametrize("cache", [0, 1_000_000])
def test_the_result_of_a_dropped_tenant_is_never_returned(app, zkv_client, group, cache):
    reader = zkv.App("billing", cache=cache)
    page = counting(reader, group=group)
    with app.tenant("a"):
        assert [page(), page()] == ["a1", "a1"]
        wait_until(lambda: page() == "a1" and (not cache or reader.client.cache_statistics().hits), "a hit")
        zkv_client.delete(tenants.row_key("billing", "a"), table=apps.TABLE)  # the result stays, as garbage does
        with pytest.raises(zkv.NoSuchTenant, match="has no tenant"):
            page()
        app.tenants.create("a")
        with pytest.raises(zkv.NoSuchTenant, match="dropped or restored"):
            page()
    with app.tenant("a"):
        assert page() == "a2"
    reader.client.close()


@cluster
@pytest.mark.parametrize("in_transaction", [False, True])
def test_an_invalidation_reaches_the_new_tenant_of_a_name(app, zkv_client, in_transaction):
    page, other = counting(app), counting(zkv_client.app("billing"))
    in_each(app, page)
    replace(zkv_client, "a")
    with app.tenant("a"):
        before = other()
    with app.tenant("a"):
        app.transact(lambda txn: page.within(txn).invalidate()) if in_transaction else page.invalidate()
        assert other() != before


@pytest.mark.rule(109)
@cluster
def test_a_late_computation_stores_nothing(app):
    @app.memoize(ttl_s=600, name="slow", per_tenant=True)
    def slow() -> str:
        app.client.delete(tenants.row_key("billing", "a"), table=apps.TABLE)  # the claim stays, as garbage does
        return "secret"

    prefix = prefix_of(app, "a")
    with app.tenant("a"), pytest.raises(zkv.NoSuchTenant):
        slow()
    assert list(app.client.scan(prefix=prefix, table=apps.TABLE)) == []


@cluster
def test_a_change_of_the_tenant_row_loses_no_result(app):
    key, calls = tenants.row_key("billing", "a"), []

    @app.memoize(ttl_s=600, name="large", per_tenant=True)
    def large(rewrites: bool) -> str:
        calls.append(rewrites and app.client.put(key, app.client.get(key, table=apps.TABLE), table=apps.TABLE))
        return "x" * 2 * limits.VALUE_BYTES_MAX

    with app.tenant("a"):
        assert len({large(False), large(True), large(False), large(True)}) == 1
    assert len(calls) == 2


@cluster
def test_a_computation_delays_only_the_callers_of_its_tenant(app):
    began, may_end, calls = Event(), Event(), []

    @app.memoize(ttl_s=600, name="slow", per_tenant=True, lease_s=60)
    def slow() -> str:
        calls.append(name := current_tenant("billing", "").name)
        began.set()
        assert name == "b" or may_end.wait(30)
        return name

    def call(name):
        with app.tenant(name):
            return slow()

    with ThreadPoolExecutor(2) as threads:
        waiting = threads.map(call, "aa")
        assert began.wait(30)
        assert call("b") == "b"
        may_end.set()
        assert (list(waiting), calls) == (["a", "a"], ["a", "b"])


@cluster
def test_a_shared_function_runs_without_a_tenant(app, zkv_client):
    invoices, other = app.collection("invoices", per_tenant=True), zkv_client.app("other")

    def total(tenant: str = "") -> int:
        if not tenant:
            return invoices.count_documents({})
        with app.tenant(tenant):
            return invoices.count_documents({})

    owners = app, other, zkv_client.table("default", codec="json")
    shared = [owner.memoize(ttl_s=60, name="total")(total) for owner in owners]
    other.tenants.create("a")
    with app.tenant("a"), other.tenant("a"):
        invoices.insert_one({})
        for function in *shared, other.memoize(ttl_s=60, name="total", per_tenant=True)(total):
            with pytest.raises(zkv.InvalidRequest, match="no tenant is set"):
                function()
            assert (function("a"), function("b"), invoices.count_documents({})) == (1, 0, 1)


@cluster
@GROUPS
def test_an_awaitable_keeps_its_tenant(app, zkv_client, group):
    calls = count(1)

    async def compute(user: str = "ada") -> str:
        await asyncio.sleep(0)
        return f"{current_tenant('billing', '').name}{next(calls)}"

    page = app.aio.memoize(ttl_s=600, name="page", per_tenant=True, group=group)(compute)
    shared = app.aio.memoize(ttl_s=600, name="page")(compute)

    async def pages():
        return [await one for one in in_each(app, page)]

    async def invalidate(txn):
        page.within(txn).invalidate()

    async def main():
        assert await pages() == await pages() == ["a1", "b2"]
        with app.tenant("a"):
            one, every = page.invalidate(), page.invalidate_all()
        with app.tenant("b"):
            await one
            assert await pages() == ["a3", "b2"]
            await every
            await app.aio.transact(invalidate)
            with pytest.raises(zkv.InvalidRequest, match="no tenant is set"):
                await shared()
        assert await pages() == ["a4", "b5"]
        replace(zkv_client, "a")
        assert await pages() == ["a6", "b5"]
        await app.aio.client.close()

    asyncio.run(main())


@cluster
@GROUPS
def test_all_tenants_are_invalidated_only_on_request(app, group):
    async def compute(user: str = "ada") -> str: ...

    async def invalidate():
        await app.aio.memoize(ttl_s=600, name="page", per_tenant=True, group=group)(compute).invalidate_all(
            all_tenants=True
        )
        await app.aio.client.close()

    page = counting(app, group=group)
    in_each(app, page)
    for options in {}, {"all_tenants": False}, {"all_tenants": "no"}:
        with pytest.raises(zkv.InvalidRequest, match="all_tenants"):
            page.invalidate_all(**options)
    assert in_each(app, page) == ["a1", "b2"]
    with app.tenant("a"):
        page.invalidate_all(all_tenants=True)
    assert in_each(app, page) == ["a3", "b4"]
    asyncio.run(invalidate())
    assert in_each(app, page) == ["a5", "b6"]


@cluster
def test_a_shared_result_ends_with_the_tenant_whose_data_it_has_used(app, zkv_client):
    invoices, page, runs = app.collection("invoices", per_tenant=True), counting(app), count()
    reads = [
        lambda: invoices.count_documents({}),
        lambda: invoices.count_documents({"paid": True}),
        lambda: invoices.find_one({"_id": 1}),
        lambda: invoices.find_one({"_id": 2}),
        lambda: list(invoices.find()),
        lambda: list(invoices.aggregate([{"$group": {"_id": None}}])),
        lambda: invoices.distinct("_id"),
        lambda: app.transact(lambda txn: invoices.within(txn).find_one({"_id": 1})),
        app.collection("empty", per_tenant=True).find_one,
        lambda: zkv_client.documents(f"billing:{current_tenant('billing', '').name}").invoices.find_one({"_id": 1}),
        page,
    ]

    @app.memoize(ttl_s=600, name="summary")
    def summary(tenant: str, number: int) -> int:
        with app.tenant(tenant):
            reads[number]()
        return next(runs)

    def summaries(tenant):
        return [summary(tenant, number) for number in range(len(reads))]

    in_each(app, lambda: [invoices.insert_one({"_id": 1}), *[read() for read in reads]])
    dropped, kept = summaries("a"), summaries("b")
    assert summaries("a") == dropped
    replace(zkv_client, "a")
    assert (set(summaries("a")) & set(dropped), summaries("b")) == (set(), kept)


@cluster
@GROUPS
def test_an_invalidation_reaches_the_results_of_other_tenants(app, group):
    page, runs = counting(app, group=group), count(1)

    @app.memoize(ttl_s=600, name="borrowed", per_tenant=True)
    def borrowed() -> str:
        with app.tenant("a"):
            return f"{page()}.{next(runs)}"

    assert in_each(app, borrowed) == in_each(app, borrowed) == ["a1.1", "a1.2"]
    with app.tenant("a"):
        page.invalidate()
    assert in_each(app, borrowed) == ["a2.3", "a2.4"]


@cluster
def test_the_own_tenant_is_no_source(app, sent):
    invoices = app.collection("invoices", per_tenant=True)
    total = app.memoize(ttl_s=600, name="total", per_tenant=True)(lambda: invoices.count_documents({}))
    with app.tenant("a"):
        total()
        sent.clear()
        total()
    assert len(sent) == 1
