"""Indexes whose entries depend on the version of a library, and documents with very many entries."""

import sys
from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import checked_content, keep_house
from zkv.documents.collation import icu
from zkv.documents.errors import Code
from zkv.documents.text import languages


@pytest.fixture
def shop() -> Shop:
    return Shop()


def codes(reply: dict[str, Any]) -> list[int]:
    return [error["code"] for error in reply.get("writeErrors", ())]


@pytest.mark.parametrize(("version", "is_renewed"), [("99.0", True), ("1.0", False)])
def test_only_newer_stemmers_renew_a_text_index(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, version: str, is_renewed: bool
) -> None:
    shop.run(shop.client.create_indexes(USERS, [{"key": {"t": "text"}}]))
    shop.insert({"_id": 1, "t": "baking"}, {"_id": 2, "t": "tea"})
    monkeypatch.setattr(languages, "stemmers_version", lambda: version)
    assert [one["_id"] for one in shop.find({"$text": {"$search": "bake"}})] == [1]
    assert codes(shop.insert({"_id": 3, "t": "bakes"})) == [Code.IllegalOperation]
    keep_house(shop)
    assert codes(shop.insert({"_id": 3, "t": "bakes"})) == ([] if is_renewed else [Code.IllegalOperation])
    if is_renewed:
        assert checked_content(shop)["users"][0] == ["t_text"]


def test_unique_index_stays_unique_with_a_newer_icu(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("icu")
    spec = {"key": {"a": 1}, "unique": True, "collation": {"locale": "pl", "strength": 2}}
    shop.run(shop.client.create_indexes(USERS, [spec]))
    shop.insert({"_id": 1, "a": "ada"})
    monkeypatch.setattr(icu, "version", lambda: "999.1")
    assert codes(shop.insert({"_id": 2, "a": "ADA"})) == [Code.IllegalOperation]
    keep_house(shop)
    assert codes(shop.insert({"_id": 2, "a": "ADA"})) == [Code.DuplicateKey]
    assert checked_content(shop)["users"][0] == ["a_1"]


def test_document_has_thousands_of_entries(shop: Shop) -> None:
    words = [f"w{number}" for number in range(3_000)]
    shop.run(shop.client.create_indexes(USERS, [{"key": {"t": "text"}}, {"key": {"t": 1}}]))
    assert not codes(shop.insert({"_id": 1, "t": words}))
    assert len(shop.find({"$text": {"$search": "w2999"}})) == len(shop.find({"t": "w2999"})) == 1


@pytest.mark.parametrize("locale", ["en_US_POSIX", "de_AT@collation=phonebook"])
def test_variant_of_a_built_in_language_needs_no_icu(locale: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Release 0.2.0 has accepted these, and has stored indexes with them."""
    monkeypatch.setitem(sys.modules, "icu", None)
    icu._collator.cache_clear()
    shop, collation = Shop(), {"locale": locale, "strength": 2}
    shop.run(shop.client.create_indexes(USERS, [{"key": {"a": 1}, "unique": True, "collation": collation}]))
    assert shop.insert({"_id": 1, "a": "ada"}, {"_id": 2, "a": "ADA"})["n"] == 1
    shop.client = shop.client.with_collation(collation)
    assert shop.find({"a": "Ada"}) == [{"_id": 1, "a": "ada"}]
