"""Expressions: values, types of numbers and error codes as MongoDB has them."""

import datetime

import pytest
from bson import DBRef, Decimal128, Int64, ObjectId, Regex, Timestamp, decode, encode

from zkv.documents.environment import Environment
from zkv.documents.errors import DocumentError
from zkv.documents.expressions import compile_expression, variables_of
from zkv.documents.values import MISSING

ENVIRONMENT = Environment(1_600_000_000_000, ObjectId, lambda: 0.25)
DATE = datetime.datetime(2021, 3, 14, 15, 9, 26, 535000)
LONG_MAX = Int64(2**63 - 1)
REFERENCE = DBRef("makers", 7)
DOCUMENT = {
    "_id": 1,
    "ref": REFERENCE,
    "refs": [REFERENCE],
    "n": 5,
    "l": [{"b": 1}, {"b": 2}, 7, {"c": 3}],
    "o": {"x": {"y": 1}},
    "s": "abc",
    "z": None,
}

VALUES: list[tuple[object, object]] = [
    # field paths and variables
    ("$n", 5),
    ("$o.x.y", 1),
    ("$l.b", [1, 2]),
    ("$l.0", []),
    ("$ref.$id", 7),
    ("$refs.$ref", ["makers"]),
    ("$missing", MISSING),
    ("$$ROOT.n", 5),
    ("$$REMOVE", MISSING),
    ("$$NOW", datetime.datetime(2020, 9, 13, 12, 26, 40)),
    ({"a": "$missing", "b": ["$missing"]}, {"b": [None]}),
    ({"$literal": "$n"}, "$n"),
    ({"$let": {"vars": {"n": 7}, "in": {"$add": ["$$n", "$n"]}}}, 12),
    ({"$let": {"vars": {"CURRENT": "$o"}, "in": ["$x.y", "$$ROOT.n"]}}, [1, 5]),
    # the type of a number is the widest of the operands
    ({"$add": [2**31 - 1, 1]}, Int64(2**31)),
    ({"$add": [LONG_MAX, 1]}, 2.0**63),
    ({"$add": [0.1, Decimal128("1")]}, Decimal128("1.100000000000000")),
    ({"$multiply": [Int64(2), 3]}, Int64(6)),
    ({"$divide": [6, 2]}, 3.0),
    ({"$mod": [-7, 3]}, -1),
    ({"$pow": [2, 3]}, 8),
    ({"$pow": [2, 63]}, 2.0**63),
    ({"$round": 2.5}, 2.0),
    ({"$round": [1250, -2]}, 1200),
    ({"$trunc": [1.789, 2]}, 1.78),
    ({"$add": ["$n", "$missing"]}, None),
    ({"$add": [DATE, 1.5]}, DATE + datetime.timedelta(milliseconds=2)),
    ({"$subtract": [DATE, DATE]}, Int64(0)),
    ({"$sum": ["$n", "x", None]}, 5),
    ({"$avg": [[1, 2]]}, 1.5),
    ({"$max": [[1, "x", None]]}, "x"),
    # comparisons and conditions
    ({"$eq": [1, 1.0]}, True),
    ({"$lt": ["$missing", "$z"]}, True),
    ({"$and": []}, True),
    ({"$or": ["$z", ""]}, True),
    ({"$ifNull": ["$missing", "$z", 7]}, 7),
    ({"$cond": ["$n", "yes", "no"]}, "yes"),
    ({"$switch": {"branches": [{"case": {"$gt": ["$n", 9]}, "then": 1}], "default": 2}}, 2),
    # strings: bytes or code points
    ({"$concat": ["a", "$s"]}, "aabc"),
    ({"$toUpper": "aé"}, "Aé"),
    ({"$substrCP": ["hélo", 1, 2]}, "él"),
    ({"$strLenBytes": "hé"}, 3),
    ({"$indexOfBytes": ["héllo", "l"]}, 3),
    ({"$split": ["a,b", ","]}, ["a", "b"]),
    ({"$trim": {"input": " a "}}, "a"),
    ({"$regexMatch": {"input": "$s", "regex": Regex("B", "i")}}, True),
    ({"$regexFind": {"input": "xabc", "regex": "(a)(z)?"}}, {"match": "a", "idx": 1, "captures": ["a", None]}),
    # arrays, sets and objects
    ({"$arrayElemAt": [[1, 2], -1]}, 2),
    ({"$arrayElemAt": [[1, 2], 5]}, MISSING),
    ({"$slice": [[1, 2, 3], -5, 1]}, [1]),
    ({"$range": [5, 0, -2]}, [5, 3, 1]),
    ({"$in": [1.0, [1]]}, True),
    ({"$map": {"input": "$l", "as": "x", "in": "$$x.b"}}, [1, 2, None, None]),
    ({"$filter": {"input": [1, 2, 3], "cond": {"$gt": ["$$this", 1]}, "limit": 1}}, [2]),
    ({"$reduce": {"input": [1, 2], "initialValue": 0, "in": {"$add": ["$$value", "$$this"]}}}, 3),
    ({"$zip": {"inputs": [[1, 2], [3]], "useLongestLength": True, "defaults": [0, 9]}}, [[1, 3], [2, 9]]),
    ({"$sortArray": {"input": [{"a": 2}, 5, {"a": 1}], "sortBy": {"a": 1}}}, [5, {"a": 1}, {"a": 2}]),
    ({"$setUnion": [[2, 1], [3, 1]]}, [1, 2, 3]),
    ({"$setDifference": [[3, 1, 1, 2], [2]]}, [3, 1]),
    ({"$mergeObjects": ["$o", None, {"x": 1}]}, {"x": 1}),
    ({"$arrayToObject": [[["a", 1], ["a", 2]]]}, {"a": 2}),
    ({"$objectToArray": {"a": 1}}, [{"k": "a", "v": 1}]),
    ({"$setField": {"field": "a.b", "input": {"c": 1}, "value": 5}}, {"c": 1, "a.b": 5}),
    # types and conversions
    ({"$type": "$missing"}, "missing"),
    ({"$toInt": -5.9}, -5),
    ({"$toLong": DATE}, Int64(1615734566535)),
    ({"$toString": 1e20}, "1e+20"),
    ({"$toString": 5.0}, "5"),
    ({"$toDecimal": 0.1}, Decimal128("0.100000000000000")),
    ({"$convert": {"input": "x", "to": "int", "onError": "bad"}}, "bad"),
    ({"$convert": {"input": "$missing", "to": "int", "onNull": "none"}}, "none"),
    ({"$toBool": "false"}, True),
    # dates
    ({"$hour": {"date": DATE, "timezone": "+05:30"}}, 20),
    ({"$dayOfWeek": DATE}, 1),
    ({"$week": datetime.datetime(2021, 1, 3)}, 1),
    ({"$isoWeekYear": datetime.datetime(2021, 1, 1)}, Int64(2020)),
    ({"$year": Timestamp(5, 1)}, 1970),
    ({"$dateToString": {"date": DATE, "format": "%Y-%m-%d %j %U %V %z"}}, "2021-03-14 073 11 10 +0000"),
    ({"$dateToString": {"date": DATE}}, "2021-03-14T15:09:26.535Z"),
    ({"$dateFromString": {"dateString": "2021-03-14T15:09:26+02:00"}}, datetime.datetime(2021, 3, 14, 13, 9, 26)),
    ({"$dateFromParts": {"year": 2021, "month": 14, "day": 35}}, datetime.datetime(2022, 3, 7)),
    (
        {"$dateAdd": {"startDate": datetime.datetime(2021, 1, 31), "unit": "month", "amount": 1}},
        datetime.datetime(2021, 2, 28),
    ),
    ({"$dateDiff": {"startDate": datetime.datetime(2020, 12, 31), "endDate": DATE, "unit": "year"}}, Int64(1)),
    ({"$dateTrunc": {"date": DATE, "unit": "week", "startOfWeek": "monday"}}, datetime.datetime(2021, 3, 8)),
    ({"$dateTrunc": {"date": DATE, "unit": "day", "binSize": 7}}, datetime.datetime(2021, 3, 13)),
]

REFUSED: list[tuple[object, int]] = [
    ({"$nosuch": 1}, 168),
    ({"$add": [1], "$subtract": [1]}, 15983),
    ("$$nosuch", 17276),
    ("$a..b", 15998),
    ({"$eq": [1]}, 16020),
    ({"$add": [1, "x"]}, 14),
    ({"$divide": [1, 0]}, 2),
    ({"$cond": [True, 1, {"$divide": [1, 0]}]}, 2),  # constants are evaluated first
    ({"$size": "$missing"}, 17124),
    ({"$concat": ["a", 5]}, 16702),
    ({"$toInt": "5.5"}, 241),
    ({"$arrayElemAt": [5, 0]}, 28689),
    ({"$map": {"input": [1], "as": "X", "in": 1}}, 9),
    ({"$regexMatch": {"input": "a", "regex": "("}}, 51111),
    ({"$hour": {"date": DATE, "timezone": "Nowhere/Town"}}, 40485),
    ({"$range": [0, 2**31 - 1]}, 146),
    # short expressions with huge values
    (
        {"$reduce": {"input": {"$range": [0, 90]}, "initialValue": "a", "in": {"$concat": ["$$value", "$$value"]}}},
        10334,
    ),
    ({"$reduce": {"input": {"$range": [0, 5000]}, "initialValue": 1, "in": ["$$value"]}}, 15),
]


def evaluate(spec: object) -> object:
    """Return the expression's value. The specification comes from the wire, as BSON."""
    expression = compile_expression(decode(encode({"spec": spec}))["spec"])
    return expression(decode(encode(DOCUMENT)), variables_of(ENVIRONMENT))


@pytest.mark.parametrize(("spec", "expected"), VALUES, ids=str)
def test_expression_has_value_and_type(spec: object, expected: object) -> None:
    found = evaluate(spec)
    assert found is MISSING if expected is MISSING else encode({"": found}) == encode({"": expected})


@pytest.mark.parametrize(("spec", "code"), REFUSED, ids=str)
def test_invalid_expression_is_refused_with_code(spec: object, code: int) -> None:
    with pytest.raises(DocumentError) as caught:
        evaluate(spec)
    assert caught.value.code == code


def test_random_numbers_come_from_the_environment() -> None:
    assert evaluate({"$rand": {}}) == 0.25
