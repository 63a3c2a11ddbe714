"""The values at a dotted path, through arrays."""

from collections.abc import Iterator, Mapping
from typing import Final

from bson import DBRef

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.values.order import MISSING

_DIGITS: Final = 18
REFERENCE_FIELDS: Final = frozenset({"$ref", "$id", "$db"})  # of a DBRef: the only fields that begin with a `$`


def lookup(document: Mapping[str, object], path: str) -> list[object]:
    """Return all values at a dotted path. An array on the way contributes the values of each document in it.

    A numeric part also selects the element with that index. An array at the end of the path is one value. Missing
    fields give no value.
    """
    return [value for value in _values_at(document, split(path)) if value is not MISSING]


def as_document(value: object) -> Mapping[str, object] | None:
    """Return the value if it is a mapping, the fields of a `DBRef` as a document, and None for any other value."""
    if type(value) is dict or isinstance(value, Mapping):
        return value
    return value.as_doc() if isinstance(value, DBRef) else None


def place(part: str) -> int | None:
    """Return a part of a path as an array index, or None unless it consists of digits without a leading zero."""
    return position(part) if part.isdecimal() and part.isascii() and (part == "0" or part[0] != "0") else None


def position(digits: str) -> int:
    """Convert the digits of a path to an array index. All numbers too large for any array give the same result."""
    digits = digits.lstrip("0")
    return int(digits or "0") if len(digits) < _DIGITS else 10**_DIGITS


def split(path: str) -> list[str]:
    """Return the parts of a path that a client has given. Raises DocumentError if they are too many."""
    if path.count(".") >= limits.RESULT_LEVELS_MAX:
        raise DocumentError(f"FieldPath is too long: it has more than {limits.RESULT_LEVELS_MAX} parts", Code.Overflow)
    return path.split(".")


def _values_at(value: object, parts: list[str]) -> Iterator[object]:
    """Yield the values at the path, and `MISSING` for each document without the field."""
    for depth, part in enumerate(parts):
        if isinstance(value, list):
            yield from _values_in_array(value, parts[depth:])
            return
        document = as_document(value)
        if document is None or part not in document:
            yield MISSING
            return
        value = document[part]
    yield value


def _values_in_array(values: list[object], parts: list[str]) -> Iterator[object]:
    for value in each(values):
        if as_document(value) is not None:
            yield from _values_at(value, parts)
    index = place(parts[0])
    if index is not None and index < len(values):
        yield from _values_at(values[index], parts[1:])
