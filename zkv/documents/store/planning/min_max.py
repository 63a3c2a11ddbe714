"""Translates the options `min` and `max` of a query into the range of index entries that it reads."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.sources.sources import KeyRange
from zkv.documents.values import encode_key

_NO_HINT: Final = 51173
_OTHER_FIELDS: Final = 51174
_NO_VALUES: Final = 51175
_DIFFERENT_FIELDS: Final = 51176
_NATURAL: Final = 291


class Bounds(NamedTuple):
    """A hint together with `min` and `max`: read the index from the values `low` to below `high`.

    An empty `low` or `high` leaves that end open.
    """

    hint: str | Mapping[str, Any] | None
    low: Mapping[str, Any]
    high: Mapping[str, Any]


Hint = str | Mapping[str, Any] | Bounds | Index | None  # the name or the fields of an index, or itself


def hint_of(command: Mapping[str, Any]) -> Hint:
    """Return the `hint` of a `find` command, or None. If the command has `min` or `max`, return `Bounds` instead."""
    hint: str | Mapping[str, Any] | None = command.get("hint")
    low, high = (command.get(name) or {} for name in ("min", "max"))
    return Bounds(hint, low, high) if low or high else hint


def key_range(fields: Sequence[tuple[str, bool]], bounds: Bounds) -> KeyRange:
    """Convert `min` and `max` to a range of keys in an index on `fields`, which are pairs (path, descending).

    Raises DocumentError without a hint, if the bounds name other fields, or if `min` is not below `max`.
    """
    hint, low, high = bounds
    if not hint:
        raise DocumentError("When using min()/max() a hint of which index to use must be provided", _NO_HINT)
    if isinstance(hint, Mapping) and "$natural" in hint:
        raise DocumentError("min and max are incompatible with $natural", _NATURAL)
    if low and high and list(low) != list(high):
        raise DocumentError("min and max must have the same field names", _DIFFERENT_FIELDS)
    if list(low or high) != [path for path, _ in fields]:
        raise DocumentError("The index chosen is not compatible with min/max", _OTHER_FIELDS)
    found = KeyRange(*(_key(fields, values) for values in (low, high)))
    if high and found.low >= found.high:
        what = "The value provided for min() does not come before the value provided for max() in the hinted index"
        raise DocumentError(what, _NO_VALUES)
    return found


def _key(fields: Sequence[tuple[str, bool]], values: Mapping[str, Any]) -> bytes:
    """Encode the values of a bound as the beginning of an index entry. Without values, the result is empty."""
    return b"".join(encode_key(values[path], descending=descending) for path, descending in fields if path in values)
