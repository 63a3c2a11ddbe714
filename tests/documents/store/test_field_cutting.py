"""Drawn pages give the same fields whether they are decoded in part or whole, and damage is refused alike."""

from collections.abc import Callable, Iterable
from random import Random
from typing import Any

import bson
import pytest

from tests.documents.store.raw_bson import FIELDS, document, element
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import field_cutting
from zkv.documents.store.layout.bson_codec import encode_exactly
from zkv.documents.store.layout.page_decoding import decoded_page, exact_fields
from zkv.documents.store.layout.pages import Page

NAMES = ["a", "b", "ab", "é", "", "$ref", "$id"]
PRICE = bson.Decimal128("1.50")
VALUES: list[Callable[[Random], Any]] = [
    lambda rng: rng.randrange(999),
    lambda rng: rng.choice([None, True, 1.5, bson.Int64(1), bson.MinKey(), bson.Timestamp(1, 2), PRICE]),
    lambda rng: "\x10a\0é" * rng.randrange(70),  # it looks like fields
    lambda rng: bson.Binary(rng.randbytes(rng.randrange(20))),
    lambda rng: bson.DBRef("c", "x" * rng.randrange(5)),
    lambda rng: bson.ObjectId(rng.randbytes(12)),
    lambda rng: [{"a": PRICE}] * rng.randrange(3),
]
Fields = list[tuple[str, bytes]]  # "a" stands for the names in one of the FIELDS, which tests always keep together


def drawn_page(rng: Random) -> list[Fields]:
    """Documents in a few layouts, each with a field that is worth cutting."""
    layouts = [[(rng.choice(NAMES), rng.choice(VALUES)) for _ in range(rng.randrange(6))] for _ in range(3)]
    layouts, odd = layouts[: rng.randint(1, 3)], rng.choice([b""] * 9 + [*FIELDS.values()])
    place, prices = rng.randrange(6), rng.choice([6, 30])
    page = []
    for _ in range(rng.choice([1, 3, 20, 70])):
        fields = [(name, element(name, value(rng))) for name, value in rng.choice(layouts)]
        fields.insert(place, ("lines", element("lines", [PRICE] * (prices + rng.randrange(2)))))
        page.append([*fields, ("a", odd)])
    return page


def joined(fields: Fields) -> bytes:
    return document(*(content for _, content in fields))


def outcome(
    decoded: Callable[..., Iterable[Any]], contents: list[bytes], names: frozenset[str], *, is_whole: bool
) -> list[bytes] | None:
    """The BSON of each document's fields with these names, or None if the page is refused."""
    try:
        documents = list(decoded(Page(contents, pytest.fail, contents), None if is_whole else names))
    except DocumentError as error:
        assert error.code == Code.InvalidBSON  # noqa: PT017  # not each page is refused
        return None
    return [encode_exactly({name: one[name] for name in one if name[:] in names}) for one in documents]


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("decoded", [decoded_page, exact_fields])
def test_partial_decoding_equals_full_decoding(decoded: Callable[..., Iterable[Any]], seed: int) -> None:
    rng = Random(seed)
    for _ in range(20):
        contents, names = list(map(joined, drawn_page(rng))), frozenset(rng.sample(NAMES, rng.randrange(4)))
        whole = outcome(decoded, contents, names, is_whole=True)
        assert whole is not None
        assert outcome(decoded, contents, names, is_whole=False) == whole


@pytest.mark.parametrize("seed", range(8))
def test_damage_is_refused_unless_it_is_within_an_unused_value(seed: int) -> None:
    rng, refused = Random(seed), 0
    for _ in range(25):
        page, names = drawn_page(rng)[:20], frozenset(("a", "b", *rng.sample(NAMES, 2)))
        contents, victim = list(map(joined, page)), rng.choice([0, len(page) - 1, rng.randrange(len(page))])
        is_unused = [False] * 4  # for each byte
        for name, content in page[victim]:
            head = min(len(name.encode()) + 2, len(content))
            is_unused += [False] * head + [name not in names] * (len(content) - head)
        is_unused.append(False)
        place = rng.choices(range(len(is_unused)), [1 if one else 10 for one in is_unused])[0]
        damaged = bytearray(contents[victim])
        damaged[place] = rng.choice([0, 255, rng.randrange(20), damaged[place] ^ 1])
        contents[victim] = bytes(damaged)
        whole, partial = (outcome(decoded_page, contents, names, is_whole=one) for one in (True, False))
        assert partial == whole or (whole is None and is_unused[place])
        refused += partial is None
    assert refused


def test_documents_of_frequent_layouts_are_cut_together(monkeypatch: pytest.MonkeyPatch) -> None:
    notes = [None if place % 2 else "x" * place for place in range(64)]
    contents = [bson.encode({"note": note, "lines": [PRICE] * 9, "a": 1}) for note in notes]
    monkeypatch.delattr(field_cutting, "_alone")
    assert field_cutting.cut(contents, {b"note", b"a"}) == [bson.encode({"note": note, "a": 1}) for note in notes]
