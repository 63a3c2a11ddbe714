"""Filters find what MongoDB finds, also where this is easy to get wrong."""

import datetime
from collections.abc import Callable
from typing import Any

import pytest
from bson import DBRef, Decimal128, Int64, MaxKey, MinKey, Regex

from zkv.documents.errors import Code, DocumentError
from zkv.documents.limits import DOCUMENT_LEVELS_MAX
from zkv.documents.query import compile_filter

NAN = float("nan")

# (the values of `a`, the condition on `a`, the places of the values found). `...` is a document without `a`.
VALUES: list[tuple[list[Any], Any, list[int]]] = [
    # numbers compare by value, and only with numbers
    ([1, 1.0, Int64(1), Decimal128("1.0"), True, "1"], 1, [0, 1, 2, 3]),
    ([2**53, Int64(2**53 + 1)], {"$gt": 2.0**53}, [1]),
    ([6, "x", None, ..., [1, 9]], {"$gt": 5}, [0, 4]),
    ([NAN, Decimal128("NaN"), 1], {"$lt": Decimal128("5")}, [2]),
    ([NAN, Decimal128("NaN"), 1], {"$gte": NAN}, [0, 1]),
    # null and missing
    ([None, ..., [None], 0, []], None, [0, 1, 2]),
    ([None, ..., 0], {"$gte": None}, [0, 1]),
    ([None, ...], {"$lt": None}, []),
    ([None, ..., 5], {"$ne": 5}, [0, 1]),
    ([None, ..., 5], {"$nin": [5, None]}, []),
    ([None, ...], {"$type": "null"}, [0]),
    ([None, ..., []], {"$exists": True}, [0, 2]),
    # arrays count by their elements and as a whole
    ([[5, 15], [7], 20], {"$gt": 5, "$lt": 15}, [0, 1]),
    ([[5, 15], [7], 7], {"$elemMatch": {"$gt": 5, "$lt": 15}}, [1]),
    ([[1, 2], [[1, 2]], [2, 1]], [1, 2], [0, 1]),
    ([[1, 2, 3], [1], 1], {"$all": [1, 2]}, [0]),
    ([[1, 2], 2, [[1, 2]]], {"$size": 2}, [0]),
    ([[{"b": 1, "c": 2}], [{"b": 1}, {"c": 2}]], {"$elemMatch": {"b": 1, "c": 2}}, [0]),
    ([[[{"b": 2}]], [{"b": 2}]], {"$elemMatch": {"0.b": 2}}, [0]),
    ([[DBRef("a", 1)], [DBRef("a", 2)]], {"$elemMatch": {"$id": 2}}, [1]),
    # documents compare with the order of their fields
    ([{"x": 1, "y": 2}, {"y": 2, "x": 1}], {"x": 1, "y": 2}, [0]),
    # the rest
    ([-5, 5, 5.9, "5", NAN], {"$mod": [3, 2]}, [1, 2]),
    ([-5], {"$mod": [3, -2]}, [0]),
    ([0, 1, -1, 1.5, b"\1"], {"$bitsAllSet": [0]}, [1, 2, 4]),
    (["abc", "ABC", Regex("^ab")], Regex("^ab"), [0, 2]),
    (["abc", "ABC"], {"$regex": "^ab", "$options": "i"}, [0, 1]),
    (["abc", "x", 5], {"$in": [Regex("b"), 5]}, [0, 2]),
    (["abc", "x", ...], {"$not": Regex("b")}, [1, 2]),
    ([MinKey(), MaxKey(), 5, ...], {"$lt": MaxKey()}, [0, 2, 3]),
    ([datetime.datetime(2020, 1, 1), 5], {"$lt": datetime.datetime(2021, 1, 1)}, [0]),
    ([1, 2], {"$gt": 0, "$not": {"$gt": 1}}, [0]),
]

# (the document, a filter, whether it is found)
PATHS: list[tuple[dict[str, Any], dict[str, Any], bool]] = [
    ({"a": 1}, {"a.b": None}, True),
    ({"a": [{}]}, {"a.b": None}, True),
    ({"a": []}, {"a.b": None}, False),
    ({"a": [1, {"b": 2}]}, {"a.b": None}, False),
    ({"a": [{"b": 1}, {"b": 3}]}, {"a.b": 3}, True),
    ({"a": [[{"b": 1}]]}, {"a.b": 1}, False),
    ({"a": [7, 8]}, {"a.1": 8}, True),
    ({"a": {"1": 8}}, {"a.1": 8}, True),
    ({"a": [[1, 2]]}, {"a.0": 1}, False),
    ({"a": [[1, 2]]}, {"a.0.0": 1}, True),
    ({"a": [{"x": 1}]}, {"a.0": {"$exists": False}}, False),
    ({"a.b": 1}, {"a.b": 1}, False),
    ({"a": 1, "b": 2}, {"$or": [{"a": 5}, {"b": 2}]}, True),
    ({"a": 1, "b": 2}, {"$nor": [{"a": 5}, {"b": 2}]}, False),
    ({"a": 1, "b": 2}, {"$and": [{"a": 1}, {"b": {"$gt": 1}}], "$comment": "both"}, True),
    ({"a": 1, "b": 2}, {"$expr": {"$lt": ["$a", "$b"]}}, True),
]

ERRORS: list[tuple[dict[str, Any], int]] = [
    ({"a": {"$foo": 1}}, Code.BadValue),
    ({"$foo": 1}, Code.BadValue),
    ({"a": {"$gt": 1, "b": 1}}, Code.BadValue),
    ({"a": {"$in": 1}}, Code.BadValue),
    ({"a": {"$in": [{"$gt": 1}]}}, Code.BadValue),
    ({"a": {"$not": 1}}, Code.BadValue),
    ({"a": {"$mod": [0, 1]}}, Code.BadValue),
    ({"a": {"$size": -1}}, Code.BadValue),
    ({"a": {"$type": []}}, Code.FailedToParse),
    ({"a": {"$ne": Regex("x")}}, Code.BadValue),
    ({"a": {"$regex": "("}}, 51091),
    ({"$or": []}, Code.BadValue),
    ({"$and": [1]}, Code.BadValue),
    ({"$where": "true"}, 6108304),
    ({"$expr": {"$function": {}}}, 31264),
]


@pytest.mark.parametrize(("values", "condition", "found"), VALUES, ids=lambda part: str(part)[:60])
def test_condition_finds_values(values: list[Any], condition: Any, found: list[int]) -> None:
    matches = compile_filter({"a": condition}).matches
    documents = [{} if value is ... else {"a": value} for value in values]
    assert [place for place, document in enumerate(documents) if matches(document)] == found


@pytest.mark.parametrize(("document", "spec", "is_found"), PATHS, ids=str)
def test_path_leads_through_arrays(document: dict[str, Any], spec: dict[str, Any], is_found: bool) -> None:
    assert compile_filter(spec).matches(document) is is_found


@pytest.mark.parametrize(("spec", "code"), ERRORS, ids=str)
def test_invalid_filter_has_code_of_mongodb(spec: dict[str, Any], code: int) -> None:
    with pytest.raises(DocumentError) as error:
        compile_filter(spec)
    assert error.value.code == code


def test_variables_are_known_to_expressions() -> None:
    matches = compile_filter({"$expr": {"$eq": ["$a", "$$wanted"]}}, {"wanted": 5}).matches
    assert [matches({"a": value}) for value in (5, 6)] == [True, False]


def test_time_is_not_silently_missing() -> None:
    matches = compile_filter({"$expr": {"$lt": ["$a", "$$NOW"]}}).matches
    with pytest.raises(DocumentError, match="NOW"):
        matches({"a": 1})


def nested(levels: int, wrap: Callable[[Any], Any]) -> Any:
    spec: Any = {"a": 1}
    for _ in range(levels):
        spec = wrap(spec)
    return spec


def test_depth_of_filters_is_bounded() -> None:
    assert compile_filter(nested(DOCUMENT_LEVELS_MAX - 1, lambda spec: {"$and": [spec]})).matches({"a": 1})
    for wrap in (lambda spec: {"$or": [spec]}, lambda spec: {"a": {"$elemMatch": spec}}, lambda spec: {"$not": spec}):
        with pytest.raises(DocumentError) as error:
            compile_filter({"a": {"$elemMatch": nested(1_000, wrap)}})
        assert error.value.code == Code.Overflow
