"""A copy answers only for the present collection of a name, with its present indexes (rule 117)."""

from threading import RLock

import pytest
from bson.datetime_ms import DatetimeMS

from tests.documents.store.copies.both_ways import MIB
from tests.documents.store.copies.items import ALL, ITEMS, Items
from tests.documents.store.tenant_shop import APP, INVOICES, TenantShop
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.shard.commands import Put
from zkv.documents.errors import DocumentError
from zkv.documents.store.copies.pool import Copies, Pool
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.layout import requests
from zkv.documents.store.operations.collection_restores import SavedCatalogue
from zkv.errors import NoSuchTenant

pytestmark = pytest.mark.rule(117)


def drop(items):
    items.shop.run(items.shop.client.drop_collection(ITEMS))


def rename(items):
    items.shop.run(items.shop.client.rename_collection(ITEMS, ITEMS._replace(collection="former")))


@pytest.mark.parametrize("remove", [drop, rename])
@pytest.mark.parametrize("reads_between", [False, True])
def test_a_name_gets_another_collection(remove, reads_between):
    items = Items().warm()
    remove(items)
    if reads_between:
        assert [items.count(), items.count(), items.copies] == [0, 0, []]
    items.add(3)
    assert [items.count(), items.warm().count(), len(items.copies)] == [3, 3, 1]


def test_a_restore_replaces_the_copy():
    items, catalogue = Items(), SavedCatalogue()
    shop, saved = items.shop, {key: value for key, (_, value) in items.shop.memory.rows.items()}
    catalogue.add(saved.items())
    items.add(2)
    assert items.warm().count() == 12
    restore = shop.client.restore_of(catalogue.find(ITEMS), ITEMS)
    shop.run(restore.begin())
    shop.memory.ask(requests.write([Put(new, value) for key, value in saved.items() if (new := restore.new_key(key))]))
    assert items.count() == 12
    shop.run(restore.finish(replaces=True))
    assert [items.count(), items.warm().count()] == [10, 10]


def test_a_new_index_takes_effect_at_the_next_call_and_keeps_the_copy():
    def search():
        return items.copied.items.count_documents({"$text": {"$search": "red"}})

    items = Items().warm()
    copies = items.copies
    items.usual.items.update_one({"_id": 0}, {"$set": {"words": "red", "until": DatetimeMS(0)}})
    items.usual.items.create_index("until", expireAfterSeconds=0)
    assert [items.count(), items.warm().count(), items.copies] == [9, 9, copies]
    items.usual.items.drop_index("until_1")
    items.usual.items.create_index([("words", "text")])
    assert items.warm(call=search).count() == 10
    items.usual.items.drop_index("words_text")
    with pytest.raises(DocumentError, match="text index"):
        search()


def test_each_call_binds_its_tenant():
    def count(tenant):
        return shop.run(store.in_tenant(tenant).count(INVOICES, ALL))

    def fill(count):
        shop.run(shop.new_client().insert(INVOICES, [{"n": n} for n in range(count)]))

    shop, pool = TenantShop(), Pool(MIB, RLock(), is_eager=True)
    store = DocumentStore(shop.environment, runs_together=True, copies=Copies(pool, None, 1.0))
    fill(3)
    first, late = Tenant(APP, "acme"), Tenant(APP, "acme")
    assert (count(first), count(late), pool.answered, late.id) == (3, 3, 2, first.id)
    shop.drop("acme")
    with pytest.raises(NoSuchTenant):
        count(Tenant(APP, "acme"))
    shop.create("acme")
    fill(5)
    assert [count(Tenant(APP, "acme")) for _ in range(3)] == [5, 5, 5]
    assert pool.answered > 2
    with pytest.raises(NoSuchTenant):
        count(late)
