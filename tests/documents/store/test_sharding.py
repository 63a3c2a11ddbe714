"""Collections that are sharded after their creation."""

from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.documents.errors import Code, DocumentError

KEY = {"_id": "hashed"}


def is_sharded(shop: Shop) -> bool:
    return bool(shop.run(shop.client.collection_stats(USERS))["sharded"])


def test_an_empty_collection_is_sharded_and_keeps_its_indexes() -> None:
    shop = Shop()
    other = shop.new_client()
    shop.insert({"_id": 1})
    shop.run(shop.client.delete(USERS, [{"q": {}, "limit": 0}]))
    shop.run(other.create_indexes(USERS, [{"key": {"name": 1}, "name": "by_name"}]))
    for _ in range(2):
        shop.run(shop.client.shard_collection(USERS, KEY))
    assert is_sharded(shop)
    # The other client knows the collection as it was.
    shop.run(other.insert(USERS, [{"_id": number, "name": "ada"} for number in range(20)]))
    assert shop.run(shop.client.count(USERS, {"name": "ada"})) == 20
    assert [index["name"] for index in shop.run(shop.client.list_indexes(USERS))] == ["_id_", "by_name"]


def test_a_collection_that_does_not_exist_is_created() -> None:
    shop = Shop()
    shop.run(shop.client.shard_collection(USERS, KEY))
    assert is_sharded(shop)


@pytest.mark.parametrize(
    ("key", "options", "code"),
    [
        ({}, {}, Code.BadValue),
        ({"mail": -1}, {}, Code.BadValue),
        ({"$mail": 1}, {}, Code.BadValue),
        ({"mail": "hashed", "name": "hashed"}, {}, Code.BadValue),
        ({"mail": 1}, {"collation": {"locale": "fr"}}, Code.BadValue),
        ({"mail": "hashed"}, {"is_unique": True}, Code.InvalidOptions),
        ({"mail": "hashed"}, {}, Code.InvalidOptions),  # it has no index
        (KEY, {}, Code.InvalidOptions),  # it is no prefix of the unique index
    ],
)
def test_what_mongodb_refuses_stays_as_it_is(key: dict[str, Any], options: dict[str, Any], code: int) -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    shop.run(shop.client.create_indexes(USERS, [{"key": {"mail": 1}, "unique": True}]))
    with pytest.raises(DocumentError) as refused:
        shop.run(shop.client.shard_collection(USERS, key, **options))
    assert refused.value.code == code
    assert shop.run(shop.client.count(USERS)) == 1
    assert not is_sharded(shop)
