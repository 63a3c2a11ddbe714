"""Types of values, and conversions from one type to another."""

import base64
import math
import re
import uuid
from collections.abc import Callable
from decimal import Decimal
from typing import Any, Final

from bson import Binary, Decimal128, Int64, ObjectId, Timestamp, encode
from bson.codec_options import CodecOptions, TypeRegistry
from bson.errors import InvalidDocument, InvalidId

from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions.evaluation import (
    Constant,
    Evaluate,
    Form,
    Function,
    Named,
    Scope,
    Variables,
    call,
    is_null,
    is_true,
)
from zkv.documents.scalars import numbers
from zkv.documents.scalars.date_text import format_date, parse_date
from zkv.documents.scalars.dates import date_ms, is_date, to_date
from zkv.documents.scalars.numbers import INT_MAX, INT_MIN, LONG_MAX, LONG_MIN, is_number
from zkv.documents.scalars.sizes import check_result, produced
from zkv.documents.scalars.types import TYPE_NUMBERS, shown, type_name
from zkv.documents.values.decimals import as_decimal128
from zkv.documents.values.order import Verbatim, decimal_of, is_string, unwrapped
from zkv.documents.values.paths import as_document

_INTEGER = re.compile(r"[+-]?[0-9]+\Z")
_DOUBLE = re.compile(
    r"[+-]?([0-9]++\.?[0-9]*+(e[+-]?[0-9]++)?|\.[0-9]++(e[+-]?[0-9]++)?|inf|infinity|nan)\Z", re.I | re.A
)
_NOT_ZERO = re.compile(r"[+-]?[0.]*+[1-9]")


def to_text(value: Any) -> str:
    """Return the value as `$toString` writes it."""
    value = unwrapped(value)
    if is_string(value):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return _double_to_text(value)
    if is_date(value):
        return format_date(date_ms(value) or 0, None, None)
    if isinstance(value, bytes):
        return (
            str(uuid.UUID(bytes=bytes(value)))
            if getattr(value, "subtype", 0) == 4 and len(value) == 16
            else base64.b64encode(value).decode()
        )
    if isinstance(value, int | Decimal128 | ObjectId | Timestamp):
        return numbers.text_of(value)
    raise _unsupported(value, "string")


def _double_to_text(value: float) -> str:
    if not math.isfinite(value):
        return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"
    return repr(value).removesuffix(".0")


def _unsupported(value: Any, target: str) -> DocumentError:
    message = f"Unsupported conversion from {type_name(value)} to {target} in $convert with no onError value"
    return DocumentError(message, Code.ConversionFailure)


def _unparsable(value: str, reason: str) -> DocumentError:
    message = f"Failed to parse number '{value[:200]}' in $convert with no onError value: {reason}"
    return DocumentError(message, Code.ConversionFailure)


def _to_integer(value: Any, least: int, greatest: int, name: str) -> int:
    if is_string(value):
        if not _INTEGER.match(value):
            raise _unparsable(value, "Did not consume whole string.")
        number = Decimal(value)  # `int` refuses thousands of digits
        if not least <= number <= greatest:
            raise _unparsable(value, "Overflow")
        return int(number)
    if isinstance(value, bool):
        return int(value)
    if not is_number(value):
        raise _unsupported(value, name)
    exact = decimal_of(value) if isinstance(value, Decimal128) else value
    if not math.isfinite(exact):
        message = f"Attempt to convert {_double_to_text(float(exact))} value to integer type in $convert"
        raise DocumentError(f"{message} with no onError value", Code.ConversionFailure)
    if not least <= int(exact) <= greatest:
        raise _overflow(value)
    return int(exact)


def _overflow(value: Any) -> DocumentError:
    message = "Conversion would overflow target type in $convert with no onError value"
    return DocumentError(f"{message}: {shown(value)}", Code.ConversionFailure)


def _to_int(value: Any) -> Any:
    return _to_integer(value, INT_MIN, INT_MAX, "int")


def _to_long(value: Any) -> Any:
    return Int64((date_ms(value) or 0) if is_date(value) else _to_integer(value, LONG_MIN, LONG_MAX, "long"))


def _fits(text: str, number: float | Decimal) -> bool:
    """Whether `number`, which was converted from `text`, has neither overflowed to infinity nor underflowed to 0."""
    return (number != 0 and number not in (math.inf, -math.inf)) or not _NOT_ZERO.match(text)


def _to_double(value: Any) -> Any:
    if is_string(value):
        if not _DOUBLE.match(value):
            raise _unparsable(value, "Invalid number")
        if not _fits(value, float(value)):
            raise _unparsable(value, "Out of range")
        return float(value)
    if is_date(value):
        return float(date_ms(value) or 0)
    if not is_number(value) and not isinstance(value, bool):
        raise _unsupported(value, "double")
    result = float(value) if isinstance(value, bool) else numbers.to_double(value)
    if isinstance(value, Decimal128) and not _fits(str(value), result):
        raise _overflow(value)
    return result


def _to_decimal(value: Any) -> Any:
    if is_string(value):
        if not _DOUBLE.match(value):
            raise _unparsable(value, "Failed to parse string to decimal")
        number = numbers.DECIMAL_CONTEXT.create_decimal(value)
        if not _fits(value, number):
            raise _unparsable(value, "Out of range")
        return as_decimal128(number)
    if is_date(value):
        return as_decimal128(Decimal(date_ms(value) or 0))
    if isinstance(value, bool):
        return as_decimal128(Decimal(value))
    if not is_number(value):
        raise _unsupported(value, "decimal")
    return value if isinstance(value, Decimal128) else as_decimal128(numbers.to_decimal(value))


def _to_date(value: Any) -> Any:
    if is_string(value):
        return to_date(parse_date(value, None))
    found = date_ms(value)
    if found is not None:
        return to_date(found)
    if not is_number(value) or type_name(value) == "int":
        raise _unsupported(value, "date")
    return to_date(_to_integer(value, LONG_MIN, LONG_MAX, "date"))


def _to_object_id(value: Any) -> Any:
    if isinstance(value, ObjectId):
        return value
    if not is_string(value):
        raise _unsupported(value, "objectId")
    try:
        return ObjectId(value)
    except InvalidId:
        message = f"Failed to parse objectId '{value[:200]}' in $convert with no onError value: it needs 24 hex digits"
        raise DocumentError(message, Code.ConversionFailure) from None


def _to_binary(value: Any) -> Any:
    if isinstance(value, bytes):
        return value
    if isinstance(value, list) or type_name(value) in ("int", "long", "double"):  # `onError` must not hide this
        raise DocumentError(f"$convert from {type_name(value)} to binData is not supported", Code.NotImplemented)
    if not is_string(value):
        raise _unsupported(value, "binData")
    try:
        return Binary(uuid.UUID(value).bytes, 4)
    except ValueError:
        message = f"Failed to parse BinData '{value[:200]}' in $convert with no onError value"
        raise DocumentError(message, Code.ConversionFailure) from None


_TARGETS: Final[dict[str, Callable[[Any], Any]]] = {
    "int": _to_int,
    "long": _to_long,
    "double": _to_double,
    "decimal": _to_decimal,
    "string": to_text,
    "bool": lambda value: is_true(value) or is_string(value),
    "date": _to_date,
    "objectId": _to_object_id,
    "binData": _to_binary,
}
_NAMES: Final = {number: name for name, number in TYPE_NUMBERS.items()}


def _target(to: Any) -> str:
    if is_string(to):
        if to not in TYPE_NUMBERS:
            raise DocumentError(f"Unknown type name: {to}")
        return to
    number = numbers.to_integer(to)
    if number is None:
        what = (
            "numeric 'to' argument is not an integer"
            if is_number(to)
            else "'to' argument is neither a string nor a number"
        )
        raise DocumentError(f"In $convert, {what}", Code.FailedToParse)
    if number not in _NAMES:
        message = f"In $convert, numeric value for 'to' does not correspond to a BSON type: {number}"
        raise DocumentError(message, Code.FailedToParse)
    return _NAMES[number]


def _convert(value: Any, target: str) -> Any:
    if is_null(value):
        return None
    if target not in _TARGETS:
        raise _unsupported(value, target)
    return _TARGETS[target](value)


def _compile_convert(argument: Any, scope: Scope) -> Evaluate:
    if not isinstance(argument, dict):
        message = f"$convert expects an object of named arguments but found: {type_name(argument)}"
        raise DocumentError(message, Code.FailedToParse)
    for name in argument:
        if name not in ("input", "to", "onError", "onNull", "format", "byteOrder", "base"):
            raise DocumentError(f"$convert found an unknown argument: {name}", Code.FailedToParse)
    for name in ("input", "to"):
        if name not in argument:
            raise DocumentError(f"Missing '{name}' parameter to $convert", Code.FailedToParse)
    unsupported = next((name for name in ("format", "byteOrder", "base") if name in argument), None)
    if unsupported is not None:
        raise DocumentError(f"$convert does not support '{unsupported}'", Code.NotImplemented)
    value, to = scope.compile(argument["input"]), scope.compile(argument["to"])
    on_null = scope.compile(argument["onNull"]) if "onNull" in argument else Constant(None)
    on_error = scope.compile(argument["onError"]) if "onError" in argument else None

    def evaluate(document: Any, variables: Variables) -> Any:
        found, kind = value(document, variables), to(document, variables)
        if is_null(found):
            return on_null(document, variables)
        if is_null(kind):
            return None
        target = _target(kind)
        try:
            return produced(_convert(found, target))
        except DocumentError as error:
            if on_error is None or error.code != Code.ConversionFailure:
                raise
            return on_error(document, variables)

    return evaluate


def _conversion(name: str, target: str) -> Form:
    def compile_operator(argument: Any, scope: Scope) -> Evaluate:
        if isinstance(argument, list):
            if len(argument) != 1:
                raise DocumentError(f"{name} requires a single argument, got {len(argument)}", 50723)
            (argument,) = argument
        return call(lambda value: _convert(value, target), [scope.compile(argument)])

    return compile_operator


def _part_of_timestamp(name: str, get: Callable[[Timestamp], int]) -> Function:
    def evaluate(value: Any) -> Any:
        if is_null(value):
            return None
        if not isinstance(value, Timestamp):
            raise DocumentError(f" Argument to {name} must be a timestamp, but is {type_name(value)}", 5687301)
        return Int64(get(value))

    return Function(evaluate)


def _binary_size(value: Any) -> Any:
    if is_null(value):
        return None
    if not isinstance(value, bytes | str):
        raise DocumentError(f"$binarySize requires a string or BinData argument, found: {type_name(value)}", 51276)
    return len(value.encode() if is_string(value) else value)


def _document_size(value: Any) -> Any:
    if is_null(value):
        return None
    document = as_document(value)
    if document is None:
        raise DocumentError(f"$bsonSize requires a document input, found: {type_name(value)}", 31393)
    try:
        return len(encode(check_result(document)))
    except InvalidDocument:
        kept: list[Verbatim] = []  # each is encoded as null, which has no bytes
        options: CodecOptions[Any] = CodecOptions(type_registry=TypeRegistry(fallback_encoder=kept.append))
        return len(encode(document, codec_options=options)) + sum(len(one.content) for one in kept)


OPERATORS: Final[dict[str, Function | Named | Form]] = {
    "$type": Function(type_name),
    "$isNumber": Function(is_number),
    "$convert": _compile_convert,
    "$toInt": _conversion("$toInt", "int"),
    "$toLong": _conversion("$toLong", "long"),
    "$toDouble": _conversion("$toDouble", "double"),
    "$toDecimal": _conversion("$toDecimal", "decimal"),
    "$toString": _conversion("$toString", "string"),
    "$toBool": _conversion("$toBool", "bool"),
    "$toDate": _conversion("$toDate", "date"),
    "$toObjectId": _conversion("$toObjectId", "objectId"),
    "$toUUID": _conversion("$toUUID", "binData"),
    "$tsSecond": _part_of_timestamp("$tsSecond", lambda value: value.time),
    "$tsIncrement": _part_of_timestamp("$tsIncrement", lambda value: value.inc),
    "$binarySize": Function(_binary_size),
    "$bsonSize": Function(_document_size),
}
