"""Functions of one or two numbers: roots, logarithms, powers, trigonometry and rounding."""

import decimal
import math
from collections.abc import Callable
from decimal import Decimal
from functools import partial
from typing import Any, Final

from bson import Decimal128

from zkv.documents.errors import DocumentError
from zkv.documents.expressions.evaluation import Form, Function, Named, is_null
from zkv.documents.scalars import decimal_trigonometry, numbers
from zkv.documents.scalars.numbers import DECIMAL_CONTEXT, LONG_MIN, Width, is_number, to_integer
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.values.decimals import as_decimal128
from zkv.documents.values.order import decimal_of

_DECIMAL_FUNCTIONS: Final[dict[str, Callable[[Decimal], Decimal]]] = {
    "$sqrt": DECIMAL_CONTEXT.sqrt,
    "$exp": DECIMAL_CONTEXT.exp,
    "$ln": DECIMAL_CONTEXT.ln,
    "$log10": DECIMAL_CONTEXT.log10,
    "$degreesToRadians": decimal_trigonometry.radians,
    "$radiansToDegrees": decimal_trigonometry.degrees,
    **{
        f"${name}": partial(decimal_trigonometry.calculate, name)
        for name in ("sin", "cos", "tan", "asin", "acos", "atan", "sinh", "cosh", "tanh", "asinh", "acosh", "atanh")
    },
}
_PRECISION_MIN, _PRECISION_MAX = -20, 100
_ANY_ROUNDED: Final = numbers.decimal_context(400, decimal.InvalidOperation)


def _check_number(name: str, value: Any, code: int = 28765) -> None:
    if not is_number(value):
        raise DocumentError(f"{name} only supports numeric types, not {type_name(value)}", code)


def _function(
    name: str,
    calculate: Callable[[float], float],
    is_defined: Callable[[Decimal | float], bool] = lambda value: True,
    code: int = 0,
    domain: str = "",
) -> Function:
    """Return the operator `name`, which applies `calculate` to one number. Null gives null, and a decimal a decimal.

    For a number that `is_defined` rejects, the operator raises DocumentError with `code` and the text `domain`.
    """

    def evaluate(value: Any) -> Any:
        if is_null(value):
            return None
        _check_number(name, value)
        number = numbers.to_double(value)
        if not math.isnan(number) and not is_defined(numbers.comparable(value)):
            raise DocumentError(f"{name}'s argument must be {domain}, but is {shown(value)}", code)
        if isinstance(value, Decimal128):
            return as_decimal128(_DECIMAL_FUNCTIONS[name](decimal_of(value)))
        return _or_nan(calculate, number)

    return Function(evaluate)


def _or_nan(calculate: Callable[[float], float], value: float) -> float:
    try:
        return calculate(value)
    except OverflowError:
        return math.inf
    except ValueError:
        return math.nan


def _absolute(value: Any) -> Any:
    if is_null(value):
        return None
    _check_number("$abs", value)
    if isinstance(value, Decimal128):
        return as_decimal128(decimal_of(value).copy_abs())
    if isinstance(value, int) and value == LONG_MIN:
        raise DocumentError("can't take $abs of long long min", 28680)
    return abs(value) if isinstance(value, float) else numbers.whole(abs(value), numbers.width(value))


def _whole(name: str, calculate: Callable[[float], int], rounding: str) -> Function:
    def evaluate(value: Any) -> Any:
        if is_null(value):
            return None
        _check_number(name, value)
        if isinstance(value, Decimal128):
            return _with_places(value, 0, rounding)
        return math.copysign(calculate(value), value) if isinstance(value, float) and math.isfinite(value) else value

    return Function(evaluate)


def _rounding(name: str, rounding: str) -> Function:
    def evaluate(value: Any, places: Any = 0) -> Any:
        if is_null(value) or is_null(places):
            return None
        _check_number(name, value, 51081)
        digits = _precision(name, places)
        if isinstance(value, int):
            return _round_whole(name, value, digits, rounding)
        if isinstance(value, Decimal128):
            return _with_places(value, digits, rounding)
        exact = Decimal.from_float(value)
        if not exact.is_finite() or -int(exact.as_tuple().exponent) <= digits:
            return value
        return float(_rounded(exact, digits, rounding))

    return Function(evaluate, 1, 2)


def _with_places(value: Decimal128, digits: int, rounding: str) -> Decimal128:
    """Round a decimal, or add zeros, so that it has `digits` places. It stays as it is if it has no room for them."""
    exact = decimal_of(value)
    if not exact.is_finite() or (exact and exact.adjusted() + digits >= DECIMAL_CONTEXT.prec):
        return value
    return as_decimal128(_rounded(exact, digits, rounding))


def _rounded(value: Decimal, digits: int, rounding: str) -> Decimal:
    return value.quantize(Decimal((0, (1,), -digits)), rounding, _ANY_ROUNDED)


def _precision(name: str, value: Any) -> int:
    if not is_number(value):
        raise DocumentError(f"can't convert from BSON type {type_name(value)} to long", 16004)
    digits = to_integer(value)
    if digits is None:
        raise DocumentError(f"precision argument to  {name} must be a integral value", 51082)
    if not _PRECISION_MIN <= digits <= _PRECISION_MAX:
        limits = f"[{_PRECISION_MIN}, {_PRECISION_MAX}]"
        raise DocumentError(f"cannot apply {name} with precision value {digits} value must be in {limits}", 51083)
    return digits


def _round_whole(name: str, value: int, digits: int, rounding: str) -> Any:
    if digits >= 0:
        return value
    result = numbers.whole(int(_rounded(Decimal(value), digits, rounding)), numbers.width(value))
    if isinstance(result, float):
        message = f"invalid conversion from Decimal128 result in {name} resulting from arguments"
        raise DocumentError(f"{message}: [{value}, {digits}]", 51080)
    return result


def _power(base: Any, exponent: Any) -> Any:
    if is_null(base) or is_null(exponent):
        return None
    for value, which, code in ((base, "base", 28762), (exponent, "exponent", 28763)):
        if not is_number(value):
            raise DocumentError(f"$pow's {which} must be numeric, not {type_name(value)}", code)
    if numbers.comparable(base) == 0 and numbers.comparable(exponent) < 0:
        raise DocumentError("$pow cannot take a base of 0 and a negative exponent", 28764)
    width = max(numbers.width(base), numbers.width(exponent))
    if width == Width.DECIMAL and not numbers.to_decimal(exponent):
        return Decimal128("1")
    if width == Width.DECIMAL:
        return as_decimal128(DECIMAL_CONTEXT.power(numbers.to_decimal(base), numbers.to_decimal(exponent)))
    result = _or_nan(lambda value: math.pow(value, exponent), float(base))
    if math.isinf(result) and base < 0 and exponent % 2 == 1:
        return -math.inf
    if width == Width.DOUBLE or (exponent < 0 and base not in (1, -1)) or not abs(result) < 2**63:
        return result
    return numbers.whole(int(base) ** abs(int(exponent)), width)


def _logarithm(value: Any, base: Any) -> Any:
    if is_null(value) or is_null(base):
        return None
    for number, which, code in ((value, "argument", 28756), (base, "base", 28757)):
        if not is_number(number):
            raise DocumentError(f"$log's {which} must be numeric, not {type_name(number)}", code)
    if numbers.comparable(value) <= 0:
        raise DocumentError(f"$log's argument must be a positive number, but is {shown(value)}", 28758)
    if numbers.comparable(base) <= 0 or numbers.comparable(base) == 1:
        raise DocumentError(f"$log's base must be a positive number not equal to 1, but is {shown(base)}", 28759)
    if Width.DECIMAL in (numbers.width(value), numbers.width(base)):
        first, second = (DECIMAL_CONTEXT.ln(numbers.to_decimal(number)) for number in (value, base))
        return as_decimal128(DECIMAL_CONTEXT.divide(first, second))
    return math.log(value) / math.log(base)


def _arc_tangent(one: Any, other: Any) -> Any:
    if is_null(one) or is_null(other):
        return None
    _check_number("$atan2", one, 51044)
    _check_number("$atan2", other, 51045)
    if Width.DECIMAL in (numbers.width(one), numbers.width(other)):
        return as_decimal128(decimal_trigonometry.atan2(numbers.to_decimal(one), numbers.to_decimal(other)))
    return math.atan2(one, other)


def _inverse_tangent(value: float) -> float:
    return math.copysign(math.inf, value) if abs(value) == 1 else math.atanh(value)


def _is_finite(value: Decimal | float) -> bool:
    return value not in (math.inf, -math.inf)  # `math.isfinite` would take a huge decimal for infinity


def _is_unit(value: Decimal | float) -> bool:
    return -1 <= value <= 1


_TRIGONOMETRY: Final[dict[str, Callable[[float], float]]] = {
    "$sinh": lambda value: math.copysign(_or_nan(math.sinh, value), value),
    "$cosh": math.cosh,
    "$tanh": math.tanh,
    "$atan": math.atan,
    "$asinh": math.asinh,
    "$degreesToRadians": math.radians,
    "$radiansToDegrees": math.degrees,
    "$exp": math.exp,
}

OPERATORS: Final[dict[str, Function | Named | Form]] = {
    **{name: _function(name, calculate) for name, calculate in _TRIGONOMETRY.items()},
    "$sin": _function("$sin", math.sin, _is_finite, 50989, "in (-inf,inf)"),
    "$cos": _function("$cos", math.cos, _is_finite, 50989, "in (-inf,inf)"),
    "$tan": _function("$tan", math.tan, _is_finite, 50989, "in (-inf,inf)"),
    "$asin": _function("$asin", math.asin, _is_unit, 50989, "in [-1,1]"),
    "$acos": _function("$acos", math.acos, _is_unit, 50989, "in [-1,1]"),
    "$acosh": _function("$acosh", math.acosh, lambda value: value >= 1, 50989, "in [1,inf]"),
    "$atanh": _function("$atanh", _inverse_tangent, _is_unit, 50989, "in [-1,1]"),
    "$atan2": Function(_arc_tangent, 2, 2),
    "$sqrt": _function("$sqrt", math.sqrt, lambda value: value >= 0, 28714, "greater than or equal to 0"),
    "$ln": _function("$ln", math.log, lambda value: value > 0, 28766, "a positive number"),
    "$log10": _function("$log10", math.log10, lambda value: value > 0, 28761, "a positive number"),
    "$log": Function(_logarithm, 2, 2),
    "$pow": Function(_power, 2, 2),
    "$abs": Function(_absolute),
    "$ceil": _whole("$ceil", math.ceil, decimal.ROUND_CEILING),
    "$floor": _whole("$floor", math.floor, decimal.ROUND_FLOOR),
    "$round": _rounding("$round", decimal.ROUND_HALF_EVEN),
    "$trunc": _rounding("$trunc", decimal.ROUND_DOWN),
}
