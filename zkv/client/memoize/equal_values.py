"""Writes equal arguments as one text, such as `Decimal("1.00")` and 1, or one instant in two zones.

A function can tell such arguments apart, so each has its own result. They also have the key of this text, and so are
invalidated together. For the usual form of a value, both texts are the same, and a call needs no further key.
"""

from collections import OrderedDict, deque
from contextlib import suppress
from copy import copy
from datetime import UTC, date, datetime
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from fractions import Fraction
from typing import Any, Final
from uuid import UUID

from zkv.client.memoize.arguments import module_name, name_by_file, written
from zkv.core.client.codecs.object_state import DICTS

USUAL: Final = frozenset({int, str, bool, bytes, type(None), UUID, date})  # each value is in its usual form
_EXACT: Final = Context(prec=MAX_PREC, Emax=MAX_EMAX, Emin=MIN_EMIN)
_INTEGER_MAX: Final = 10**100  # a larger exponent would make a huge int


def common_text(value: Any) -> str:
    """Write the usual form of a value and of its parts. Raises TypeError as `written` does."""
    if type(value) in USUAL:
        return written(value)
    text, module = written(value := usual_form(value), common_text), type(value).__module__
    name = module_name(module)
    return name_by_file(module) + text.removeprefix(name) if text.startswith(name) else text


def usual_form(value: Any) -> Any:
    """Return the one value that stands for all that equal this one. Its parts stay as they are."""
    kind = type(value)
    if kind is float or (kind is Decimal and value.is_finite()):
        return _usual_number(value)
    if kind is Fraction:  # this precision holds each quotient that has an end
        digits = value.numerator.bit_length() + value.denominator.bit_length()
        quotient = Context(prec=digits, traps=[]).divide(value.numerator, value.denominator)
        return _usual_number(quotient) if quotient == value else value
    if kind is deque:
        return deque(value)
    if kind is datetime:
        with suppress(OverflowError):
            return value.replace(fold=0) if value.utcoffset() is None else value.astimezone(UTC)
    if hasattr(kind, "model_fields_set") and not value.__pydantic_fields_set__.issuperset(kind.model_fields):
        value = copy(value)
        value.__pydantic_fields_set__.update(kind.model_fields)
    if kind is frozenset:
        return set(value)
    if kind in (*DICTS, OrderedDict):
        return dict(value)
    if kind not in USUAL and isinstance(value, str | int | tuple):  # an enum, markup or a named tuple
        return str.__str__(value) if isinstance(value, str) else int(value) if isinstance(value, int) else (*value,)
    return value


def _usual_number(number: float | Decimal) -> object:
    if -_INTEGER_MAX < number < _INTEGER_MAX and number == int(number):
        return int(number)
    if isinstance(number, float) or Decimal.from_float(float(number)) == number:
        return float(number)
    return number.normalize(_EXACT)
