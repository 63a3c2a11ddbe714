"""The end of a restore, beside clients that write."""

from bson import ObjectId

from tests.documents.store.shop import Shop
from tests.documents.store.stepping import restore
from zkv.documents.environment import Environment
from zkv.documents.store.keys import TABLE
from zkv.documents.store.restores import SavedRow, is_restored_last, restore_catalogue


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
