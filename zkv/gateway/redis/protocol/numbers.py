"""Parses the numbers in the arguments of commands, with the errors that clients expect."""

import re
from contextlib import suppress
from decimal import Context, Decimal, InvalidOperation
from math import isinf
from typing import Final

from zkv.gateway.redis.protocol.replies import RedisError

_INTEGER: Final = re.compile(rb"0|-?[1-9][0-9]{0,18}")
# Possessive: no backtracking.
_FLOAT: Final = re.compile(rb"[+-]?((\d++\.?\d*+|\.\d++)(e[+-]?\d++)?|inf(inity)?)", re.IGNORECASE)
_HEXADECIMAL: Final = re.compile(rb"[+-]?0x([0-9a-f]++\.?[0-9a-f]*+|\.[0-9a-f]++)(p[+-]?\d++)?", re.IGNORECASE)
_COUNTERS: Final = Context(prec=34, traps=[])  # the digits of a C `long double` of 128 bits
_COUNTER_EXPONENT_MAX: Final = 4_931  # the greatest exponent of such a `long double`
_COUNTER_CHARACTERS: Final = 5_120  # Redis reads no longer text as a counter
_UNSIGNED_DIGITS: Final = 127  # Redis reads no longer text as a stream ID, leading zeros included
NOT_INTEGER: Final = "ERR value is not an integer or out of range"
NOT_FLOAT: Final = "ERR value is not a valid float"
NOT_POSITIVE: Final = "ERR value is out of range, must be positive"
INT_MIN, INT_MAX = -(2**63), 2**63 - 1


def integer(text: bytes, error: str = NOT_INTEGER) -> int:
    """Return a signed integer of 64 bits. Raises RedisError for spaces, leading zeros and other text."""
    if _INTEGER.fullmatch(text):
        number = int(text)
        if INT_MIN <= number <= INT_MAX:
            return number
    raise RedisError(error)


def count(text: bytes, error: str = NOT_POSITIVE) -> int:
    """Parse an integer that is not negative. Raises RedisError with the text `error` for anything else."""
    number = integer(text, error)
    if number < 0:
        raise RedisError(error)
    return number


def unsigned(text: bytes, error: str) -> int:
    """Return an integer of 64 bits without a sign, such as a cursor. It can have leading zeros."""
    if len(text) > _UNSIGNED_DIGITS or not text.isdigit() or int(text) >= 2**64:
        raise RedisError(error)
    return int(text)


def number(text: bytes, error: str = NOT_FLOAT) -> float:
    """Return a floating-point number; `inf` is one, `nan` and those outside the range of a double are not."""
    value = limit(text, error)
    is_rounded_away = (not value or isinf(value)) and re.match(rb"[+-]?[0.]*+[1-9]", text)
    if is_rounded_away or not text:
        raise RedisError(error)
    return value


def limit(text: bytes, error: str) -> float:
    """Parse a float that limits a range of scores. Raises RedisError for invalid text.

    Unlike `number`, it takes an empty text as 0, and rounds a decimal outside the range of a double to 0 or infinity.
    """
    if _FLOAT.fullmatch(text):
        return float(text)
    if _HEXADECIMAL.fullmatch(text):
        with suppress(OverflowError):
            return float.fromhex(text.decode())
    if text:
        raise RedisError(error)
    return 0.0


def counter(text: bytes, error: str = NOT_FLOAT) -> Decimal:
    """Parse the value or increment of a floating-point counter, with more digits than a double. Raises RedisError."""
    if len(text) >= _COUNTER_CHARACTERS:
        raise RedisError(error)
    if not _FLOAT.fullmatch(text):
        return Decimal(number(text, error))
    with suppress(InvalidOperation):
        value = Decimal(text.decode())
        if not value or abs(value.adjusted()) <= _COUNTER_EXPONENT_MAX:
            return value
    raise RedisError(error)


def counter_sum(value: Decimal, by: Decimal) -> bytes:
    """Return the sum as text, with at most 17 decimals and no exponent. Raises RedisError if it overflows."""
    total = _COUNTERS.add(value, by)
    if not total.is_finite() or (total and total.adjusted() > _COUNTER_EXPONENT_MAX):
        raise RedisError("ERR increment would produce NaN or Infinity")
    return f"{total:z.17f}".rstrip("0").rstrip(".").encode()


def timeout_s(text: bytes) -> float:
    """Parse the timeout of a blocking command, in seconds; 0 means no limit. Raises RedisError if invalid."""
    seconds = number(text, "ERR timeout is not a float or out of range")
    if seconds > 2**53 / 1_000:
        raise RedisError("ERR timeout is out of range")
    if seconds < 0:
        raise RedisError("ERR timeout is negative")
    return seconds
