"""The intervals of a filter contain an index entry of every document that it finds."""

from typing import Any

import pytest
from bson import MaxKey, MinKey, Regex
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from zkv.documents.errors import DocumentError
from zkv.documents.query import Interval, compile_filter, equalities, intervals
from zkv.documents.values import encode_key, index_values, sort_key

SCALARS = st.sampled_from([None, True, 0, 1, 2, 2.0, -1.5, float("nan"), "", "a", "ab", "b", b"x"])
VALUES = st.recursive(
    SCALARS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from("ab"), inner, max_size=2),
    max_leaves=5,
)
DOCUMENTS = st.dictionaries(st.sampled_from("ab"), VALUES, max_size=2)
COMPARISONS = st.dictionaries(st.sampled_from(["$eq", "$gt", "$gte", "$lt", "$lte"]), VALUES, min_size=1, max_size=2)
CONDITIONS = st.one_of(
    VALUES,
    COMPARISONS,
    st.builds(lambda values: {"$in": values}, st.lists(VALUES, max_size=3)),
    st.builds(lambda inner: {"$elemMatch": inner}, COMPARISONS),
    st.sampled_from([{"$regex": "^a"}, {"$regex": "b"}, {"$exists": False}, {"$all": [1, "a"]}]),
)
FIELDS = st.dictionaries(st.sampled_from(["a", "b", "a.b"]), CONDITIONS, min_size=1, max_size=2)
FILTERS = st.one_of(FIELDS, st.builds(lambda parts: {"$or": parts}, st.lists(FIELDS, min_size=1, max_size=2)))


@pytest.mark.slow
@seed(1)
@settings(max_examples=100)
@given(spec=FILTERS, documents=st.lists(DOCUMENTS, max_size=8), descending=st.booleans())
def test_every_document_found_has_an_entry_in_the_intervals(
    spec: dict[str, Any], documents: list[dict[str, Any]], descending: bool
) -> None:
    ranges = {
        path: [interval.key_range(descending=descending) for interval in found]
        for path, found in intervals(spec).items()
    }
    for document in filter(compile_filter(spec).matches, documents):
        for path, keys in ranges.items():
            entries = [encode_key(value, descending=descending) + b"\x10" for value in index_values(document, path)]
            assert any(start <= entry < end for entry in entries for start, end in keys)


@pytest.mark.parametrize(
    ("spec", "wanted"),
    [
        ({"a": 5}, [Interval(5, 5)]),
        ({"a": {"$in": [2, 1, 1.0]}}, [Interval(1, 1), Interval(2, 2)]),
        ({"a": {"$gte": 5, "$lt": 9}}, [Interval(5, 9, includes_high=False)]),
        ({"a": {"$gt": 5, "$lt": 3}}, []),
        ({"$or": [{"a": {"$lt": 3}}, {"a": {"$lte": 5}}]}, [Interval(float("-inf"), 5)]),
        ({"$or": [{"a": 3}, {"b": 5}]}, None),
        ({"a": {"$ne": 5}}, [Interval(MinKey(), 5, includes_high=False), Interval(5, MaxKey(), includes_low=False)]),
        ({"a": {"$gt": "b"}}, [Interval("b", {}, includes_low=False, includes_high=False)]),
    ],
    ids=str,
)
def test_intervals_are_narrow_without_arrays(spec: dict[str, Any], wanted: list[Interval] | None) -> None:
    assert intervals(spec, has_arrays=False).get("a") == wanted


def test_pattern_with_literal_beginning_limits_the_strings() -> None:
    strings, _ = intervals({"a": {"$regex": r"^ab\.c*"}})["a"]
    assert strings == Interval("ab.", "ab/", includes_high=False)


@pytest.mark.parametrize(
    ("spec", "wanted"),
    [
        ({"a": 1, "b.c": 2, "b.d": {"$eq": 3}}, {"a": 1, "b": {"c": 2, "d": 3}}),
        ({"$and": [{"a": {"$in": [1]}}, {"b": {"$all": [2]}}], "c": {"$gt": 1}}, {"a": 1, "b": 2}),
        ({"a": {"$in": [1, 2]}, "$or": [{"b": 1}, {"b": 2}]}, {}),
    ],
    ids=str,
)
def test_upsert_takes_equalities(spec: dict[str, Any], wanted: dict[str, Any]) -> None:
    assert equalities(spec) == wanted


@pytest.mark.parametrize("spec", [{"a": 1, "$and": [{"a": 1}]}, {"a": 1, "a.b": 2}], ids=str)
def test_upsert_refuses_ambiguous_equalities(spec: dict[str, Any]) -> None:
    with pytest.raises(DocumentError, match="cannot infer query fields to set"):
        equalities(spec)


@pytest.mark.parametrize(
    ("condition", "text"),
    [
        ({"$regex": Regex("^a"), "$options": "i"}, "A"),
        (Regex("^a(?#comment)*"), "b"),
        (Regex("^a\\\n"), "a\n"),
        (Regex("^\U0010ffff"), "\U0010ffffa"),
    ],
)
def test_prefix_of_a_pattern_excludes_no_match(condition: object, text: str) -> None:
    assert compile_filter({"a": condition}).matches({"a": text})
    strings = intervals({"a": condition})["a"][0]
    assert sort_key(strings.low) <= sort_key(text) < sort_key(strings.high)
