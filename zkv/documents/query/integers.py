"""Conditions on integers: $mod and the operators on bits."""

import math
from collections.abc import Callable
from typing import Any

from bson import Decimal128

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import Hold, each, tick
from zkv.documents.query.path_search import Predicate
from zkv.documents.scalars.types import shown
from zkv.documents.values.order import decimal_of
from zkv.limits import VALUE_BYTES_MAX

_LONG_BYTES = 8
_LONG_LIMIT = 2**63
_PLACE_MAX = 8 * VALUE_BYTES_MAX  # no binary value has this bit, so it stands for all higher ones

# Whether the bits of the value, masked, are what the operator wants.
BIT_TESTS: dict[str, Callable[[int, int], bool]] = {
    "$bitsAllSet": lambda bits, mask: bits & mask == mask,
    "$bitsAllClear": lambda bits, mask: bits & mask == 0,
    "$bitsAnySet": lambda bits, mask: bits & mask != 0,
    "$bitsAnyClear": lambda bits, mask: bits & mask != mask,
}


def truncated(value: Any) -> int | None:
    """Return a number without its fraction, or None if the value is not a number in the range of int64."""
    if isinstance(value, Decimal128):
        value = decimal_of(value)
        if not value.is_finite():
            return None
    elif isinstance(value, bool) or not isinstance(value, int | float) or not math.isfinite(value):
        return None
    return int(value) if -_LONG_LIMIT <= value < _LONG_LIMIT else None


def integer(value: Any) -> int | None:
    """Return a whole number of any numeric type as an int, or None for all other values and those beyond int64."""
    whole = truncated(value)
    return whole if whole is not None and whole == _plain(value) else None


def _plain(value: Any) -> Any:
    return decimal_of(value) if isinstance(value, Decimal128) else value


def modulo(operand: Any) -> Predicate:
    """Return the predicate of `$mod: [divisor, remainder]`.

    The tested number first loses its fraction, and its remainder has its sign. A number beyond int64 never matches.
    """
    divisor, remainder = _divisor_and_remainder(operand)

    def holds(value: object) -> bool:
        number = truncated(value)
        if number is None:
            return False
        rest = abs(number) % divisor
        return (-rest if number < 0 else rest) == remainder

    return holds


def _divisor_and_remainder(operand: Any) -> tuple[int, int]:
    if not isinstance(operand, list):
        raise DocumentError("malformed mod, needs to be an array")
    if len(operand) != 2:
        raise DocumentError(f"malformed mod, {'not enough' if len(operand) < 2 else 'too many'} elements")
    numbers = []
    for name, item in zip(("divisor", "remainder"), operand, strict=True):
        number = truncated(item)
        if number is None:
            raise DocumentError(f"malformed mod, {name} not a number")
        numbers.append(number)
    if numbers[0] == 0:
        raise DocumentError("divisor cannot be 0")
    return abs(numbers[0]), numbers[1]


def bits(path: str, name: str, operand: Any) -> Predicate:
    """Return a predicate for the bit test `name`, such as `$bitsAllSet`. Only integers and binary values can match.

    The operand is a mask or a list of bit positions. `path` only goes into error messages.
    """
    mask = _mask(path, name, operand)
    test = BIT_TESTS[name]
    held = Hold(mask.bit_length() // 8)

    def holds(value: object) -> bool:
        number = int.from_bytes(value, "little") if isinstance(value, bytes) else integer(value)
        if held.size > _LONG_BYTES:
            tick()
        return number is not None and test(number, mask)

    return holds


def _mask(path: str, name: str, operand: Any) -> int:
    if isinstance(operand, bytes):
        return int.from_bytes(operand, "little")
    if isinstance(operand, list):
        places = {min(_not_negative(name, place, Code.BadValue), _PLACE_MAX) for place in each(operand)}
        mask = bytearray(max(places, default=0) // 8 + 1)
        for place in each(places):
            mask[place // 8] |= 1 << place % 8
        return int.from_bytes(mask, "little")
    if isinstance(operand, int | float | Decimal128):
        return _not_negative(name, operand, Code.FailedToParse)
    raise DocumentError(f"{path} takes an Array, a number, or a BinData but received: {name}: {shown(operand)}")


def _not_negative(name: str, operand: Any, code: int) -> int:
    number = integer(operand)
    if number is None:
        raise DocumentError(f"Expected an integer: {name}: {operand}", code)
    if number < 0:
        raise DocumentError(f"Expected a non-negative number in: {name}: {operand}", code)
    return number
