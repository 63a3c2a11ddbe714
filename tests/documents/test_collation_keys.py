"""The keys of the built-in collations. `tests/differential/word_pairs.py` compares them with MongoDB's."""

import gzip
import hashlib
import sys
from importlib import resources
from typing import Any

import pytest
from bson import Code, DBRef

from tests.differential import word_pairs
from zkv.documents.collation import fold, icu, keys, parse_collation, table
from zkv.documents.errors import DocumentError
from zkv.documents.values import encode_key

ORDERS = ["en", "af", "es", "en_US_POSIX", "de_AT@collation=phonebook"]


def key(value: Any, locale: str = "en", **options: Any) -> bytes:
    collation = parse_collation({"locale": locale, **options})
    assert collation is not None
    return encode_key(fold(value, collation))


@pytest.mark.parametrize(
    ("less", "greater", "strength"),
    [
        ("Th\u1ee7y", "Th\u1ee5y", 2),
        ("\u30d0\u30b9", "\u30d1\u30b9", 2),
        ("\u0e44\u0e21\u0e48", "\u0e44\u0e21\u0e49", 2),
        ("\u0915\u093c\u0932", "\u0915\u094d\u0932", 1),
        ("\u0438", "\u0439", 1),
        ("\u0404", "\u042f", 1),
        ("r", "\ua75b", 1),  # as in Unicode 8
        ("x2", "x\xb2", 3),
        ("\u3041", "\u3042", 3),
        ("\U00050000", "\U00050001", 1),  # unassigned
        ("\U0010ffff", "\uffff", 1),
    ],
)
def test_words_differ_from_a_strength_on(less: str, greater: str, strength: int) -> None:
    assert all(key(less, strength=level) == key(greater, strength=level) for level in range(1, strength))
    assert all(key(less, strength=level) < key(greater, strength=level) for level in range(strength, 4))


def test_order_of_accents_counts_only_without_normalization() -> None:
    one, other = "\xe2\u0323", "\u1ead"
    assert key(one) != key(other)
    assert key(one, normalization=True) == key(other, normalization=True)


@pytest.mark.parametrize(
    ("locale", "text", "letter"), [("en", "\u04e5\u0323\u0306", "\u0438"), ("es", "\u0144\u0327\u0303", "n")]
)
def test_letter_with_an_accent_above_becomes_no_other_by_a_later_one(locale: str, text: str, letter: str) -> None:
    assert key(text, locale, strength=1) == key(letter, locale, strength=1)


@pytest.mark.parametrize("locale", ORDERS)
def test_numbers_are_in_the_order_of_their_values(locale: str) -> None:
    nine, ten, padded = (key(text, locale, numericOrdering=True) for text in ("a9", "a\uff11\u0660", "a010"))
    assert nine < ten == padded


def test_code_is_no_string_and_a_reference_is_an_object() -> None:
    assert key(Code("a"), strength=1) not in (key("a", strength=1), key(Code("A"), strength=1))
    assert key(DBRef("c", "a"), strength=1) == key(DBRef("c", "A"), strength=1)


@pytest.mark.parametrize(
    "given",
    [
        *[{"locale": name} for name in ("sv", "fr_CA", "de@collation=phonebook", "es_ES@collation=traditional")],
        *[{"locale": "en", **option} for option in ({"strength": 4}, {"caseLevel": True}, {"alternate": "shifted"})],
    ],
)
def test_other_collations_are_refused_without_icu(given: dict[str, Any], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "icu", None)
    icu._collator.cache_clear()
    with pytest.raises(DocumentError, match="needs ICU"):
        parse_collation(given)


def test_text_whose_key_needs_quadratic_time_is_refused() -> None:
    assert key("\u0438" + "\u0323" * 20_000 + "\u0306", strength=1) == key("\u0439", strength=1)
    with pytest.raises(DocumentError, match="combining marks"):
        key("\u0f71" * 200)


@pytest.mark.parametrize("options", [{}, {"numericOrdering": True, "normalization": True}])
def test_key_is_the_same_in_pieces(monkeypatch: pytest.MonkeyPatch, options: dict[str, Any]) -> None:
    texts = ["Plain 12", "".join(one for one, _ in word_pairs.program(0)[1][:100])]
    whole = key(texts, "es", **options)
    for size in (1, 2, 7):
        monkeypatch.setattr(keys, "PIECE_CHARACTERS", size)
        assert key(texts, "es", **options) == whole


def test_keys_are_those_that_indexes_have_stored() -> None:
    """Other keys need a new version, so that the indexes are rebuilt."""
    digest = hashlib.sha256(gzip.decompress(resources.files(table.__package__).joinpath(table.FILE).read_bytes()))
    text = "".join(letters + marks for letters, marks in word_pairs.SCRIPTS.values()) + "\U00050000 l\xb7 a\u0308 \xf1"
    for locale in ORDERS:
        digest.update(key(text, locale) + key(text, locale, numericOrdering=True, normalization=True))
    assert (table.VERSION, digest.hexdigest()[:16]) == ("the collation table 2022.4", "ebd53074d28329a0")
