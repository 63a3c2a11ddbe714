"""One commit shows a restored tenant, and a restore that stops leaves only garbage (rule 107)."""

from collections.abc import Iterator
from itertools import count

import pytest

from tests.documents.store.stepping import Running, at_each_step
from tests.documents.store.stepping import restore as replace_rows
from tests.documents.store.tenant_shop import APP, INVOICES, TenantShop, invoices_of
from zkv.backup.format import Content, Rows
from zkv.backup.tenant_saving import save_tenant
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import apps, tenants, upkeep
from zkv.core.shard.commands import Put
from zkv.documents.store.layout import keys as k
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.collection_restores import SavedCatalogue
from zkv.documents.store.operations.restores import SavedRow, is_restored_last, restore_catalogue
from zkv.documents.store.operations.tenant_drops import delete_remains, remove
from zkv.documents.store.operations.tenant_restores import TenantRestore
from zkv.errors import NoSuchTenant, NotPossible, TableExists

pytestmark = pytest.mark.rule(107)

ALL = {"q": {}, "limit": 0}
NOTES = INVOICES._replace(collection="notes")
NEWER = INVOICES._replace(collection="newer")
SAVED = {"invoices": [{"_id": 1, "number": 1}, {"_id": 2, "number": 2}], "notes": [{"_id": "saved"}]}
PRESENT = {"invoices": [{"_id": 3, "number": 1}], "newer": [{"_id": "newer"}], "notes": [{"_id": "saved"}]}


class Case(TenantShop):
    """`rows` is a backup in which acme has SAVED. Now it has PRESENT."""

    def __init__(self) -> None:
        super().__init__()
        self.create("other")
        self.run(self.client.insert(invoices_of("other"), [{"_id": "other"}]))
        self.run(self.client.create_indexes(INVOICES, [{"key": {"number": 1}, "unique": True}]))
        self.run(self.client.insert(INVOICES, SAVED["invoices"]))
        self.run(self.client.insert(NOTES, SAVED["notes"]))
        catalogue = self.client._state.catalogue
        assert self.run(catalogue.add_roots(self.run(catalogue.current(NOTES))))
        self.whole = dict(self.memory.rows)
        self.rows = self.exported()
        self.run(self.client.delete(INVOICES, [ALL]))
        self.run(self.client.insert(INVOICES, PRESENT["invoices"]))
        self.run(self.client.insert(NEWER, PRESENT["newer"]))

    def exported(self, name: str = "acme") -> list[tuple[bytes, bytes]]:
        pieces: list[Content] = []
        self.run(save_tenant(Tenant(APP, name), pieces.append))
        return [(row.key, row.value) for piece in pieces if isinstance(piece, Rows) for row in piece.rows]

    def new_restore(self, name: str = "acme") -> TenantRestore:
        catalogue = SavedCatalogue()
        catalogue.add(reversed(self.rows))
        around = Surroundings(lambda: self.now_ms, self.random.random, self.random.randbytes)
        return TenantRestore(self.new_client().loading(APP, around), catalogue.find_tenant(APP, "acme"), name)

    def load(self, restore: TenantRestore) -> Steps[None]:
        yield from restore.begin()
        for key, value in self.rows:
            if (new := restore.new_key(key)) is not None:
                yield requests.write([Put(new, value)])

    def restored(self, restore: TenantRestore) -> Steps[bool]:
        yield from self.load(restore)
        return (yield from restore.finish(replaces=True))

    def content(self, name: str = "acme") -> dict[str, list]:
        """What the client with its cache finds. All collections must be valid."""
        names = [one.namespace for one in self.run(self.client.collections(tenants.database_of(APP, name)))]
        assert all(self.run(self.client.validate(one))["errors"] == [] for one in names)
        return {one.collection: self.all(self.client, one) for one in names}

    def sweep(self) -> None:
        for partition in apps.partitions(APP):
            for key in [key for key in self.memory.keys if key.startswith(upkeep.prefix(partition, upkeep.WORK))]:
                self.run(delete_remains(partition, tenants.id_in(upkeep.subject_of(partition, key))))

    def expire_lease(self) -> None:
        for key in [key for key in self.memory.keys if key.startswith(upkeep.lease_key(APP))]:
            self.memory.store(key, None)

    def ids_with_documents(self) -> set[str]:
        return {tenants.id_in(key) for key in self.memory.keys if k.is_in_bucket(key) and k.kind_of(key) == k.DOCUMENT}


def at_each_request() -> Iterator[tuple[Case, TenantRestore, Running]]:
    for requests_sent in count():
        case = Case()
        restore = case.new_restore()
        running = Running(case, case.restored(restore)).advance(requests_sent)
        yield case, restore, running
        if running.is_done:
            return


def test_a_drop_that_a_restore_overtakes_drops_the_restored_tenant() -> None:
    for case, dropping in at_each_step(Case, lambda _: remove(Tenant(APP, "acme"))):
        case.run(case.restored(case.new_restore()))
        assert dropping.finish()


def test_killed_restore_leaves_the_old_tenant_or_the_saved_one() -> None:
    seen = []
    for case, _, _ in at_each_request():
        seen.append(case.content())
        case.expire_lease()
        case.sweep()
        assert seen[-1] in (PRESENT, SAVED)
        assert (case.content(), case.content("other")) == (seen[-1], {"invoices": [{"_id": "other"}]})
        assert len(case.ids_with_documents()) == 2
    assert (seen[0], seen[-1]) == (PRESENT, SAVED)


def test_abandoning_spares_a_switch_that_has_committed() -> None:
    for case, restore, _ in at_each_request():
        before = case.content()
        case.run(restore.abandon())
        case.sweep()
        assert case.content() == before


def test_restore_whose_lease_has_expired_replaces_nothing() -> None:
    case = Case()
    case.run(case.load(restore := case.new_restore()))
    case.sweep()
    assert len(case.ids_with_documents()) == 3
    switching = Running(case, restore.finish(replaces=True)).advance(2)  # it has read its mark
    case.expire_lease()
    case.sweep()
    with pytest.raises(NotPossible, match="silent for too long"):
        switching.finish()
    assert (case.content(), len(case.ids_with_documents())) == (PRESENT, 2)


def test_collection_that_is_created_during_the_switch_is_dropped_too() -> None:
    case = Case()
    case.run(case.load(restore := case.new_restore()))
    switching = Running(case, restore.finish(replaces=True)).advance(3)  # it has listed the collections
    case.run(case.client.insert(INVOICES._replace(collection="late"), [{}]))
    switching.finish()
    assert case.content() == SAVED


def test_late_writer_of_the_replaced_tenant_is_refused() -> None:
    case = Case()
    _, late = case.block()
    assert case.all(late) == PRESENT["invoices"]
    case.run(case.restored(case.new_restore()))
    with pytest.raises(NoSuchTenant, match="dropped or restored"):
        case.run(late.insert(INVOICES, [{"number": 9}]))
    assert case.content() == SAVED
    assert case.run(case.client.insert(INVOICES, [{"number": 1}]))["writeErrors"][0]["code"] == 11000


def test_tenant_that_was_created_meanwhile_is_replaced_only_on_request() -> None:
    case = Case()
    case.run(case.load(restore := case.new_restore("copy")))
    case.create("copy")
    with pytest.raises(TableExists, match="has a tenant 'copy' already"):
        case.run(restore.finish(replaces=False))
    case.run(restore.abandon())
    assert (case.content("copy"), len(case.ids_with_documents())) == ({}, 2)


def test_only_the_tenant_in_its_own_place_runs_its_jobs() -> None:
    case = Case()
    holds = [case.run(case.restored(case.new_restore(name))) for name in ("acme", "acme", "copy")]
    assert holds == [False, False, True]
    assert case.content("copy") == SAVED
    case.drop("acme")
    assert [case.run(case.restored(case.new_restore())) for _ in range(2)] == [True, True]
    case.drop("acme")
    case.wait(1)
    case.create("acme")  # as in another cluster
    assert case.run(case.restored(case.new_restore()))


def test_export_has_only_the_present_rows_of_its_tenant() -> None:
    case = Case()
    partition = tenants.partition_of(APP, "acme")
    case.create(neighbour := next(f"acme{n}" for n in count() if tenants.partition_of(APP, f"acme{n}") == partition))
    case.run(case.client.insert(invoices_of(neighbour), [{"_id": "neighbour"}]))
    case.run(case.client.update(NEWER, [{"q": {}, "u": {"$set": {"secret": 1}}}]))
    case.run(case.client.delete(NEWER, [ALL]))
    exported = b"".join(key + value for key, value in case.exported())
    assert [word for word in (b"saved", b"neighbour", neighbour.encode(), b"secret") if word in exported] == [b"saved"]
    with pytest.raises(NoSuchTenant):
        case.exported("unknown")


@pytest.mark.parametrize("has_namesake", [False, True])
def test_whole_restore_shows_a_tenant_with_its_collections_unless_it_has_a_namesake(has_namesake: bool) -> None:
    case = Case()
    replace_rows(case, {key: row for key, row in case.whole.items() if not is_restored_last(k.TABLE, key)})
    with pytest.raises(NoSuchTenant):
        case.content()
    saved_ids, expected = case.ids_with_documents(), SAVED
    if has_namesake:
        case.create("acme")
        case.run(case.client.insert(INVOICES, [{"_id": "during the restore"}]))
        expected = case.content()
    last = [SavedRow(key, value) for key, (_, value) in case.whole.items() if is_restored_last(k.TABLE, key)]
    for _ in range(2):
        _, left_out = case.run(restore_catalogue(last, case.environment))
        case.sweep()
        assert (case.content(), [one.name for one in left_out]) == (expected, ["acme"] * has_namesake)
        assert len(set(saved_ids) - set(case.ids_with_documents())) == has_namesake


def test_restored_documents_are_due_for_expiry() -> None:
    case = Case()
    case.run(case.client.create_indexes(NEWER, [{"key": {"at": 1}, "expireAfterSeconds": 1}]))
    case.rows = case.exported()
    case.run(case.restored(case.new_restore("copy")))
    prefix = upkeep.prefix(tenants.partition_of(APP, "copy"), upkeep.EXPIRY)
    assert [value for key, (_, value) in case.memory.rows.items() if key.startswith(prefix)] == [b"billing:copy\0newer"]
