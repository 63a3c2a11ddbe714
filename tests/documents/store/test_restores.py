"""The end of a restore, beside clients that write."""

import pytest
from bson import ObjectId

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import restore
from zkv.documents.environment import Environment
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.keys import TABLE
from zkv.documents.store.operations.collection_restores import SavedCatalogue
from zkv.documents.store.operations.restores import SavedRow, is_restored_last, restore_catalogue


def test_collection_that_was_created_during_a_restore_is_replaced_for_all_clients() -> None:
    shop = Shop()
    shop.insert({"_id": "saved"})
    saved = dict(shop.memory.rows)
    restore(shop, {key: row for key, row in saved.items() if not is_restored_last(TABLE, key)})
    shop.insert({"_id": "during the restore"})
    last = [SavedRow(key, value) for key, (_, value) in saved.items() if is_restored_last(TABLE, key)]
    shop.run(restore_catalogue(last, lambda: Environment(shop.now_ms, ObjectId, shop.random.random)))
    shop.insert({"_id": "later"})
    assert shop.find() == [{"_id": "later"}, {"_id": "saved"}]
    shop.client = shop.new_client()
    assert shop.find() == [{"_id": "later"}, {"_id": "saved"}]


def test_slow_restore_whose_temporary_collection_is_gone_replaces_nothing() -> None:
    shop = Shop()
    shop.insert({"_id": "present"})
    catalogue = SavedCatalogue()
    catalogue.add((key, value) for key, (_, value) in shop.memory.rows.items())
    slow = shop.new_client().restore_of(catalogue.find(USERS), USERS)
    shop.run(slow.begin())
    shop.run(slow.lease.renew())
    shop.run(slow.lease.release())  # as if it had expired
    shop.run(shop.client.collect_garbage())
    with pytest.raises(DocumentError, match="silent for too long"):
        shop.run(slow.finish(replaces=True))
    assert shop.find() == [{"_id": "present"}]
