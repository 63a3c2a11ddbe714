"""Documents above the size of a row lie in pieces."""

import bson
import pytest

import zkv.limits
from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import keep_house
from zkv.core.client.request import PIECE, KeyRequest, Request
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import Put
from zkv.documents.errors import Code, DocumentError
from zkv.documents.methods import CollectionMethods
from zkv.documents.store.keys import CATALOGUE_PIECES
from zkv.documents.store.limits import DOCUMENT_BYTES_MAX
from zkv.documents.store.sessions import RetryId
from zkv.documents.store.transactions.transaction import commit_again
from zkv.errors import TooLarge

CONTENT = b"0123456789" * 250_000


def pieces(shop: Shop) -> int:
    return sum(map(len, shop.memory.pieces.values()))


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


def test_refused_write_leaves_no_pieces_and_a_lost_upload_is_repeated() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    assert shop.insert({"_id": 1, "photo": CONTENT})["writeErrors"][0]["code"] == Code.DuplicateKey
    assert pieces(shop) == 0

    def lose_upload(request: Request[object]) -> None:
        if pieces(shop) == 3:
            shop.memory.before = lambda request: None
            shop.memory.pieces.clear()

    shop.memory.before = lose_upload
    assert shop.insert({"_id": 2, "photo": CONTENT}) == {"n": 1}
    assert shop.find({"_id": 2}) == [{"_id": 2, "photo": CONTENT}]


def in_old_pieces(shop: Shop, document: dict[str, object]) -> list[bytes]:
    """Store the only document as release 0.2.0 does. Returns the keys of its pieces."""
    content, size = bson.encode(document), 960 * 1024
    (key,) = [key for key in shop.memory.keys if key[16:18] == b"/d"]
    pieces = [Put(key[:16] + b"/o\0old-one" + bytes([at]), content[at * size : (at + 1) * size]) for at in range(3)]
    shop.memory.write([*pieces, Put(key, bytes(4) + b"\0old-one" + len(content).to_bytes(4, "big"))])
    return [piece.key for piece in pieces]


def test_document_of_an_earlier_release_is_read_and_its_pieces_go_with_it() -> None:
    shop, large = Shop(), {"_id": 1, "photo": CONTENT}
    shop.insert({"_id": 1})
    keys, client = in_old_pieces(shop, large), shop.new_client()
    assert shop.find() == [large]
    assert shop.run(client.update(USERS, [{"q": {"_id": 1}, "u": {"$set": {"n": 1}}}]))["nModified"] == 1
    assert shop.find() == [{**large, "n": 1}]
    assert (shop.memory.rows.keys() & keys, pieces(shop)) == (set(), 3)


def test_pieces_that_an_earlier_release_has_abandoned_are_deleted() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    name = next(key[:16] for key in shop.memory.keys if key[16:18] == b"/d") + b"/o\0old-one"
    shop.memory.write([Put(name + b"\0", b"piece"), Put(CATALOGUE_PIECES + name, b"0")])
    keep_house(shop)
    assert [key for key in shop.memory.keys if name in key] == []


def test_rows_of_sessions_get_their_ttl_with_the_commit() -> None:
    shop = Shop()
    shop.run(shop.client.create_collection(USERS, is_sharded=True))
    shop.run(shop.client.insert(USERS, [{"_id": number} for number in range(9)], retry=RetryId(b"session", 1)))
    transaction = shop.client.begin_transaction()
    shop.run(transaction.commit(RetryId(b"session", 2)))
    shop.run(commit_again(RetryId(b"session", 3)))
    written = [one for batch in shop.memory.writes for one in batch if getattr(one, "key", b"").endswith(b"session")]
    assert [type(one) for one in written] == [PutWithTtl] * 3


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
