"""Raw rows that the user of one database may write do not harm other databases (rule 79)."""

import bson
import pytest

from tests.documents.store.change_streams import all_events, kinds, watch
from tests.documents.store.shop import USERS, Shop
from zkv.core.protocol.owners import OWNER_LEASE_MS
from zkv.core.shard.commands import Delete, Put
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.collection import Namespace, encode_name_row
from zkv.documents.store.layout.keys import NOTES, name_key
from zkv.documents.store.operations.expiry_schedule import ExpirySchedule
from zkv.documents.store.operations.restores import SavedRow, restore_catalogue

OTHER = Namespace("bank", "users")


MALFORMED = [
    (b"/f", b"x"),
    (b"/d1", b"no BSON"),
    (b"/e", bson.encode({"type": "insert", "_id": 1, "at": "x"})),  # its document never follows
    (b"/j", bson.encode({"type": "drop", "at": 1, "ns": OTHER._asdict()})),
    (b"3/c", None),
]


@pytest.mark.rule(79)
def test_a_rename_into_another_database_waits_for_the_leases() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    began_ms = shop.now_ms
    shop.run(shop.client.rename_collection(USERS, OTHER))
    assert shop.now_ms > began_ms + OWNER_LEASE_MS


@pytest.mark.parametrize("is_listed", [True, False])
@pytest.mark.parametrize(("rest", "value"), MALFORMED)
def test_malformed_rows_do_not_harm_streams_of_others(rest: bytes, value: bytes | None, is_listed: bool) -> None:
    shop = Shop()
    shop.run(shop.client.insert(OTHER, [{"_id": 1}]))
    key = (shop.run(shop.client.collections())[0].id if is_listed else b"0" * 16) + rest
    stream = watch(shop, collection="")
    shop.wait(5)
    start = bson.Timestamp(shop.now_ms // 1_000, 0)
    shop.wait(5)
    shop.memory.write([Put(key, value or b"")])
    if value is None:
        shop.memory.write([Delete(key)])
    shop.insert({"_id": 2})
    for one in (stream, watch(shop, collection="", startAtOperationTime=start)):
        assert kinds(all_events(shop, one)) == [("insert", 2)]
        assert not one.resume_token.returned, "a resumed stream would need ever older changes"


def test_a_stream_ends_at_rows_that_can_be_its_own() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    (users,) = shop.run(shop.client.collections())
    forgotten, other = watch(shop, collection=""), watch(shop, collection="", database="bank")
    shop.insert({"_id": 2})
    shop.run(shop.client.drop_collection(USERS))
    shop.memory.write([Delete(b"catalogue/d" + users.id)])
    with pytest.raises(DocumentError, match="too long ago"):
        all_events(shop, forgotten)
    assert all_events(shop, other) == []
    shop.memory.write([Put(b"catalogue/e", b"1"), Put(b"0" * 16 + b"/d1", b"")])
    with pytest.raises(DocumentError, match="restore"):
        all_events(shop, other)


@pytest.mark.parametrize("until", [b"x", b"9" * 30])
def test_the_new_owner_of_a_collection_cannot_block_its_old_name(until: bytes) -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    shop.run(shop.client.rename_collection(USERS, OTHER))
    shop.memory.write([Put(b"catalogue/hw" + shop.run(shop.client.collections())[0].id, until)])
    assert shop.insert({"_id": 1})["n"] == 1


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


def test_a_malformed_collection_with_a_saved_name_does_not_stop_a_restore() -> None:
    shop, key = Shop(), name_key(*USERS)
    shop.insert({"_id": 1})
    (saved,) = shop.run(shop.client.collections())
    shop.memory.write([Put(key, encode_name_row(saved._replace(id=b"0" * 16)))])
    shop.run(restore_catalogue([SavedRow(key, encode_name_row(saved))], shop.environment))
    assert shop.run(shop.new_client().distinct(USERS, "_id", {})) == [1]


@pytest.mark.parametrize("fields", [{}, {"after": None}, {"lost": [1]}, {"stamp": float("nan")}])
def test_gates_that_name_another_database_do_not_harm_its_streams(fields):
    shop = Shop()
    shop.run(shop.client.insert(OTHER, [{"_id": 1}]))
    root = shop.run(shop.client.collections())[0].id + b"/"
    stream = watch(shop, collection="")
    shop.wait(5)
    start = bson.Timestamp(shop.now_ms // 1_000, 0)
    shop.wait(5)
    gate = {"type": "gate", "after": [], "names": [OTHER, USERS], "stamp": 7, "lost": 0} | fields
    for roots in ([b"z"], [root, root]):
        shop.memory.write([Put(root + NOTES, bson.encode(gate | {"heads": roots}))])
    shop.insert({"_id": 2})
    for one in (stream, watch(shop, collection="", startAtOperationTime=start)):
        assert kinds(all_events(shop, one)) == [("insert", 2)]
