"""Compiles the keywords of a JSON schema that restrict types, numbers and strings."""

import operator
from fractions import Fraction
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.query.comparisons import in_range
from zkv.documents.query.json_schema.rules import Document, Rule, Spec, failure, number, size, typed
from zkv.documents.query.patterns import pattern_matches, pattern_of
from zkv.documents.query.value_types import has_type
from zkv.documents.scalars.numbers import is_number, to_decimal
from zkv.documents.scalars.types import type_name
from zkv.documents.values import sort_key
from zkv.documents.values.order import is_string

_JSON_TYPES: Final = {"array": "array", "boolean": "bool", "null": "null", "number": "number", "object": "object"}
_BOUNDS: Final = {"minimum": ("exclusiveMinimum", "$gte", "$gt"), "maximum": ("exclusiveMaximum", "$lte", "$lt")}


def has_bson_type(keyword: str, operand: Any, spec: Spec) -> Rule:
    """Compile `bsonType`, which names BSON types, or `type`, which names JSON types."""
    names = operand if isinstance(operand, list) else [operand]
    if keyword == "type":
        for name in names:
            if not is_string(name) or (name not in _JSON_TYPES and name != "string"):
                raise DocumentError(f"$jsonSchema type '{name}' is not currently supported.", Code.FailedToParse)
        names = [_JSON_TYPES.get(name, name) for name in names]
    holds = has_type(keyword, names)

    def rule(value: Any) -> Document | None:
        if holds(value):
            return None
        return failure(keyword, operand, "type did not match", value) | {"consideredType": type_name(value)}

    return rule


def is_one_of(keyword: str, operand: Any, spec: Spec) -> Rule:
    """Compile `enum`, which lists the allowed values."""
    if not typed(keyword, operand, list, "an array"):
        raise DocumentError(f"$jsonSchema keyword '{keyword}' cannot be an empty array", Code.FailedToParse)
    allowed = {sort_key(value) for value in each(operand)}
    return lambda value: (
        None if sort_key(value) in allowed else failure(keyword, operand, "value was not found in enum", value)
    )


def is_bounded(keyword: str, operand: Any, spec: Spec) -> Rule:
    """Compile `minimum` or `maximum` for numbers. `exclusiveMinimum` or `exclusiveMaximum` makes it strict."""
    exclusive, inclusive_test, exclusive_test = _BOUNDS[keyword]
    is_exclusive = typed(exclusive, spec.get(exclusive, False), bool, "a boolean")
    holds = in_range(exclusive_test if is_exclusive else inclusive_test, number(keyword, operand))
    given = {name: spec[name] for name in (keyword, exclusive) if name in spec}

    def rule(value: Any) -> Document | None:
        if not is_number(value) or holds(value):
            return None
        return failure(keyword, operand, "comparison failed", value) | {"specifiedAs": given}

    return rule


def needs_bound(keyword: str, operand: Any, spec: Spec) -> Rule:
    """Check that `exclusiveMinimum` or `exclusiveMaximum` has its bound. `is_bounded` enforces both together."""
    other = next(name for name, (exclusive, _, _) in _BOUNDS.items() if exclusive == keyword)
    if other not in spec:
        what = f"$jsonSchema keyword '{other}' must be a present if {keyword} is present"
        raise DocumentError(what, Code.FailedToParse)
    return lambda value: None


def is_multiple(keyword: str, operand: Any, spec: Spec) -> Rule:
    """Compile `multipleOf`: a number must be divisible by the operand."""
    divisor = to_decimal(number(keyword, operand))
    if not divisor.is_finite() or divisor <= 0:
        raise DocumentError(f"$jsonSchema keyword '{keyword}' must have a positive value", Code.FailedToParse)

    def rule(value: Any) -> Document | None:
        found = to_decimal(value) if is_number(value) else None
        if found is None or (found.is_finite() and not Fraction(found) % Fraction(divisor)):
            return None
        return failure(keyword, operand, "considered value is not a multiple of the specified value", value)

    return rule


def has_length(keyword: str, operand: Any, spec: Spec) -> Rule:
    """Compile `minLength` or `maxLength`, which bound the number of characters of a string."""
    length = size(keyword, operand)
    fits = operator.ge if keyword == "minLength" else operator.le
    reason = "specified string length was not satisfied"
    return lambda value: (
        failure(keyword, operand, reason, value) if is_string(value) and not fits(len(value), length) else None
    )


def matches_pattern(keyword: str, operand: Any, spec: Spec) -> Rule:
    """Compile `pattern`: a string must match the regular expression."""
    matches = pattern_matches(pattern_of(typed(keyword, operand, str, "a string"), ""))
    reason = "regular expression did not match"
    return lambda value: failure(keyword, operand, reason, value) if is_string(value) and not matches(value) else None
