"""Trigonometry with the 34 digits and the range of a Decimal128, which Python's `decimal` does not offer.

mpmath computes the results. It has no negative zero and no overflow, so this module handles those cases.
"""

from decimal import Decimal
from functools import cache
from typing import Any, Final

from zkv.documents.meter import tick
from zkv.documents.scalars.numbers import DECIMAL_CONTEXT

_DIGITS: Final = 120  # near a zero or a pole, a function loses about as many digits as its operand has
_HYPERBOLIC_MAX: Final = Decimal(20_000)  # from here on, sinh and cosh overflow, and tanh rounds to 1
_NAN: Final = Decimal("NaN")
_PI: Final = Decimal("3.141592653589793238462643383279503")


def calculate(function: str, value: Decimal) -> Decimal:
    """Apply the function with this name, such as `sin` or `acosh`, to NaN or to a value in its domain."""
    if value.is_nan():
        return _NAN
    if function in ("sinh", "cosh", "tanh"):
        value = min(value.copy_abs(), _HYPERBOLIC_MAX).copy_sign(value)
    result = _to_decimal(getattr(_context(), function)(_to_binary(value)))
    return result or result.copy_sign(value)


def atan2(y: Decimal, x: Decimal) -> Decimal:
    """Return the angle of the point (x, y). Zeros and infinities give the same angles as in `math.atan2`."""
    if y.is_nan() or x.is_nan():
        return _NAN
    if y.is_infinite() or x.is_infinite():
        y, x = Decimal(y.is_infinite()).copy_sign(y), Decimal(x.is_infinite()).copy_sign(x)
    if not y:
        return (_PI if x.is_signed() else Decimal(0)).copy_sign(y)
    return _to_decimal(_context().atan2(_to_binary(y), _to_binary(x)))


def radians(angle: Decimal) -> Decimal:
    """Convert degrees to radians, with a factor of 34 digits."""
    return DECIMAL_CONTEXT.multiply(angle, DECIMAL_CONTEXT.divide(_PI, 180))


def degrees(angle: Decimal) -> Decimal:
    """Convert radians to degrees, with a factor of 34 digits."""
    return DECIMAL_CONTEXT.multiply(angle, DECIMAL_CONTEXT.divide(180, _PI))


@cache
def _context() -> Any:
    """Return a context of our own, so that the precision is independent of the program's use of mpmath."""
    import mpmath  # few processes need it, and it is slow to import

    context = mpmath.MPContext()
    context.dps = _DIGITS
    return context


def _to_binary(value: Decimal) -> Any:
    """Convert a Decimal to a number of mpmath. All digits before the point are kept, because each changes a sine."""
    tick()  # a function of a huge operand takes milliseconds
    if value.is_infinite():
        return _context().mpf(float(value))
    return _context().mpf(str(value), dps=_DIGITS + max(value.adjusted(), 0))


def _to_decimal(result: Any) -> Decimal:
    if result in (-1, 0, 1):
        return Decimal(int(result))
    return DECIMAL_CONTEXT.create_decimal(_context().nstr(result, _DIGITS, strip_zeros=False))
