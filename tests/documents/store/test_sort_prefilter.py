"""A sort with a limit drops most documents by their bytes, and returns the beginning of the whole order."""

import random
from collections.abc import Callable
from datetime import datetime
from typing import Any

import pytest
from bson import DatetimeMS, Decimal128, Int64, ObjectId

from tests.documents.store.raw_bson import FIELDS, document, element
from tests.documents.store.shop import USERS, Shop, ids_of
from tests.documents.store.stepping import all_of
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout import limits
from zkv.documents.store.reading import sort_prefilter
from zkv.documents.store.reading.sorting import SortedDocuments

Draw = Callable[[random.Random], Any]
ODD: list[Any] = [None, [], [-99, 99], {"a": 99}, True, Decimal128("-7"), float("nan"), float("-inf"), -0.0, b"a"]
VALUES: list[Draw] = [
    lambda draw: draw.randrange(-9, 9),
    lambda draw: draw.choice([draw.uniform(-9, 9)] * 9 + [float("nan")]),
    lambda draw: Int64(draw.choice([0, 2**60, -(2**60)]) + draw.randrange(9)),
    lambda draw: "".join(draw.choices(["a", "B", "\0", "é", "\uffff", "\U00010000", "z" * 300], k=draw.randrange(4))),
    lambda draw: ObjectId(draw.randbytes(12)),
    lambda draw: draw.choice([datetime(draw.randrange(1900, 2100), 1, 1), DatetimeMS(-(2**62))]),
]
# These can look like the field `a`, or hide it.
OTHERS = [b"", element("ba", 99), element("s", "\x10a\0cccc"), element("o", {"a": -99}), *FIELDS.values()]


@pytest.mark.parametrize("seed", [*range(3), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(3, 80))])
def test_first_documents_are_those_of_a_sort_of_all(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    draw, shop = random.Random(seed), Shop()
    monkeypatch.setattr(limits, "PAGE_ROWS", 25)
    monkeypatch.setattr(sort_prefilter, "_DOCUMENTS_MIN", 2)
    kinds = draw.sample(VALUES, draw.choice([1, 1, 2, 3]))

    def drawn(number: int) -> bytes:
        value = draw.choice(kinds)(draw) if draw.random() < 0.95 else draw.choice(ODD)
        before, after = (draw.choice(OTHERS) if draw.random() < 0.1 else b"" for _ in range(2))
        own = element("a", value) if draw.random() < 0.97 else b""
        return document(element("_id", number), element("t", "x" * (number % 5)), before, own, after)

    shop.run(shop.client.create_collection(USERS, is_sharded=seed % 4 == 3))
    assert shop.run(shop.client.insert(USERS, list(map(drawn, range(90))))) == {"n": 90}
    for _ in range(8):
        sort = {path: draw.choice([1, -1]) for path in draw.choice([["a"], ["a", "_id"], ["a", "t"], ["t", "a"]])}
        skip, limit = draw.choice([0, 0, 3, 20]), draw.choice([1, 2, 10])
        query = {"filter": draw.choice([{}, {"t": {"$ne": "x"}}]), "sort": sort, "projection": {"_id": 1}}
        client = shop.client.with_collation({"locale": "en"}) if draw.random() < 0.2 else shop.client
        with monkeypatch.context() as unfiltered:
            unfiltered.setattr(sort_prefilter, "_WANTED_MAX", 0)
            wanted = ids_of(shop.run(all_of(client.find(USERS, **query, skip=skip, limit=limit))))
        assert ids_of(shop.run(all_of(client.find(USERS, **query, skip=skip, limit=limit)))) == wanted


@pytest.mark.parametrize("value", [VALUES[4], lambda draw: draw.random(), lambda draw: str(draw.random())])
def test_few_documents_get_a_sort_key(value: Draw, monkeypatch: pytest.MonkeyPatch) -> None:
    draw, shop, sizes, add = random.Random(1), Shop(), list[int](), SortedDocuments.add
    shop.insert(*({"_id": n, **({"b": "x" * n} if n % 2 else {}), "a": value(draw)} for n in range(400)))
    monkeypatch.setattr(SortedDocuments, "add", lambda self, *given: sizes.append(len(given[0])) or add(self, *given))
    assert len(shop.find(sort={"a": -1}, limit=5)) == 5
    assert 5 <= sum(sizes) < 40


def test_parallel_arrays_are_refused_in_a_document_that_comes_late() -> None:
    shop = Shop()
    shop.insert(*({"a": n, "b": [1, 2], "c": [1, 2] if n == 39 else 1} for n in range(40)))
    with pytest.raises(DocumentError, match="parallel arrays"):
        shop.find(sort={"a": 1, "b": 1, "c": 1}, limit=1)
