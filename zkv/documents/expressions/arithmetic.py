"""Sums, products and bitwise operations."""

import functools
import operator
from collections.abc import Callable
from decimal import ROUND_HALF_EVEN, ROUND_HALF_UP
from typing import Any, Final

from bson import Decimal128

from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions.evaluation import Form, Function, Named, is_null
from zkv.documents.meter import each
from zkv.documents.scalars import numbers
from zkv.documents.scalars.dates import date_ms, is_date, to_date
from zkv.documents.scalars.numbers import LONG_MIN, Number, Width, is_number
from zkv.documents.scalars.types import type_name


def add_all(*values: Any) -> Any:
    """Compute `$add`: the sum of numbers, or a date plus milliseconds. A null or missing operand gives null."""
    total: Number = 0
    dates = 0
    for value in values if len(values) < 8 else each(values):
        if is_number(value):
            total = numbers.add(total, value)
        elif is_date(value):
            dates += 1
            total = numbers.add(total, numbers.whole(date_ms(value) or 0, Width.LONG))
        elif is_null(value):
            return None
        else:
            message = f"$add only supports numeric or date types, not {type_name(value)}"
            raise DocumentError(message, Code.TypeMismatch)
    if dates > 1:
        raise DocumentError("only one date allowed in an $add expression", 16612)
    return _date(total) if dates else total


def _whole_ms(value: Number) -> int:
    """Round a number to whole milliseconds. Raises DocumentError for NaN or infinity."""
    exact = numbers.to_decimal(value)
    if not exact.is_finite():
        raise DocumentError("date overflow", Code.Overflow)
    return int(exact.to_integral_value(ROUND_HALF_EVEN if isinstance(value, Decimal128) else ROUND_HALF_UP))


def _date(value: Number) -> Any:
    whole = _whole_ms(value)
    if not LONG_MIN <= whole < -LONG_MIN:
        raise DocumentError("date overflow", Code.Overflow)
    return to_date(whole)


def _subtract(one: Any, other: Any) -> Any:
    if is_null(one) or is_null(other):
        return None
    if is_number(one) and is_number(other):
        return numbers.subtract(one, other)
    if is_date(one) and is_date(other):
        return numbers.whole((date_ms(one) or 0) - (date_ms(other) or 0), Width.LONG)
    if is_date(one) and is_number(other):
        return _date((date_ms(one) or 0) - _whole_ms(other))
    raise DocumentError(f"can't $subtract {type_name(other)} from {type_name(one)}", Code.TypeMismatch)


def _multiply(*values: Any) -> Any:
    result: Number = 1
    for value in values if len(values) < 8 else each(values):
        if is_null(value):
            return None
        if not is_number(value):
            raise DocumentError(f"$multiply only supports numeric types, not {type_name(value)}", Code.TypeMismatch)
        result = numbers.multiply(result, value)
    return result


def _divide(one: Any, other: Any) -> Any:
    if is_null(one) or is_null(other):
        return None
    if not is_number(one) or not is_number(other):
        message = f"$divide only supports numeric types, not {type_name(one)} and {type_name(other)}"
        raise DocumentError(message, Code.TypeMismatch)
    if numbers.comparable(other) == 0:
        raise DocumentError("can't $divide by zero")
    return numbers.divide(one, other)


def _remainder(one: Any, other: Any) -> Any:
    if is_null(one) or is_null(other):
        return None
    if not is_number(one) or not is_number(other):
        raise DocumentError(f"$mod only supports numeric types, not {type_name(one)} and {type_name(other)}", 16611)
    if numbers.comparable(other) == 0:
        raise DocumentError("can't $mod by zero", 16610)
    return numbers.remainder(one, other)


def _bitwise(name: str, calculate: Callable[[int, int], int], start: int) -> Function:
    def combine(*values: Any) -> Any:
        if any(map(is_null, values)):
            return None
        for value in values:
            if not isinstance(value, int) or isinstance(value, bool):
                raise DocumentError(
                    f"{name} only supports int and long operands, not {type_name(value)}", Code.TypeMismatch
                )
        width = max(map(numbers.width, values), default=Width.INT)
        return numbers.whole(functools.reduce(calculate, values, start), width)

    return Function(combine, 0, None)


def _invert(value: Any) -> Any:
    if is_null(value):
        return None
    if not isinstance(value, int) or isinstance(value, bool):
        raise DocumentError(
            f"$bitNot only supports int and long, not: {type_name(value)}.", 14 if is_number(value) else 28765
        )
    return numbers.whole(~value, numbers.width(value))


OPERATORS: Final[dict[str, Function | Named | Form]] = {
    "$add": Function(add_all, 0, None),
    "$subtract": Function(_subtract, 2, 2),
    "$multiply": Function(_multiply, 0, None),
    "$divide": Function(_divide, 2, 2),
    "$mod": Function(_remainder, 2, 2),
    "$bitAnd": _bitwise("$bitAnd", operator.and_, -1),
    "$bitOr": _bitwise("$bitOr", operator.or_, 0),
    "$bitXor": _bitwise("$bitXor", operator.xor, 0),
    "$bitNot": Function(_invert),
}
