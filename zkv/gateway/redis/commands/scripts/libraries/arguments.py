"""The arguments of redis.call as the words of a command.

Redis writes a fraction with the algorithm Grisu2 (Loitsch, 2010). Its digits always read back as the same number, but
are not always those of `repr`. A script can use the text as a name or a member, so zkv must find the same digits.
"""

from fractions import Fraction
from functools import cache
from math import copysign, frexp, isfinite, isnan
from typing import Final

_INTEGER_MAX: Final = 2**62  # a larger whole number is written like a fraction
_EXPONENT_MIN: Final = -1074  # of the last bit of a double


def command_word(word: bytes | float) -> bytes:
    """Convert an argument of redis.call to bytes: a string is unchanged, and a number is written as Redis does."""
    if isinstance(word, bytes):
        return word
    if abs(word) <= _INTEGER_MAX and word == int(word):
        return b"%d" % word
    text = _notation(*_digits(abs(word))) if isfinite(word) else "nan" if isnan(word) else "inf"
    return (text if copysign(1, word) > 0 else "-" + text).encode()


def _notation(digits: str, last: int) -> str:
    """Write the number `digits` * 10 ** `last` as Redis does: plainly, or with an exponent if far from 1."""
    first = last + len(digits) - 1
    if 0 <= last <= 7:
        return digits + "0" * last
    if last < 0 and (last > -7 or abs(first) < 4):
        return f"{digits[:last] or '0'}.{digits[last:].zfill(-last)}"
    return f"{digits[0]}.{digits[1:]}".rstrip(".") + f"e{first:+}"


def _digits(number: float) -> tuple[str, int]:
    """Return the decimal digits of a positive double by Grisu2, and the power of ten of the last digit.

    They are few digits that lie between the halfway points to the neighbouring doubles.
    """
    fraction, exponent = frexp(number)
    middle, gap = int(fraction * 2**64), 1 << (max(exponent - 53, _EXPONENT_MIN) - exponent + 63)
    factor, tens, places = _scale(exponent - 64)
    bounds = (middle - (gap // 2 if fraction == 0.5 and exponent - 53 >= _EXPONENT_MIN else gap), middle, middle + gap)
    low, middle, high = [(one * factor + 2**63) >> 64 for one in bounds]
    fives = 5**places  # turns binary places into as many decimal places
    low, middle, high = (low + 1) * fives, middle * fives, (high - 1) * fives  # inwards, by the error of `factor`
    unit = 10 ** len(str(high - low))
    chosen = high - high % unit
    if chosen < low:
        unit //= 10
        chosen = high - high % unit
        while chosen - unit >= low and 2 * (chosen - middle) > unit:
            chosen -= unit
    text = str(chosen)
    digits = text.rstrip("0")
    return digits, len(text) - len(digits) - places - tens


@cache
def _scale(exponent: int) -> tuple[int, int, int]:
    """Choose the power of ten by which Grisu2 scales a number of 64 bits times 2 ** exponent.

    Returns the first 64 bits of that power, its exponent, and the binary places of the product. Among every eighth
    power, it is the first that leaves at most 60 places.
    """
    tens = -348
    while True:
        bits = (10**tens).bit_length() if tens > 0 else 1 - (10**-tens).bit_length()
        if exponent + bits >= -60:
            return round(Fraction(10) ** tens * Fraction(2) ** (64 - bits)), tens, -exponent - bits
        tens += 8
