"""Queries and indexes that compare strings in a collation. The expected orders are those of MongoDB 8.3."""

from typing import Any

import pytest

from tests.documents.store.shop import USERS, Shop
from zkv.documents.collation import parse_collation
from zkv.documents.collation.keys import collation_key
from zkv.documents.errors import Code, DocumentError

ENGLISH, NO_CASE, LETTERS = ({"locale": "en", "strength": strength} for strength in (3, 2, 1))
IN_ORDER = ["", "a", "A", "\u00e1", "a b", "a_b", "a-b", "ab", "aB", "Ab", "\u00e4b", "b", "file10", "file2", "resume"]
IN_ORDER += ["Resume", "resum\u00e9", "r\u00e9sum\u00e9", "ss", "\u00df", "z"]


@pytest.fixture
def shop() -> Shop:
    shop = Shop()
    shop.insert(*({"_id": number, "name": name} for number, name in enumerate(reversed(IN_ORDER))))
    return shop


def names(shop: Shop, collation: dict[str, Any], filter: dict[str, Any], **options: Any) -> list[str]:
    """The names that match, in the order of the collation."""
    shop.client = shop.client.with_collation(collation)
    found = shop.find(filter, sort={"name": 1, "_id": 1}, **options)
    shop.client = shop.new_client()
    return [one["name"] for one in found]


@pytest.mark.parametrize("is_indexed", [False, True])
def test_a_query_compares_strings_in_its_collation(shop: Shop, is_indexed: bool) -> None:
    if is_indexed:
        indexes = [{"key": {"name": 1}, "name": str(one["strength"]), "collation": one} for one in (ENGLISH, NO_CASE)]
        shop.run(shop.client.create_indexes(USERS, [*indexes, {"key": {"name": 1}}]))
    assert names(shop, ENGLISH, {}) == IN_ORDER
    assert sorted(names(shop, NO_CASE, {"name": "RESUME"})) == ["Resume", "resume"]
    assert len(names(shop, LETTERS, {"name": "resume"})) == 4
    assert names(shop, NO_CASE, {"name": {"$gt": "RESUM\u00c9", "$lt": "Z"}}) == ["r\u00e9sum\u00e9", "ss", "\u00df"]
    assert names(shop, {"locale": "simple"}, {"name": "RESUME"}) == []


def test_a_unique_index_can_disregard_case(shop: Shop) -> None:
    shop.run(
        shop.client.create_indexes(USERS, [{"key": {"email": 1}, "unique": True, "sparse": True, "collation": NO_CASE}])
    )
    assert shop.insert({"email": "Ada@example.org"})["n"] == 1
    (error,) = shop.insert({"email": "ada@EXAMPLE.org"})["writeErrors"]
    assert error["code"] == Code.DuplicateKey
    change = {"q": {"email": "ADA@example.org"}, "u": {"$set": {"seen": 1}}}
    assert shop.run(shop.client.update(USERS, [change]))["n"] == 0
    assert shop.run(shop.client.update(USERS, [change | {"collation": NO_CASE}]))["n"] == 1


def test_numbers_and_spanish_letters_have_their_order() -> None:
    numeric, spanish = parse_collation({"locale": "en", "numericOrdering": True}), parse_collation({"locale": "es"})
    assert numeric is not None
    assert spanish is not None
    files = ["file1", "file2", "file10", "filet"]
    assert sorted(files, key=lambda name: collation_key(name, numeric)) == files
    words = ["nube", "nz", "\u00f1and\u00fa", "\u00d1u", "oca"]
    assert sorted(words, key=lambda word: collation_key(word, spanish)) == words


@pytest.mark.parametrize(
    ("collation", "filter", "code"),
    [
        ({"locale": "en", "caseLevel": "on"}, {}, Code.TypeMismatch),
        ({"locale": "en", "strength": 9}, {}, Code.BadValue),
    ],
)
def test_what_a_collation_cannot_do_is_refused(
    shop: Shop, collation: dict[str, Any], filter: dict[str, Any], code: int
) -> None:
    with pytest.raises(DocumentError) as refused:
        names(shop, collation, filter)
    assert refused.value.code == code
