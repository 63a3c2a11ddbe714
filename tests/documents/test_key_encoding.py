"""Encoded values sort as the values do."""

import itertools

import pytest
from bson import Binary, Code, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from zkv.documents.values import MISSING, encode_key, is_exact, sort_key

ASCENDING: list[object] = [
    MinKey(),
    MISSING,
    None,
    float("nan"),
    float("-inf"),
    Decimal128("-1E+400"),
    -(2.0**63),
    -1.5,
    Decimal128("-1.2"),
    Decimal128("-1E-6000"),
    0,
    Decimal128("1E-6000"),
    5e-324,
    Decimal128("0.1"),
    0.1,  # slightly above a tenth
    1,
    2.0**53,
    Int64(2**53 + 1),
    Decimal128("9007199254740993.5"),
    Int64(2**63 - 1),
    2.0**63,
    Decimal128("1E+400"),
    float("inf"),
    "",
    "a",
    "a\0",
    "a\0b",
    "ab",
    "é",
    "\U0001f600",
    {},
    {"a": None},
    {"b": 1},
    {"b": 1, "a": 1},
    {"a": "x"},
    [],
    [1],
    [1, 2],
    ["a"],
    [[]],
    b"\xff",
    Binary(b"\0", 5),
    b"aa",
    ObjectId("000000000000000000000001"),
    ObjectId("000000000000000000000002"),
    False,
    True,
    Timestamp(1, 2),
    Timestamp(2, 1),
    Regex("a"),
    Regex("a", "i"),
    Code("x"),
    Code("x", {}),
    MaxKey(),
]


def test_sort_keys_ascend() -> None:
    keys = [sort_key(value) for value in ASCENDING]
    assert all(one < other and one != other for one, other in itertools.pairwise(keys))


def test_encoded_keys_ascend_or_descend() -> None:
    assert sorted(ASCENDING, key=encode_key) == ASCENDING
    descending = sorted(ASCENDING, key=lambda value: encode_key(value, descending=True))
    assert descending == ASCENDING[::-1]


@pytest.mark.parametrize("equal", [[1, 1.0, Int64(1), Decimal128("1.00")], [0.0, -0.0, Decimal128("-0")]])
def test_equal_numbers_have_one_key(equal: list[object]) -> None:
    assert len({encode_key(value) for value in equal}) == len({sort_key(value) for value in equal}) == 1


def test_long_values_are_shortened_and_stay_distinct() -> None:
    values = ["a" * 1980, "a" * 1990 + "b", "a" * 1990 + "c", "b"]
    keys = [encode_key(value) for value in values]
    assert [is_exact(key) for key in keys] == [True, False, False, True]
    assert len(set(keys)) == 4
    assert max(map(len, keys)) == 2_000
    assert keys[0] < min(keys[1:3]) <= max(keys[1:3]) < keys[3]


INTEGERS = st.integers(-(2**63), 2**63 - 1) | st.integers(2**53 - 3, 2**53 + 3)
DIGITS = st.integers(-(10**34) + 1, 10**34 - 1)
NUMBERS = st.one_of(
    INTEGERS,
    st.floats(),
    INTEGERS.map(float),
    st.builds(
        lambda digits, power: Decimal128(f"{digits}E{power}"), DIGITS, st.integers(-60, 60) | st.integers(-6176, 6111)
    ),
    INTEGERS.map(lambda number: Decimal128(str(number))),
)
SCALARS = st.one_of(
    NUMBERS, st.text("a\0\1\xff", max_size=4), st.binary(max_size=3), st.sampled_from([None, True, False])
)
VALUES = st.recursive(
    SCALARS, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text("a\0", max_size=2), inner, max_size=3)
)


@pytest.mark.slow
@seed(1)
@settings(max_examples=120)
@given(one=st.lists(VALUES, min_size=2, max_size=2), other=st.lists(VALUES, min_size=2, max_size=2))
def test_sequences_of_keys_compare_as_their_values(one: list[object], other: list[object]) -> None:
    wanted, found = [sort_key(one), sort_key(other)], [b"".join(map(encode_key, values)) for values in (one, other)]
    assert (wanted[0] < wanted[1], wanted[0] == wanted[1]) == (found[0] < found[1], found[0] == found[1])


@seed(1)
@settings(max_examples=120)
@given(one=NUMBERS, other=NUMBERS)
def test_numbers_compare_by_exact_value(one: object, other: object) -> None:
    ascending = sort_key(one) < sort_key(other)
    assert ascending == (encode_key(one) < encode_key(other))
    assert ascending == (encode_key(one, descending=True) > encode_key(other, descending=True))
