"""The operators on strings. Positions and lengths count code points if the name has `CP`, and else bytes of UTF-8."""

from collections.abc import Callable
from typing import Any, Final

from bson import Timestamp

from zkv.documents.errors import DocumentError
from zkv.documents.expressions.conversion import to_text
from zkv.documents.expressions.evaluation import Form, Function, Named, is_null
from zkv.documents.meter import each
from zkv.documents.scalars.dates import is_date
from zkv.documents.scalars.numbers import is_number, to_double, to_integer
from zkv.documents.scalars.sizes import (
    VALUE_BYTES,
    check_array_size,
    check_string_size,
)
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.values import MISSING
from zkv.documents.values.order import is_string, unwrapped

_WHITESPACE = "\0 \t\n\v\f\r\u00a0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a"
_SHORT = 256  # characters or parts; more need ticks


def _as_text(value: Any) -> str:
    """Convert a value to text for operators such as `$substr` and `$toUpper`. Null or a missing value gives "".

    Types other than strings, numbers, dates and timestamps raise DocumentError.
    """
    if is_null(value):
        return ""
    if isinstance(value, float):
        return f"{value:g}"
    if isinstance(unwrapped(value), str | Timestamp) or is_number(value) or is_date(value):
        return to_text(value)
    raise DocumentError(f"can't convert from BSON type {type_name(value)} to String", 16007)


def _concatenate(*values: Any) -> Any:
    for value in values:
        if is_null(value):
            return None
        if not is_string(value):
            raise DocumentError(f"$concat only supports strings, not {type_name(value)}", 16702)
    check_string_size(sum(map(len, values)))
    return "".join(values)


def _compare_letters(one: Any, other: Any) -> int:
    first, second = _as_text(one).encode().upper(), _as_text(other).encode().upper()
    return (first > second) - (first < second)


def _part_of_bytes(value: Any, start: Any, length: Any) -> str:
    text = _as_text(value).encode()
    first, size = _number(start, "$substrBytes: starting index", 16034), _number(length, "$substrBytes: length", 16035)
    if first < 0:
        raise DocumentError(f"$substrBytes:  starting index must be non-negative (got: {first})", 50752)
    end = len(text) if size < 0 else min(len(text), first + size)
    for place, words, code in (
        (first, "starting index is a", 28656),
        (end, "ending index is in the middle of a", 28657),
    ):
        if place < len(text) and 0x80 <= text[place] < 0xC0:
            message = f"$substrBytes:  Invalid range, {words} UTF-8 "
            raise DocumentError(message + ("character." if code == 28657 else "continuation byte."), code)
    return text[first:end].decode()


def _number(value: Any, what: str, code: int) -> int:
    if not is_number(value):
        raise DocumentError(f"{what} must be a numeric type (is BSON type {type_name(value)})", code)
    number = to_double(value)
    if not abs(number) < 2**31:
        raise DocumentError(f"{what} cannot be represented as a 32-bit integral value: {shown(value)}", code + 1)
    return int(number)  # without the fraction


def _part(value: Any, start: Any, length: Any) -> str:
    text = _as_text(value)
    first, size = _number(start, "$substrCP: starting index", 34450), _number(length, "$substrCP: length", 34452)
    for given, code in ((start, 34451), (length, 34453)):
        if to_integer(given) is None:
            raise DocumentError(f"$substrCP: {shown(given)} cannot be represented as a 32-bit integral value", code)
    if size < 0:
        raise DocumentError("$substrCP: length must be a nonnegative integer.", 34454)
    if first < 0:
        raise DocumentError("$substrCP: the starting index must be nonnegative integer.", 34455)
    return text[first : first + size]


def _length(name: str, code: int, measure: Callable[[str], int]) -> Function:
    def length(value: Any) -> int:
        if not is_string(value):
            raise DocumentError(f"{name} requires a string argument, found: {type_name(value)}", code)
        return measure(value)

    return Function(length)


def _split(text: Any, separator: Any) -> Any:
    if is_null(text) or is_null(separator):
        return None
    if not is_string(text):
        message = "$split requires an expression that evaluates to a string as a first argument"
        raise DocumentError(f"{message}, found: {type_name(text)}", 40085)
    if not is_string(separator):
        message = "$split requires an expression that evaluates to a string as a second argument"
        raise DocumentError(f"{message}, found: {type_name(separator)}", 40086)
    if not separator:
        raise DocumentError("$split requires a non-empty separator", 40087)
    count = text.count(separator) + 1
    check_array_size("$split", count, 2 * VALUE_BYTES + 4 * len(text) // count)
    if count < _SHORT:
        return text.split(separator)
    parts, start = [], 0
    for _ in each(range(count - 1)):
        end = text.index(separator, start)
        parts.append(text[start:end])
        start = end + len(separator)
    return [*parts, text[start:]]


def _index(name: str, codes: tuple[int, int], in_bytes: bool) -> Function:
    def find(text: Any, part: Any, start: Any = 0, end: Any = None) -> Any:
        if is_null(text):
            return None
        for value, place, code in ((text, "first", codes[0]), (part, "second", codes[1])):
            if not is_string(value):
                message = f"{name} requires a string as the {place} argument, found: {type_name(value)}"
                raise DocumentError(message, code)
        first = index_bound(name, "starting", start)
        last = None if end is None else index_bound(name, "ending", end)
        searched, wanted = (text.encode(), part.encode()) if in_bytes else (text, part)
        return searched.find(wanted, first, last)

    return Function(find, 2, 4)


def index_bound(name: str, which: str, value: Any) -> int:
    """Return the start or end index of a search such as `$indexOfCP` as an int.

    Raises DocumentError unless it is an integer from 0 on. `name` and `which` only go into the message.
    """
    number = to_integer(value)
    if number is None:
        message = f"{name} requires an integral {which} index, found a value of type: {type_name(value)}"
        raise DocumentError(f"{message}, with value: {shown(value)}", 40096)
    if number < 0:
        raise DocumentError(f"{name} requires a nonnegative {which} index, found: {number}", 40097)
    return number


def _leading(text: str, letters: str) -> int:
    """Return how many characters at the start of the text are among the letters."""
    if len(letters) < _SHORT and len(text) < _SHORT**2:
        return len(text) - len(text.lstrip(letters))
    wanted = frozenset(each(letters))
    return next((place for place, letter in enumerate(each(text)) if letter not in wanted), len(text))


def _trimmer(name: str, *, at_start: bool, at_end: bool) -> Named:
    def trim(text: Any, letters: Any) -> Any:
        if is_null(text) or letters is None:
            return None
        if not is_string(text):
            message = (
                f"{name} requires its input to be a string, got {shown(text)} (of type {type_name(text)}) instead."
            )
            raise DocumentError(message, 50699)
        if letters is not MISSING and not is_string(letters):
            message = (
                f"{name} requires 'chars' to be a string, got {shown(letters)} (of type {type_name(letters)}) instead."
            )
            raise DocumentError(message, 50700)
        removed = _WHITESPACE if letters is MISSING else letters
        text = text[_leading(text, removed) :] if at_start else text
        return text[: len(text) - _leading(text[::-1], removed)] if at_end else text

    return Named(trim, {"input": 50695, "chars": 0}, 50696, 50694)


def _replacer(name: str, count: int) -> Named:
    def replace(text: Any, find: Any, replacement: Any) -> Any:
        values = (("input", text, 10503904), ("find", find, 10503903), ("replacement", replacement, 10503902))
        for what, value, code in values:
            if not is_null(value) and not is_string(value):
                raise DocumentError(f"{name} requires that '{what}' be a string, found: {shown(value)}", code)
        if any(is_null(value) for _, value, _ in values):
            return None
        found = min(text.count(find), count) if count > 0 else text.count(find)
        check_string_size(len(text) + found * (len(replacement) - len(find)))
        return text.replace(find, replacement, count)

    return Named(replace, {"input": 51749, "find": 51748, "replacement": 51747}, 51751, 51750)


OPERATORS: Final[dict[str, Function | Named | Form]] = {
    "$concat": Function(_concatenate, 0, None),
    "$toUpper": Function(lambda value: _as_text(value).encode().upper().decode()),
    "$toLower": Function(lambda value: _as_text(value).encode().lower().decode()),
    "$strcasecmp": Function(_compare_letters, 2, 2),
    "$substr": Function(_part_of_bytes, 3, 3),
    "$substrBytes": Function(_part_of_bytes, 3, 3),
    "$substrCP": Function(_part, 3, 3),
    "$strLenCP": _length("$strLenCP", 34471, len),
    "$strLenBytes": _length("$strLenBytes", 34473, lambda value: len(value.encode())),
    "$split": Function(_split, 2, 2),
    "$indexOfBytes": _index("$indexOfBytes", (40091, 40092), in_bytes=True),
    "$indexOfCP": _index("$indexOfCP", (40093, 40094), in_bytes=False),
    "$trim": _trimmer("$trim", at_start=True, at_end=True),
    "$ltrim": _trimmer("$ltrim", at_start=True, at_end=False),
    "$rtrim": _trimmer("$rtrim", at_start=False, at_end=True),
    "$replaceOne": _replacer("$replaceOne", 1),
    "$replaceAll": _replacer("$replaceAll", -1),
}
