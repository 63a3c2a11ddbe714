"""Collations and indexes with them that release 0.2.0 has accepted."""

import sys
from datetime import datetime
from typing import Any

import bson
import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import checked_content
from zkv.documents.collation import icu
from zkv.documents.store.collection import index_row_keys

NO_CASE = {"locale": "en", "strength": 2}


def index_row(shop: Shop) -> tuple[bytes, dict[str, Any]]:
    (key,) = index_row_keys(shop.run(shop.new_client()._state.catalogue.current(USERS)).heads)
    return key, bson.decode(shop.memory.rows[key][1])


def with_released_index(spec: dict[str, Any]) -> Shop:
    """The index is stored as by release 0.2.0."""
    shop = Shop()
    shop.run(shop.client.create_indexes(USERS, [spec]))
    key, row = index_row(shop)
    row["indexes"][0]["options"] = row["indexes"][0]["options"]["own"]
    shop.memory.version += 1
    shop.memory.store(key, (shop.memory.version, bson.encode(row)))
    shop.client = shop.new_client()
    return shop


@pytest.mark.parametrize("locale", ["en_US_POSIX", "de_AT@collation=phonebook"])
def test_variant_of_a_built_in_language_needs_no_icu(locale: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "icu", None)
    icu._collator.cache_clear()
    shop, collation = Shop(), {"locale": locale, "strength": 2}
    shop.run(shop.client.create_indexes(USERS, [{"key": {"a": 1}, "unique": True, "collation": collation}]))
    assert shop.insert({"_id": 1, "a": "ada"}, {"_id": 2, "a": "ADA"})["n"] == 1
    shop.client = shop.client.with_collation(collation)
    assert shop.find({"a": "Ada"}) == [{"_id": 1, "a": "ada"}]


def test_partial_filter_of_a_released_index_still_compares_bytes() -> None:
    spec = {"key": {"a": 1}, "unique": True, "collation": NO_CASE, "partialFilterExpression": {"k": "on"}}
    shop = with_released_index(spec)
    assert shop.insert({"_id": 1, "a": "x", "k": "on"}, {"_id": 2, "a": "x", "k": "ON"}) == {"n": 2}
    shop.run(shop.client.create_indexes(USERS, [spec, {"key": {"b": 1}}]))
    assert "own" not in index_row(shop)[1]["indexes"][0]["options"]
    shop.client = shop.new_client().with_collation(NO_CASE)
    assert [one["_id"] for one in shop.find({"a": "x", "k": "on"})] == [1, 2]
    shop.run(shop.client.delete(USERS, [{"q": {"_id": 2}, "limit": 1}]))
    assert shop.insert({"_id": 3, "a": "X", "k": "on"})["n"] == 0
    checked_content(shop)


def test_released_ttl_index_expires_the_same_documents() -> None:
    spec = {"key": {"at": 1}, "expireAfterSeconds": 1, "collation": NO_CASE, "partialFilterExpression": {"k": "on"}}
    shop = with_released_index(spec)
    shop.insert(*[{"_id": k, "k": k, "at": datetime(2000, 1, 1)} for k in ("on", "ON")])
    shop.run(shop.client.expire())
    assert [one["_id"] for one in shop.find()] == ["ON"]


def test_partial_filter_without_strings_is_stored_as_released_gateways_read_it() -> None:
    shop, only_strings = Shop(), {"a": {"$type": "string"}}
    spec = {"key": {"a": 1}, "collation": NO_CASE, "partialFilterExpression": only_strings}
    shop.run(shop.client.create_indexes(USERS, [spec]))
    options = index_row(shop)[1]["indexes"][0]["options"]
    assert (options["collation"]["locale"], options["partialFilterExpression"]) == ("en", only_strings)
