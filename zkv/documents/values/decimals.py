"""Converts between `Decimal128` and `Decimal` by their bits, in a fraction of the time that `bson` takes.

A Decimal128 has a sign bit, a biased exponent of 14 bits, and a coefficient of 113 bits. `bson` itself converts the
rare values: NaN, the infinities, encodings with a special exponent, and decimals that must be rounded or clamped.
"""

import decimal
from decimal import Decimal
from typing import Final

from bson import Decimal128

_BIAS: Final = 6_176
_BIASED_MAX: Final = 12_287  # above it, the exponent's first two bits mark a special value
_COEFFICIENTS: Final = 10**34
_COEFFICIENT_BITS: Final = (1 << 113) - 1
_LOW_BITS: Final = (1 << 64) - 1
_NOT_EXPONENT: Final = 1 << 63 | (1 << 49) - 1  # in the high half; usual amounts have none of these bits
_EXACT: Final = decimal.Context(
    decimal.MAX_PREC, decimal.ROUND_HALF_EVEN, decimal.MIN_EMIN, decimal.MAX_EMAX, 1, 0, [], []
)
_scaled: Final = _EXACT.scaleb


def decimal_of_bits(content: bytes) -> Decimal:
    """Return the value of the 16 bytes of a Decimal128. By IEEE 754, a coefficient of over 34 digits counts as zero."""
    bits = int.from_bytes(content, "little")
    coefficient, biased = bits & _COEFFICIENT_BITS, bits >> 113 & 0x3FFF
    if biased > _BIASED_MAX:
        return Decimal128.from_bid(content).to_decimal()
    number = _scaled(coefficient if coefficient < _COEFFICIENTS else 0, biased - _BIAS)
    return number.copy_negate() if bits >> 127 else number


def as_decimal(value: Decimal128) -> Decimal:
    """Return the value of a Decimal128, as `decimal_of_bits` does."""
    high, low = value.__getstate__()
    if high & _NOT_EXPONENT or high >> 49 > _BIASED_MAX:
        return decimal_of_bits(value.bid)
    return _scaled(low, (high >> 49) - _BIAS)


def as_decimal128(value: Decimal) -> Decimal128:
    """Return what `Decimal128(value)` returns. Raises DecimalException if that would have to be rounded."""
    sign, digits, exponent = value.as_tuple()
    if not isinstance(exponent, int) or len(digits) > 34 or not 0 <= exponent + _BIAS <= _BIASED_MAX:
        return Decimal128(value)
    bits = sign << 127 | (exponent + _BIAS) << 113 | abs(int(_scaled(value, -exponent)))
    return Decimal128((bits >> 64, bits & _LOW_BITS))  # type: ignore[arg-type]  # it also takes the two halves
