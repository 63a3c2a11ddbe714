"""Indexes whose entries depend on the version of a library, and documents with very many entries."""

import re
import sys
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from tests.documents.store.stepping import checked_content, keep_house
from zkv.documents.collation import icu
from zkv.documents.errors import Code, DocumentError
from zkv.documents.text import languages
from zkv.documents.text.words import terms


@pytest.fixture
def shop() -> Shop:
    return Shop()


def codes(reply: dict[str, Any]) -> list[int]:
    return [error["code"] for error in reply.get("writeErrors", ())]


@pytest.mark.rule(43)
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


def test_a_renewal_that_finds_duplicates_is_not_repeated(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("icu")
    spec = {"key": {"a": 1}, "unique": True, "collation": {"locale": "pl"}}
    shop.run(shop.client.create_indexes(USERS, [spec, {"key": {"b": 1}, "collation": {"locale": "pl"}}]))
    shop.insert({"_id": 1, "a": "ada"}, {"_id": 2, "a": "ADA"})
    monkeypatch.setattr(icu, "version", lambda: "999.1")
    monkeypatch.setattr(icu, "_collator", lambda _: SimpleNamespace(getSortKey=lambda text: text.lower().encode()))
    monkeypatch.setattr(icu, "defaults", lambda _: {})
    with pytest.raises(DocumentError, match="duplicate key"):
        keep_house(shop)
    keep_house(shop)  # renews the other index
    before = shop.run(shop.client._state.catalogue.current(USERS))
    assert [index.library == "ICU 999.1" for index in before.indexes] == [False, True]
    keep_house(shop)
    assert shop.run(shop.client._state.catalogue.current(USERS)).next_index == before.next_index
    [refusal] = shop.insert({"_id": 3, "a": "bob"})["writeErrors"]
    assert re.search(r"rebuild with ICU 999\.1 failed: .*duplicate key.*drop the index", refusal["errmsg"])
    shop.run(shop.client.drop_indexes(USERS, "a_1"))
    shop.run(shop.client.delete(USERS, [{"q": {"_id": 2}, "limit": 1}]))
    shop.run(shop.client.create_indexes(USERS, [spec]))
    assert codes(shop.insert({"_id": 3, "a": "bob"}, {"_id": 4, "a": "Ada"})) == [Code.DuplicateKey]


@pytest.mark.parametrize(
    ("default", "given", "is_accepted"),
    [
        ("en", "en", True),
        ("en", "fr", False),
        ("en", "simple", False),
        ("simple", "pl", False),
        ("simple", "en", False),
    ],
)
def test_the_index_of_id_has_the_default_collation(shop: Shop, default: str, given: str, is_accepted: bool) -> None:
    pytest.importorskip("icu")
    shop.run(shop.client.create_collection(USERS, {"collation": {"locale": default}}))
    shop.run(shop.client.create_indexes(USERS, [{"key": {"_id": 1}}]))
    with nullcontext() if is_accepted else pytest.raises(DocumentError, match="same collation as the collection"):
        shop.run(shop.client.create_indexes(USERS, [{"key": {"_id": 1}, "collation": {"locale": given}}]))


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
    assert shop.insert({"_id": 1, "a": "ada"}, {"_id": 2, "a": "a\xadda"})["n"] == 1  # a soft hyphen
    shop.client = shop.client.with_collation(collation)
    assert shop.find({"a": "ad\xada"}) == [{"_id": 1, "a": "ada"}]


@pytest.mark.parametrize("recorded", ["3.1.0", "3.2.1"])
def test_text_index_of_stemmers_with_equal_terms_is_written_and_not_rebuilt(shop: Shop, recorded: str) -> None:
    with pytest.MonkeyPatch.context() as other:
        other.setattr(languages, "stemmers_version", lambda: recorded)
        other.setattr(languages, "first_version", str)
        shop.run(shop.client.create_indexes(USERS, [{"key": {"t": "text"}}]))
        shop.insert({"_id": 1, "t": "baking"})
        keep_house(shop)
    before = shop.run(shop.client._state.catalogue.current(USERS)).indexes
    assert codes(shop.insert({"_id": 2, "t": "bakes"})) == []
    keep_house(shop)
    assert shop.run(shop.client._state.catalogue.current(USERS)).indexes == before
    assert len(shop.find({"$text": {"$search": "bake"}})) == 2


def test_new_text_index_records_the_first_version_of_its_terms() -> None:
    assert languages.stemmers_version() == "3.1.0"
    assert list(terms("z'enfants z\u2019enfants", "french", all_words=True)) == ["z", "enfant"] * 2


def test_stemmer_is_not_used_again_before_it_has_returned(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the GIL, another thread can begin a word at any time."""

    class Stemmer:
        def __init__(self, *_: object) -> None:
            self.word = ""

        def stemWord(self, word: str) -> str:
            self.word = word
            if word == "outer":
                stem("inner")
            return self.word

    monkeypatch.setitem(sys.modules, "Stemmer", SimpleNamespace(Stemmer=Stemmer))
    stem = languages.stemmer.__wrapped__("english")
    assert stem("outer") == "outer"
