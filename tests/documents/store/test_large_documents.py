"""Documents above the size of a row lie in pieces."""

import bson
import pytest

import zkv.limits
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import at_each_step, keep_house
from zkv.core.client.large_values.uploads import Upload, put_operation
from zkv.core.client.request import KeyRequest, Request
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.documents.errors import Code, DocumentError
from zkv.documents.methods import CollectionMethods
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import CATALOGUE_GARBAGE, CATALOGUE_PIECES, TABLE
from zkv.documents.store.layout.limits import DOCUMENT_BYTES_MAX
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.transactions.transaction import commit_again
from zkv.errors import TooLarge, Unavailable

CONTENT = b"0123456789" * 250_000


def pieces(shop: Shop) -> int:
    return sum(b"/o" in key for key in shop.memory.keys)


@pytest.mark.parametrize("is_sharded", [False, True])
def test_large_document_is_changed_and_deleted(is_sharded: bool) -> None:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=is_sharded))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"name": 1}}]))
    large = {"_id": 1, "name": "ada", "photo": CONTENT}
    assert shop.insert(large, {"_id": 2, "name": "grace"}) == {"n": 2}
    assert shop.find(sort={"_id": 1}) == [large, {"_id": 2, "name": "grace"}]
    assert shop.find({"name": "ada"}) == shop.find({"_id": 1}) == [large]
    for spec in ({"_id": 1}, {"name": "ada"}):
        update = {"q": spec, "u": {"$inc": {"visits": 1}}}
        assert shop.run(shop.client.update(USERS, [update], retry=None))["nModified"] == 1
    assert shop.find({"visits": 2}) == [{**large, "visits": 2}]
    assert pieces(shop) == 3
    command = {"query": {"name": "ada"}, "remove": True}
    retry = RetryId(b"session", 1)
    for client in (shop.client, shop.client, shop.new_client()):
        assert shop.run(client.find_and_modify(USERS, command, retry=retry))["value"] == {**large, "visits": 2}
    assert shop.run(shop.client.count(USERS)) == 1


def only_key(shop: Shop) -> bytes:
    (key,) = [key for key in shop.memory.keys if key[16:18] == b"/d"]
    return key


def test_large_document_has_the_rows_that_protocol_3_reads() -> None:
    shop, large = Shop(), {"_id": 1, "photo": CONTENT}
    shop.insert(large)
    key, content, size = only_key(shop), bson.encode(large), 960 * 1024
    header = shop.memory.rows[key][1]
    assert header == bytes(4) + header[4:12] + len(content).to_bytes(4, "big")
    found = [shop.memory.rows[key[:16] + b"/o" + header[4:12] + bytes([at])][1] for at in range(3)]
    assert found == [content[at * size : (at + 1) * size] for at in range(3)]


def test_document_that_is_a_large_value_of_zkv_is_read_and_changed() -> None:
    shop, large = Shop(), {"_id": 1, "photo": CONTENT}
    shop.insert({"_id": 1})
    upload, client = Upload(only_key(shop), table=TABLE), shop.new_client()
    shop.run(upload.write(bson.encode(large)))
    shop.memory.write([put_operation(only_key(shop), shop.run(upload.finish()))])
    assert shop.find() == shop.find({"_id": 1}) == [large]
    assert shop.run(client.update(USERS, [{"q": {"_id": 1}, "u": {"$set": {"n": 1}}}]))["nModified"] == 1
    assert shop.find() == [{**large, "n": 1}]
    assert (shop.memory.pieces, pieces(shop)) == ({}, 3)


def test_document_limit() -> None:
    shop = Shop()
    overhead = 5 + 9 + 3 + 5  # of the document, `_id` and the name and length of `x`
    assert shop.insert({"_id": 1, "x": b"\0" * (DOCUMENT_BYTES_MAX - overhead)}) == {"n": 1}
    answer = shop.insert({"_id": 2, "x": b"\0" * (DOCUMENT_BYTES_MAX - overhead + 1)})
    assert answer["writeErrors"][0]["code"] == Code.BSONObjectTooLarge


def test_replaced_document_is_read_again() -> None:
    shop = Shop()
    shop.insert({"_id": 1, "photo": CONTENT})
    other = shop.new_client()

    def replace(request: Request[object]) -> None:
        if isinstance(request, KeyRequest) and b"/o" in bytes(str(request.items), "utf-8"):
            shop.memory.before = lambda request: None
            shop.run(other.update(USERS, [{"q": {"_id": 1}, "u": {"photo": CONTENT[::-1]}}]))

    shop.memory.before = replace
    assert shop.find() == [{"_id": 1, "photo": CONTENT[::-1]}]


def test_pieces_of_an_interrupted_write_expire() -> None:
    shop = Shop()
    shop.insert({"_id": 1})

    def interrupt(request: Request[object]) -> None:
        if pieces(shop):
            raise Unavailable("the connection was lost")

    shop.memory.ttls.clear()
    shop.memory.before = interrupt
    with pytest.raises(Unavailable):
        shop.insert({"_id": 2, "photo": CONTENT})
    assert shop.memory.ttls.keys() == {key for key in shop.memory.keys if b"/o" in key}
    shop.memory.before = lambda request: None
    shop.insert({"_id": 2, "photo": CONTENT})
    assert pieces(shop) == 2 * len(shop.memory.ttls)


def test_write_to_several_buckets_leaves_no_pieces_wherever_it_stops(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ROW_BYTES", 200)
    monkeypatch.setattr(limits, "LEASE_MS", 0)
    documents = [{"_id": number, "text": "x" * 300} for number in range(3)]

    def make() -> Shop:
        shop = Shop()
        shop.run(shop.client.create_collection(USERS, is_sharded=True))
        return shop

    for fate in ("killed", "paused", "duplicate"):
        for shop, running in at_each_step(make, lambda shop: shop.client.insert(USERS, documents)):
            if fate == "duplicate":
                shop.run(shop.new_client().insert(USERS, documents[:1]))
            else:
                keep_house(shop)
            if fate != "killed":
                running.finish()
            keep_house(shop)
            for key in [key for key in shop.memory.ttls if b"/o" in key]:
                shop.memory.store(key, None)
            found = shop.find(sort={"_id": 1})
            assert found == documents or (fate != "paused" and found == documents[: len(found)])
            assert pieces(shop) == 2 * len(found)
            assert not [key for key in shop.memory.keys if key.startswith((CATALOGUE_PIECES, CATALOGUE_GARBAGE))]


def test_rows_of_sessions_get_their_ttl_with_the_commit() -> None:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=True))
    shop.run(shop.client.insert(USERS, [{"_id": number} for number in range(9)], retry=RetryId(b"session", 1)))
    transaction = shop.client.begin_transaction()
    shop.run(transaction.commit(RetryId(b"session", 2)))
    shop.run(commit_again(RetryId(b"session", 3)))
    written = [one for batch in shop.memory.writes for one in batch if getattr(one, "key", b"").endswith(b"session")]
    assert [type(one) for one in written] == [PutWithTtl] * 4  # the first is a placeholder


def test_write_that_exceeds_a_transaction_raises_too_large() -> None:
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [{"key": {"tags": 1}}]))
    methods, tags = CollectionMethods(shop.client, USERS), list(range(940))
    shop.insert({"_id": 0})
    change = {"$set": {"tags": tags}}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(zkv.limits, "TRANSACTION_OPERATIONS_MAX", 900)
        for steps in (
            methods.insert_one({"_id": 1, "tags": tags}),
            methods.update({"_id": 0}, change, multi=False, upsert=False, array_filters=()),
            shop.client.find_and_modify(USERS, {"query": {}, "update": change}),
        ):
            with pytest.raises(TooLarge) as raised:
                shop.run(steps)
            assert isinstance(raised.value, DocumentError)
            assert (raised.value.code, raised.value.effect) == (Code.BSONObjectTooLarge, "none")
