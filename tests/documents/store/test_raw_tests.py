"""A test of the BSON passes each document that matches, and few others."""

import random
from datetime import datetime
from typing import Any

import bson
import pytest
from bson import Code, DBRef, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex

from tests.documents.store.shop import Shop
from zkv.documents.query import compile_filter
from zkv.documents.store.layout import limits
from zkv.documents.store.sources.bson_prefilters import raw_test

DATE = datetime.fromisoformat("2020-01-01")
SCALARS: list[Any] = [
    *(None, -1, 0, 1, 1.0, 1.5, Int64(2**53 + 1), 2.0**53, float("nan"), float("inf"), Decimal128("1"), True, False),
    *("", "a", "ab", "é", "\U0001f600", "\x01a\0", "\x02a\0\xff\xff", Code("a"), b"\x12a\0", MinKey(), MaxKey()),
    *(DATE, DATE.replace(year=1960), ObjectId(b"a" * 12), Regex("^a"), DBRef("c", 1, a=1)),
]


def random_value(source: random.Random, depth: int = 0) -> Any:
    kind = source.randrange(6 if depth < 2 else 4)
    if kind == 4:
        return [random_value(source, depth + 1) for _ in range(source.randrange(3))]
    return {source.choice("ab"): random_value(source, depth + 1)} if kind == 5 else source.choice(SCALARS)


def random_filter(source: random.Random) -> dict[str, Any]:
    value = source.choice([one for one in SCALARS if not isinstance(one, Regex)])
    compared = {source.choice(["$gt", "$gte", "$lt", "$lte", "$eq", "$ne"]): value}
    conditions = [random_value(source), compared, {"$in": source.sample(SCALARS, 2)}, {"$elemMatch": compared}]
    return {source.choice(["a", "a", "b", "a.a", "a.b", "a.0"]): source.choice(conditions)}


def test_no_matching_document_fails_the_test() -> None:
    source = random.Random(1)
    contents = [
        bson.encode({name: random_value(source) for name in source.sample(["a", "b", "ba"], 2)}) for _ in range(200)
    ]
    documents = {content: bson.decode(content) for content in contents}
    failed = 0
    for _ in range(500):
        one, other = random_filter(source), random_filter(source)
        spec = source.choice([one, one, one | other, {"$or": [one, other]}])
        matches, test = compile_filter(spec).matches, raw_test(spec)
        left_out = [document for content, document in documents.items() if test is not None and not test(content)]
        assert not any(map(matches, left_out)), spec
        failed += len(left_out)
    assert failed > 30_000


@pytest.mark.parametrize("condition", ["c", {"$gt": 2}, {"$lt": DATE}, {"$regex": "^c"}, True, {"$in": [3, 4]}])
def test_other_values_fail_the_test(condition: Any) -> None:
    test = raw_test({"a": condition})
    assert test is not None
    assert not any(test(bson.encode({"a": value, "ba": 3})) for value in ("b", 1, 1.5, False, DATE.replace(year=2021)))


def test_a_scan_finds_a_large_document(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ROW_BYTES", 1_000)
    shop = Shop()
    shop.insert({"_id": 1, "a": "x", "text": "y" * 3_000}, {"_id": 2, "a": "z"})
    assert [one["_id"] for one in shop.find({"a": "x"})] == [1]
