"""The operators that calculate: `$inc`, `$mul` and `$bit`."""

import operator
from collections.abc import Callable, Mapping
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars import numbers
from zkv.documents.scalars.numbers import Number, Width
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.updates.modifiers import Modifier, Situation
from zkv.documents.values import MISSING, sort_key

_BITWISE: Final[dict[str, Callable[[int, int], int]]] = {
    "and": operator.and_,
    "or": operator.or_,
    "xor": operator.xor,
}


def compile_inc(path: str, argument: Any) -> Modifier:
    """Compile `$inc`, which adds the argument to a number. A missing field counts as 0."""
    return _calculation("$inc", "increment", path, argument, numbers.add)


def compile_mul(path: str, argument: Any) -> Modifier:
    """Compile `$mul`, which multiplies a number by the argument. A missing field becomes 0, of the argument's type."""
    return _calculation("$mul", "multiply", path, argument, numbers.multiply)


def _calculation(
    name: str, verb: str, path: str, argument: Any, calculate: Callable[[Number, Number], Number]
) -> Modifier:
    if type(argument) is not int and not numbers.is_number(argument):
        message = f"Cannot {verb} with non-numeric argument: {{{path}: {shown(argument)}}}"
        raise DocumentError(message, Code.TypeMismatch)

    def change(value: Any, situation: Situation, path: str) -> Any:
        if value is MISSING:
            return argument if calculate is numbers.add else calculate(0, argument)
        if type(value) is not int and not numbers.is_number(value):
            message = f"Cannot apply {name} to a value of non-numeric type. {situation.name} has the field"
            place = f"'{path.rpartition('.')[2]}' of non-numeric type {type_name(value)}"
            raise DocumentError(f"{message} {place}", Code.TypeMismatch)
        result = calculate(value, argument)
        if type(result) is float and max(numbers.width(value), numbers.width(argument)) <= Width.LONG:
            message = f"Failed to apply {name} operations to current value ({shown(value)}) for document"
            raise DocumentError(f"{message} {situation.name}")
        if type(result) is not int and _is_same_number(result, value):
            return value
        return result

    return Modifier(change)


def _is_same_number(result: Number, value: Number) -> bool:
    """Whether only the places or the sign of a zero can differ. MongoDB then keeps the stored number."""
    return type(result) is type(value) and sort_key(result) == sort_key(value)


def compile_bit(path: str, argument: Any) -> Modifier:
    """Compile `$bit`, which applies `and`, `or` and `xor` to an integer in the given order. A missing field is 0."""
    usage = "{$bit: {field: {and/or/xor: #}}"
    if not isinstance(argument, Mapping):
        message = f"The $bit modifier is not compatible with a {type_name(argument)}."
        raise DocumentError(f"{message} You must pass in an embedded document: {usage}")
    if not argument:
        raise DocumentError(f"You must pass in at least one bitwise operation. The format is: {usage}")
    for name, operand in argument.items():
        _check_bitwise(name, operand)

    def change(value: Any, situation: Situation, path: str) -> Any:
        result = 0 if value is MISSING else value
        if not _is_whole(result):
            message = "Cannot apply $bit to a value of non-integral type."
            field = path.rpartition(".")[2]
            detail = f"{situation.name.strip('{}')} has the field {field} of non-integer type {type_name(value)}"
            raise DocumentError(message + detail)
        for name, operand in argument.items():
            result = numbers.whole(_BITWISE[name](result, operand), max(numbers.width(result), numbers.width(operand)))
        return result

    return Modifier(change)


def _is_whole(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)


def _check_bitwise(name: str, operand: Any) -> None:
    if name not in _BITWISE:
        message = f"The $bit modifier only supports 'and', 'or', and 'xor', not '{name}' which is an unknown operator"
        raise DocumentError(f"{message}: {{{name}: {shown(operand)}}}")
    if not _is_whole(operand):
        message = (
            f"The $bit modifier field must be an Integer(32/64 bit); a '{type_name(operand)}' is not supported here"
        )
        raise DocumentError(f"{message}: {{{name}: {shown(operand)}}}")
