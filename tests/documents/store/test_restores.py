"""The end of a restore, beside clients that write."""

import pytest
from bson import ObjectId

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import restore
from zkv.documents.environment import Environment
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.keys import TABLE, name_key
from zkv.documents.store.operations.collection_restores import SavedCatalogue
from zkv.documents.store.operations.restores import SavedRow, is_restored_last, restore_catalogue


@pytest.mark.rule(94)
@pytest.mark.parametrize("written", [[], [{"_id": "during the restore"}]])
def test_collection_that_was_created_during_a_restore_is_set_aside_for_all_clients(written: list) -> None:
    shop = Shop()
    shop.insert({"_id": "saved"})
    saved = dict(shop.memory.rows)
    restore(shop, {key: row for key, row in saved.items() if not is_restored_last(TABLE, key)})
    shop.insert({"_id": "deleted"}, *written)
    shop.run(shop.client.delete(USERS, [{"q": {"_id": "deleted"}, "limit": 1}]))
    last = [SavedRow(key, value) for key, (_, value) in saved.items() if is_restored_last(TABLE, key)]
    renamed, _ = shop.run(restore_catalogue(last, lambda: Environment(shop.now_ms, ObjectId, shop.random.random)))
    kept = [{"_id": one} for _, aside in renamed for one in shop.run(shop.client.distinct(aside, "_id", {}))]
    assert (kept, len(shop.run(shop.client.collections()))) == (written, 1 + len(written))
    assert shop.run(restore_catalogue(last, shop.environment)) == ([], [])
    shop.insert({"_id": "later"})
    assert shop.find() == [{"_id": "later"}, {"_id": "saved"}]
    shop.client = shop.new_client()
    assert shop.find() == [{"_id": "later"}, {"_id": "saved"}]


@pytest.mark.parametrize("limit", [1, 2])
def test_view_that_was_created_during_a_restore_is_set_aside_unless_it_is_the_saved_one(limit: int) -> None:
    shop, name = Shop(), USERS._replace(collection="first")
    shop.insert({"_id": 1}, {"_id": 2})
    shop.run(shop.client.create_collection(name, {"viewOn": USERS.collection, "pipeline": [{"$limit": 1}]}))
    last = [SavedRow(name_key(*name), shop.memory.rows[name_key(*name)][1])]
    shop.run(shop.client.drop_collection(name))
    shop.run(shop.client.create_collection(name, {"viewOn": USERS.collection, "pipeline": [{"$limit": limit}]}))
    renamed, _ = shop.run(restore_catalogue(last, shop.environment))
    found = [shop.run(shop.client.distinct(one, "_id", {})) for one in [name, *dict(renamed).values()]]
    assert found == [[1], [1, 2]][:limit]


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
