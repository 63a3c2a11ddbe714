"""Conditions that compare a value with an operand: $eq, $gt, $gte, $lt, $lte and $in.

Only values of the operand's type are compared. The common types have quick functions of their own, since a filter runs
for each document of a scan.
"""

import datetime
import operator
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from bson import Decimal128, Int64, ObjectId, Regex

from zkv.documents.meter import each
from zkv.documents.query.path_search import Predicate
from zkv.documents.query.patterns import pattern_matches
from zkv.documents.values import MISSING
from zkv.documents.values.collated import FOLD, sort_key
from zkv.documents.values.order import DATE, MAX_KEY, MIN_KEY, NAN, NULL, NUMBER, STRING, Verbatim, is_undefined

Compare = Callable[[Any, Any], bool]

RANGES: dict[str, Compare] = {
    "$gt": operator.gt,
    "$gte": operator.ge,
    "$lt": operator.lt,
    "$lte": operator.le,
}
_PLAIN_NUMBERS = {int, float, Int64}


def equal_to(operand: object) -> Predicate:
    """Return a predicate for whether a value equals the operand. Null also equals undefined and a missing field."""
    kind = type(operand)
    if operand is None:
        return lambda value: value is None or value is MISSING or (type(value) is Verbatim and is_undefined(value))
    if kind is ObjectId or (kind is str and FOLD.get() is None):
        return partial(operator.eq, operand)
    key = sort_key(operand)
    if kind in _PLAIN_NUMBERS and key[1] is not NAN:
        return partial(_equals_number, operand)
    return lambda value: sort_key(value) == key


def _equals_number(operand: object, value: object) -> bool:
    kind = type(value)
    return (kind in _PLAIN_NUMBERS and value == operand) or (kind is Decimal128 and sort_key(value)[1] == operand)


def in_range(name: str, operand: object) -> Predicate:
    """Return a predicate for the comparison `name`, such as `$gt`, with the operand.

    Values of another type never match, unless the operand is MinKey or MaxKey. All numbers count as one type. With null
    or NaN as the operand, `$gte` and `$lte` test for equality, and `$gt` and `$lt` never match.
    """
    compare = RANGES[name]
    key = sort_key(operand)
    rank, limit = key
    is_inclusive = compare(0, 0)
    if rank == NULL:
        return equal_to(None) if is_inclusive else _never
    if rank in (MIN_KEY, MAX_KEY):
        return lambda value: compare(sort_key(None if value is MISSING else value), key)
    if limit is NAN:
        return equal_to(operand) if is_inclusive else _never
    if type(operand) is str and FOLD.get() is None:
        return lambda value: compare(value, operand) if type(value) is str else _compare_symbol(compare, value, operand)
    if rank == NUMBER:
        return partial(_compare_number, compare, limit)
    if rank == DATE and isinstance(operand, datetime.datetime) and operand.tzinfo is None:
        return _compared_date(compare, operand, limit)

    def holds(value: object) -> bool:
        found_rank, found = sort_key(value)
        return found_rank == rank and compare(found, limit)

    return holds


def _compared_date(compare: Compare, operand: datetime.datetime, limit: int) -> Predicate:
    operand = operand.replace(microsecond=operand.microsecond // 1000 * 1000)

    def holds(value: object) -> bool:
        if type(value) is datetime.datetime and value.tzinfo is None:
            return compare(value, operand)
        rank, found = sort_key(value)
        return rank == DATE and compare(found, limit)

    return holds


def _compare_number(compare: Compare, limit: Any, value: object) -> bool:
    if type(value) in _PLAIN_NUMBERS:
        return value == value and compare(value, limit)  # a Decimal refuses to be compared with NaN
    if type(value) is not Decimal128:
        return False
    number = sort_key(value)[1]
    return number is not NAN and compare(number, limit)


def _compare_symbol(compare: Compare, value: object, operand: str) -> bool:
    return type(value) is Verbatim and type(value.decoded) is str and compare(value.decoded, operand)


def _never(_: object) -> bool:
    return False


def one_of(operands: Iterable[object]) -> Predicate:
    """Return the predicate of `$in`: a value equals an operand, or matches one that is a regular expression.

    An operand of null also matches a missing field.
    """
    operands = list(operands)
    keys = frozenset(map(sort_key, each(operands)))
    strings = frozenset(key for rank, key in keys if rank == STRING)
    fold = FOLD.get()
    patterns = [pattern_matches(operand) for operand in each(operands) if isinstance(operand, Regex)]
    finds_missing = sort_key(None) in keys

    def holds(value: object) -> bool:
        if type(value) is str:
            return (value if fold is None else fold(value)) in strings or (
                bool(patterns) and any(matches(value) for matches in each(patterns))
            )
        if value is MISSING:
            return finds_missing
        if type(value) is Verbatim and (value.decoded is None or type(value.decoded) is str):
            return holds(value.decoded)
        return sort_key(value) in keys

    return holds
