"""Raw rows that the user of one database may write do not harm other databases (rule 79)."""

import bson
import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.core.protocol.owners import OWNER_LEASE_MS
from zkv.core.shard.commands import Put
from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS, StandIn
from zkv.documents.store.layout.collection import Namespace, encode_name_row
from zkv.documents.store.layout.keys import CATALOGUE_GARBAGE, name_key
from zkv.documents.store.operations.expiry_schedule import ExpirySchedule

OTHER = Namespace("bank", "users")


def test_the_old_database_keeps_nothing_of_a_renamed_collection() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    (users,), began_ms = shop.run(shop.client.collections()), shop.now_ms
    shop.memory.write([Put(name_key("shop", "second"), encode_name_row(users)), Put(CATALOGUE_GARBAGE + users.id, b"")])
    shop.run(shop.client.acting_for(StandIn(ALL_RIGHTS, USERS, USERS)).rename_collection(USERS, OTHER))
    assert shop.now_ms > began_ms + OWNER_LEASE_MS
    shop.run(shop.client.collect_garbage())
    assert shop.run(shop.client.list_databases()) == ["bank"]
    assert shop.run(shop.client.distinct(OTHER, "_id", {})) == [1]


def test_a_malformed_collection_does_not_stop_the_expiry_in_others() -> None:
    shop = Shop()
    shop.run(shop.client.insert(OTHER, [{"_id": 1}]))
    (malformed,) = shop.run(shop.client.collections())
    shop.memory.write([Put(malformed.id + b"/c", bson.encode({}))])
    shop.run(shop.client.create_indexes(USERS, [{"key": {"at": 1}, "name": "at", "expireAfterSeconds": 0}]))
    shop.insert({"_id": 1, "at": bson.DatetimeMS(0)})
    for work in (shop.client.expire(ExpirySchedule()), shop.client.finish_builds()):
        with pytest.raises(DocumentError, match="malformed row"):
            shop.run(work)
    assert shop.find() == []
