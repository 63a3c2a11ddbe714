"""Documents above the size of a row lie in pieces."""

import pytest

import zkv.limits
from tests.documents.store.older_pieces import write_older_pieces
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import keep_house
from zkv.core.client.request import PIECE, KeyRequest, Request
from zkv.core.shard.atomic_batch import PutLarge, PutWithTtl
from zkv.core.shard.commands import Put
from zkv.documents.errors import Code, DocumentError, WriteConflict
from zkv.documents.methods import CollectionMethods
from zkv.documents.store.layout.keys import CATALOGUE_PIECES
from zkv.documents.store.layout.limits import DOCUMENT_BYTES_MAX
from zkv.documents.store.layout.retryable_writes import RetryId
from zkv.documents.store.transactions.transaction import commit_again
from zkv.errors import TooLarge

CONTENT = b"0123456789" * 250_000


def pieces(shop: Shop) -> int:
    return sum(map(len, shop.memory.pieces.values()))


def older_pieces(shop: Shop) -> int:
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


@pytest.mark.parametrize("is_in_transaction", [False, True])
def test_the_older_form_is_read_and_its_pieces_go_when_it_is_replaced(is_in_transaction: bool) -> None:
    shop, large = Shop(), {"_id": 1, "photo": CONTENT}
    with pytest.MonkeyPatch.context() as patch:
        write_older_pieces(patch)
        shop.insert(large)
    assert (pieces(shop), older_pieces(shop)) == (0, 3)
    assert shop.find() == shop.find({"_id": 1}) == [large]
    assert shop.run(shop.client.validate(USERS))["valid"]
    updates = [{"q": {"_id": 1}, "u": {"$inc": {"n": 1}}}] * 2
    if is_in_transaction:
        transaction = shop.client.begin_transaction()
        shop.run(transaction.within(transaction.store.update(USERS, updates)))
        shop.run(transaction.commit())
    else:
        shop.run(shop.client.update(USERS, updates))
    assert shop.find() == [{**large, "n": 2}]
    assert (pieces(shop), older_pieces(shop)) == (3, 0)


def test_housekeeping_deletes_the_pieces_that_an_older_client_has_abandoned() -> None:
    shop, name = Shop(), b"0" * 16 + b"/o" + bytes(8)
    shop.insert({"_id": 1})
    shop.memory.write([Put(name + b"\0", b"piece"), Put(CATALOGUE_PIECES + name, b"0")])
    keep_house(shop)
    assert older_pieces(shop) == 0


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
        if isinstance(request, KeyRequest) and request.kind == PIECE:
            shop.memory.before = lambda request: None
            shop.run(other.update(USERS, [{"q": {"_id": 1}, "u": {"photo": CONTENT[::-1]}}]))

    shop.memory.before = replace
    assert shop.find() == [{"_id": 1, "photo": CONTENT[::-1]}]


def test_refused_writes_leave_no_pieces() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    assert shop.insert({"_id": 1, "photo": CONTENT})["writeErrors"][0]["code"] == Code.DuplicateKey
    transaction = shop.client.begin_transaction()
    shop.run(transaction.within(transaction.store.insert(USERS, [{"_id": 2, "photo": CONTENT}])))
    shop.insert({"_id": 2})
    with pytest.raises(WriteConflict):
        shop.run(transaction.commit())
    assert pieces(shop) == 0


def test_an_insert_whose_upload_has_expired_begins_again() -> None:
    shop = Shop()

    def expire(request: Request[object]) -> None:
        if isinstance(request, KeyRequest) and PutLarge in map(type, request.items):
            shop.memory.before = lambda request: None
            shop.memory.pieces.clear()

    shop.memory.before = expire
    assert shop.insert({"_id": 1, "photo": CONTENT}) == {"n": 1}
    assert shop.memory.before is not expire
    assert shop.find() == [{"_id": 1, "photo": CONTENT}]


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
