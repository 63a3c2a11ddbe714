"""A copy that follows the changes shows what queries would have found at its moment (rules 112 to 114)."""

from collections import Counter
from contextlib import suppress
from random import Random
from typing import Any

import pytest

from tests.documents.store.followed_shop import FollowedShop
from tests.documents.store.stepping import Running
from tests.documents.store.tenant_shop import APP, INVOICES, invoices_of
from zkv.core.apps.tasks.tenant_jobs import release_jobs
from zkv.core.apps.tenants.tenant import KnownTenants, Tenant
from zkv.core.client.request import SCAN, Request
from zkv.core.formats import apps, tenants
from zkv.core.shard.commands import Delete, Put
from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.placements import PER_TENANT, record_key
from zkv.documents.store.following.batches import Scope
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.keys import INDEXES
from zkv.errors import HistoryGone, InvalidRequest, NoSuchTenant, Timeout
from zkv.lab.loads.tenants.copy import Copy

ALL, ACME, SHARED = Scope(APP, all_tenants=True), Scope(APP, "acme"), Scope(APP)
PLANS = Namespace(APP, "plans")
PLACEMENTS = {"invoices": True, "notes": True, "plans": False, "prices": False}
TTL = {"key": {"at": 1}, "name": "at", "expireAfterSeconds": 60}
LARGE = "x" * 1_100_000


@pytest.fixture
def shop(monkeypatch: pytest.MonkeyPatch) -> FollowedShop:
    return FollowedShop(monkeypatch)


class Changes:
    """Draws commands on the app. `notes2` and `plans2` are collections that no copy needs."""

    def __init__(self, shop: FollowedShop, rng: Random) -> None:
        self._shop = shop
        self._rng = rng
        longer = (f"acme{number}" for number in range(1_000))
        neighbour = next(name for name in longer if tenants.partition_of(APP, name) == Tenant(APP, "acme").partition)
        self._tenants = ["acme", "acme", neighbour, "Möbel & Co."]

    def make_one(self) -> None:
        rng, tenant = self._rng, self._rng.choice([None, *self._tenants])
        database = APP if tenant is None else tenants.database_of(APP, tenant)
        names = rng.sample(["plans", "prices", "plans2"] if tenant is None else ["invoices", "notes", "notes2"], 2)
        with suppress(DocumentError, NoSuchTenant):
            if tenant is not None and rng.random() < 0.15:
                self._change_tenant(tenant)
            elif rng.random() < 0.25:
                self._change_collection(*[Namespace(database, name) for name in names])
            else:
                self._write(Namespace(database, names[0]))

    def _change_tenant(self, name: str) -> None:
        shop, draw = self._shop, self._rng.random()
        if draw < 0.3 and not shop.memory.pieces:
            shop.restore(self._rng.choice(self._tenants), name)
        elif name not in shop.tenants():
            shop.create(name)
        elif draw < 0.6:
            shop.drop(name)
        else:
            shop.run(release_jobs(Tenant(APP, name), KnownTenants()))

    def _change_collection(self, one: Namespace, other: Namespace) -> None:
        client, draw = self._shop.client, self._rng.randrange(7)
        if draw < 6:
            commands = [
                client.drop_collection(one),
                client.rename_collection(one, other, drop_target=True),
                client.create_indexes(one, [TTL]),
                client.drop_indexes(one, "*"),
                client.collect_garbage(),
                client.create_collection(one, is_sharded=one.database == APP),
            ]
            self._shop.run(commands[draw])
        elif (collection := self._shop.run(client.current(one))) is not None:
            self._shop.run(client._state.catalogue.add_roots(collection))

    def _write(self, namespace: Namespace) -> None:
        rng, client = self._rng, self._shop.client
        if rng.random() < 0.2:
            self._shop.run(client.delete(namespace, [{"q": {"_id": rng.randrange(6)}, "limit": 1}]))
            return
        value = {"v": rng.random(), "text": LARGE if rng.random() < 0.02 else ""}
        updates = [{"q": {"_id": number}, "u": value, "upsert": True} for number in rng.sample(range(6), 3)]
        self._shop.run(client.update(namespace, updates[: 1 if value["text"] else 3]))


def sorted_documents(copy: Copy, name: str) -> dict[str | None, list[Any]]:
    return {tenant: sorted(some, key=lambda one: one["_id"]) for tenant, some in copy.documents(name).items()}


def check_history(seed: int, shop: FollowedShop) -> None:
    """Commands run between the requests of the copy. Its steps fail or are abandoned, and it changes its needs."""
    rng, scope = Random(seed), [ALL, ACME, ALL, SHARED, ALL._replace(with_copies=True)][seed % 5]
    changes, copy = Changes(shop, rng), shop.new_copy(scope)
    names: dict[str, bool] = {}
    expected: list[Any] = []
    shop.backlog_share = rng.choice([0, 0.4])

    def note_cut() -> None:
        expected[:] = shop.found(scope, names), shop.covered(scope)

    shop.at_cut = note_cut
    for _ in range(15):
        changes.make_one()
    for _ in range(12):
        name = rng.choice([name for name, per_tenant in PLACEMENTS.items() if scope != SHARED or not per_tenant])
        if rng.random() < 0.2:
            copy.release(name)
        copy.source.need(name, per_tenant=names.setdefault(name, PLACEMENTS[name]))
        for _ in range(rng.choice([0, 1, 8])):
            changes.make_one()
        shop.dropped_changes = len(shop.memory.changes) if rng.random() < 0.05 else 0
        expected.clear()
        running, left = Running(shop, copy.refresh()), 12
        while not running.advance(1).is_done and rng.random() < 0.99:
            if left and rng.random() < 0.3:
                left -= 1
                changes.make_one()
        if running.is_done:
            found, records = expected
            assert {name: sorted_documents(copy, name) for name in names} == found
            assert copy.tenants == {name: one.holds_jobs for name, one in records.items() if scope.all_tenants}
            assert running.outcome.tenant_id == (records["acme"].id if scope == ACME and "acme" in records else "")


@pytest.mark.rule(112, 113, cases=["seeds0", "seeds1"])
@pytest.mark.parametrize(
    "seeds",
    [
        range(1),
        pytest.param(range(1, 15), marks=pytest.mark.slow),
        pytest.param(range(15, 300), marks=pytest.mark.slow),
    ],
)
def test_a_copy_equals_the_collections_at_its_moment(seeds: range, monkeypatch: pytest.MonkeyPatch) -> None:
    for seed in seeds:
        monkeypatch.setattr(limits, "COPY_BATCH_ROWS", Random(seed).choice([1, 4, 10_000]))
        monkeypatch.setattr(limits, "PAGE_ROWS", Random(-seed).choice([1, 2, 1_000]))
        try:
            check_history(seed, FollowedShop(monkeypatch))
        except AssertionError as error:
            raise AssertionError(f"seed {seed}") from error


def requests_of(shop: FollowedShop, copy: Copy) -> tuple[int, int]:
    """Refresh the copy, and return its round trips and its scans."""
    kinds, trips = Counter[object](), 0
    shop.memory.before = lambda request: kinds.update([getattr(request, "kind", None)])
    running = Running(shop, copy.refresh())
    while not running.advance(1).is_done:
        trips += 1
    return trips, kinds[SCAN]


def test_a_load_of_many_tenants_needs_few_round_trips_and_a_refresh_one(shop: FollowedShop) -> None:
    for name in map(str, range(200)):
        shop.create(name)
        shop.run(shop.client.insert(invoices_of(name), [{"_id": 1}]))
    copy = shop.new_copy(ALL, invoices=True)
    trips, scans = requests_of(shop, copy)
    assert (trips <= 12, scans, len(copy.documents("invoices"))) == (True, apps.PARTITIONS + 200, 200)
    assert requests_of(shop, copy) == (1, 0)
    shop.run(shop.client.insert(invoices_of("7"), [{"_id": 2}]))
    assert requests_of(shop, copy) == (1, 0)
    assert copy.documents("invoices")["7"] == [{"_id": 1}, {"_id": 2}]


@pytest.mark.rule(113)
def test_a_report_ends_while_a_tenant_is_created_before_each_of_its_requests(shop: FollowedShop) -> None:
    copy = shop.new_copy(ALL, invoices=True)
    running = Running(shop, copy.refresh())
    for name in map(str, range(30)):
        if running.advance(1).is_done:
            break
        shop.create(name)
        shop.run(shop.client.insert(invoices_of(name), [{"_id": name}]))
    assert running.is_done
    assert all(some == [{"_id": name}] for name, some in copy.documents("invoices").items())
    assert copy.documents("invoices").keys() == copy.tenants.keys() - {"acme"} != set()


@pytest.mark.rule(112)
def test_a_load_reads_changes_between_its_batches_and_repeats_no_page_after_errors(
    shop: FollowedShop, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.run(shop.client.insert(INVOICES, [{"_id": number} for number in range(20)]))
    monkeypatch.setattr(limits, "COPY_BATCH_ROWS", 2)
    monkeypatch.setattr(limits, "PAGE_ROWS", 2)
    copy, scans, moment = shop.new_copy(ACME, invoices=True), list[object](), None

    def fail_each_second_scan(request: Request[Any]) -> None:
        if getattr(request, "kind", None) == SCAN and (scans.append(request) or len(scans) % 2):
            raise Timeout("no reply")

    shop.memory.before = fail_each_second_scan
    while moment is None:
        with suppress(Timeout):
            moment = copy.apply(shop.run(copy.source.next_batch()))
            shop.dropped_changes = len(shop.memory.changes)
            shop.memory.ask(requests.write([Put(b"other/", b"")]))
    assert (len(copy.documents("invoices")["acme"]), len(scans) <= 22) == (20, True)


def test_an_unconfirmed_batch_comes_again_without_its_old_moment(shop: FollowedShop) -> None:
    shop.run(shop.client.insert(INVOICES, [{"_id": 1}]))
    copy = shop.new_copy(ACME, invoices=True)
    batch = shop.run(copy.source.next_batch())
    assert shop.run(copy.source.next_batch()) == batch
    shop.run(shop.client.insert(INVOICES, [{"_id": 2}]))
    shop.run(copy.refresh())
    assert copy.documents("invoices") == {"acme": [{"_id": 1}, {"_id": 2}]}


@pytest.mark.rule(114)
def test_only_a_change_of_expiry_replaces_a_part(shop: FollowedShop) -> None:
    shop.run(shop.client.insert(INVOICES, [{"_id": 1}]))
    copy = shop.new_copy(ACME, invoices=True)
    shop.run(copy.refresh())
    shop.run(shop.client.create_indexes(INVOICES, [{"key": {"number": 1}, "name": "number"}]))
    assert requests_of(shop, copy) == (1, 0)
    shop.run(shop.client.create_indexes(INVOICES, [TTL]))
    copy.source.begin()
    batch = shop.run(copy.source.next_batch())
    assert [[one.name for one in part.collection.indexes] for part in batch.forgotten] == [[]]
    assert [[one.name for one in rows.part.collection.indexes] for rows in batch.rows] == [["number", "at"]]


def test_the_time_of_day_of_a_moment_precedes_its_cut(shop: FollowedShop) -> None:
    copy = shop.new_copy(ACME, invoices=True)
    shop.run(copy.refresh())
    shop.wait(1)
    began_ms, shop.at_cut = shop.now_ms, lambda: shop.wait(1)
    assert shop.run(copy.refresh()).now_ms == began_ms


def test_a_use_of_a_name_keeps_to_its_tenant(shop: FollowedShop) -> None:
    copy, use = shop.new_copy(ACME, invoices=True), Tenant(APP, "acme")
    shop.run(copy.refresh()).bind(use)
    shop.drop("acme")
    with pytest.raises(NoSuchTenant, match="has no tenant"):
        shop.run(copy.refresh()).bind(Tenant(APP, "acme"))
    shop.create("acme")
    with pytest.raises(NoSuchTenant, match="dropped or restored"):
        shop.run(copy.refresh()).bind(use)


def test_a_shared_name_is_refused_once_the_tenants_have_it(shop: FollowedShop) -> None:
    shop.run(shop.client.insert(PLANS, [{"_id": 1}]))
    copy = shop.new_copy(SHARED, plans=False)
    shop.run(copy.refresh())
    shop.memory.ask(requests.write([Put(record_key(*PLANS), PER_TENANT)]))
    for _ in range(2):
        with pytest.raises(InvalidRequest, match="is per_tenant"):
            shop.run(copy.refresh())
    copy.release("plans")
    shop.run(copy.refresh())


def test_a_view_is_refused(shop: FollowedShop) -> None:
    shop.run(shop.client.create_collection(PLANS, {"viewOn": "prices", "pipeline": []}))
    with pytest.raises(InvalidRequest, match="is a view"):
        shop.run(shop.new_copy(SHARED, plans=False).refresh())


@pytest.mark.parametrize("lost", ["index row", "pieces"])
def test_a_collection_that_lacks_rows_is_refused_until_it_has_them(shop: FollowedShop, lost: str) -> None:
    shop.run(shop.client.insert(INVOICES, [{"_id": 1, "text": LARGE}]))
    key, pieces = shop.run(shop.client.current(INVOICES)).roots[0] + INDEXES, shop.memory.pieces
    row, copy = shop.memory.rows[key], shop.new_copy(ACME, invoices=True)
    if lost == "pieces":
        shop.memory.pieces = {}
    else:
        shop.memory.ask(requests.write([Delete(key)]))
    with pytest.raises(DocumentError, match="are missing"):
        shop.run(copy.refresh())
    shop.memory.pieces = pieces
    shop.memory.store(key, row)
    shop.run(copy.refresh())
    assert copy.documents("invoices") == {"acme": [{"_id": 1, "text": LARGE}]}


def test_a_report_raises_if_each_load_loses_its_changes(shop: FollowedShop) -> None:
    copy = shop.new_copy(ACME, invoices=True)
    shop.dropped_changes = 1_000
    with pytest.raises(HistoryGone):
        shop.run(copy.refresh())
    shop.dropped_changes = 0
    assert shop.run(copy.refresh()).tenant_id


def test_without_a_table_the_collections_are_empty(shop: FollowedShop) -> None:
    shop.run(shop.client.insert(PLANS, [{"_id": 1}]))
    copy = shop.new_copy(SHARED, plans=False)
    for has_table, expected in [(True, {None: [{"_id": 1}]}), (False, {}), (True, {None: [{"_id": 1}]})]:
        shop.memory.has_table = has_table
        shop.run(copy.refresh())
        assert copy.documents("plans") == expected
