"""Arithmetic on BSON numbers.

The result has the widest type of the operands: int32, int64, double, Decimal128. A plain `int` is an int32 if it fits,
else an int64, as `bson` encodes it.

The engine runs in its caller's decimal context. So each operation on decimals names a context, or is exact in all:
`Decimal.from_float` is, but `Decimal(0.1)` and `Decimal(1) < 0.1` can raise.
"""

import decimal
import math
import operator
from collections.abc import Callable
from decimal import Decimal
from enum import IntEnum
from typing import Any

from bson import Decimal128, Int64
from bson.decimal128 import create_decimal128_context

from zkv.documents.values.decimals import as_decimal128
from zkv.documents.values.order import decimal_of

Number = int | float | Decimal128

INT_MIN, INT_MAX = -(1 << 31), (1 << 31) - 1
LONG_MIN, LONG_MAX = -(1 << 63), (1 << 63) - 1
_SMALL = 1 << 30  # the sum of two smaller numbers is an int32


def decimal_context(digits: int, *traps: type[decimal.DecimalException]) -> decimal.Context:
    """Return a context that takes no setting from `decimal.DefaultContext`, which a program can change."""
    return decimal.Context(digits, decimal.ROUND_HALF_EVEN, -999_999, 999_999, 1, 0, [], list(traps))


DECIMAL_CONTEXT = create_decimal128_context()
_DIGITS_OF_DOUBLE = decimal_context(15)
_ANY_QUOTIENT = decimal_context(12_400)  # holds the largest Decimal128 divided by the smallest


class Width(IntEnum):
    """The numeric types, from the narrowest to the widest."""

    INT = 0
    LONG = 1
    DOUBLE = 2
    DECIMAL = 3


_WIDTHS = {Int64: Width.LONG, float: Width.DOUBLE, Decimal128: Width.DECIMAL}


def is_number(value: object) -> bool:
    """Return whether the value has one of the four numeric types."""
    return type(value) in (int, float, Int64, Decimal128) or (
        isinstance(value, int | float) and not isinstance(value, bool)
    )


def width(value: Number) -> Width:
    """Return the BSON type of a number. A plain `int` is an int32 if it fits, and else an int64."""
    if type(value) is int:
        return Width.INT if INT_MIN <= value <= INT_MAX else Width.LONG
    return _WIDTHS.get(type(value)) or (Width.DOUBLE if isinstance(value, float) else Width.LONG)


def whole(value: int, kind: Width = Width.INT) -> int | float:
    """Return an integer as the narrowest type that holds it, at least `kind`. Beyond int64 it becomes a double."""
    if kind == Width.INT and INT_MIN <= value <= INT_MAX:
        return value
    return Int64(value) if LONG_MIN <= value <= LONG_MAX else float(value)


def to_decimal(value: Number) -> Decimal:
    """Convert a BSON number to a Python Decimal. A double is rounded to 15 significant digits."""
    if isinstance(value, Decimal128):
        return decimal_of(value)
    if isinstance(value, int):
        return Decimal(value)
    if not math.isfinite(value) or value == 0:
        return Decimal.from_float(value)
    rounded = _DIGITS_OF_DOUBLE.create_decimal(value)
    exponent = rounded.adjusted() - 14  # as MongoDB does, with zeros up to 15 digits
    return rounded.quantize(Decimal((0, (1,), exponent)), context=DECIMAL_CONTEXT)


def from_decimal(value: Decimal) -> Decimal128:
    """Return the decimal as a BSON number, rounded to 34 digits."""
    return as_decimal128(DECIMAL_CONTEXT.create_decimal(value))


def text_of(value: object) -> str:
    """Return `str(value)`, with a capital E in a decimal. `str` lets the decimal context choose that letter."""
    return str(value).replace("e", "E") if isinstance(value, Decimal | Decimal128) else str(value)


def to_double(value: Number) -> float:
    """Return the nearest double."""
    return float(decimal_of(value)) if isinstance(value, Decimal128) else float(value)


def comparable(value: Number) -> Decimal | float:
    """Return a finite Decimal128 as a Decimal, and any other number as a double, to compare it exactly with 0 or 1."""
    if isinstance(value, Decimal128) and (exact := decimal_of(value)).is_finite():
        return exact
    return to_double(value)


def _combine(
    one: Number,
    other: Number,
    calculate: Callable[[Any, Any], Any],
    calculate_decimal: Callable[[Decimal, Decimal], Decimal],
) -> Number:
    kind = max(width(one), width(other))
    if kind <= Width.LONG:
        return whole(calculate(one, other), kind)
    if kind == Width.DOUBLE:
        return float(calculate(float(one), float(other)))  # type: ignore[arg-type]  # neither is a Decimal128
    return as_decimal128(calculate_decimal(to_decimal(one), to_decimal(other)))


def add(one: Number, other: Number) -> Number:
    """Return the sum in the wider type of the two. An int32 that overflows becomes an int64, and an int64 a double."""
    if type(one) is int and type(other) is int and -_SMALL < one < _SMALL and -_SMALL < other < _SMALL:
        return one + other
    return _combine(one, other, operator.add, DECIMAL_CONTEXT.add)


def subtract(one: Number, other: Number) -> Number:
    """Return `one - other` in the wider type of the two, or a still wider type if an integer overflows."""
    return _combine(one, other, operator.sub, DECIMAL_CONTEXT.subtract)


def multiply(one: Number, other: Number) -> Number:
    """Return the product in the wider type of the two, or a still wider type if an integer overflows."""
    return _combine(one, other, operator.mul, DECIMAL_CONTEXT.multiply)


def remainder(one: Number, other: Number) -> Number:
    """Return what a division leaves, with the sign of the dividend. The divisor is not 0."""
    return _combine(one, other, _remainder, _ANY_QUOTIENT.remainder)


def _remainder(one: float, other: float) -> float:
    if isinstance(one, int) and isinstance(other, int):
        rest = abs(one) % abs(other)
        return -rest if one < 0 else rest
    return math.fmod(one, other) if math.isfinite(one) else math.nan


def divide(one: Number, other: Number) -> Number:
    """Return the quotient: a Decimal128 if one of the two is, else a double. The divisor is not 0."""
    if Width.DECIMAL in (width(one), width(other)):
        return as_decimal128(DECIMAL_CONTEXT.divide(to_decimal(one), to_decimal(other)))
    return to_double(one) / to_double(other)


def to_integer(value: object) -> int | None:
    """Return the value as an `int` if it is an integral number of 64 bits, whatever its type; else None."""
    if not is_number(value):
        return None
    if isinstance(value, int):
        return int(value)
    number: Any = decimal_of(value) if isinstance(value, Decimal128) else value
    if number != number or not LONG_MIN <= number <= LONG_MAX or number != int(number):
        return None
    return int(number)
