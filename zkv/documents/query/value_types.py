"""The condition $type: BSON types by name or number."""

from typing import Any

from zkv.documents.errors import Code, DocumentError
from zkv.documents.query.path_search import Predicate
from zkv.documents.scalars.types import TYPE_NAMES, TYPE_NUMBERS, type_name
from zkv.documents.values.order import is_string

_NUMBERS = frozenset(("double", "int", "long", "decimal"))


def has_type(path: str, operand: object) -> Predicate:
    """Return a predicate for `$type`: whether a value has one of the types that the operand names.

    An invalid or empty operand raises DocumentError. `path` only goes into the message.
    """
    names = type_names(operand)
    if not names:
        raise DocumentError(f"{path} must match at least one type", Code.FailedToParse)
    return lambda value: type_name(value) in names


def type_names(operand: object) -> frozenset[str]:
    """Return the names of the BSON types in the operand of `$type`. "number" stands for all four numeric types."""
    return frozenset[str]().union(*map(_names, operand if isinstance(operand, list) else [operand]))


def _names(operand: Any) -> frozenset[str]:
    if operand == "number":
        return _NUMBERS
    if is_string(operand):
        if operand not in TYPE_NUMBERS:
            raise DocumentError(f"Unknown type name alias: {operand}")
        return frozenset((operand,))
    if isinstance(operand, bool) or not isinstance(operand, int | float):
        raise DocumentError("type must be represented as a number or a string", Code.TypeMismatch)
    if operand == 0:
        raise DocumentError("Invalid numerical type code: 0. Instead use {$exists:false}.")
    if operand not in TYPE_NAMES:
        raise DocumentError(f"Invalid numerical type code: {operand}")
    return frozenset((TYPE_NAMES[int(operand)],))
