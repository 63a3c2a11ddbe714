"""Collects the distinct values of a field, for the command `distinct`."""

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from zkv.documents.meter import each
from zkv.documents.values import MISSING, sort_key
from zkv.documents.values.paths import as_document, place, position, split


def distinct_values(documents: Collection[Mapping[str, Any]], path: str) -> list[Any]:
    """Return the different values at the path. An array counts by its elements; equal numbers count once."""
    found: dict[object, Any] = {}
    parts = split(path)
    for document in each(documents):
        for value in _values(document, parts):
            found.setdefault(sort_key(value), value)
    return list(found.values())


def _values(value: Any, parts: list[str]) -> Iterator[Any]:
    """Yield the values at the path. After an array, a numeric part is only an index, never the name of a field."""
    if not parts:
        yield from each(value) if isinstance(value, list) else (value,)
    elif isinstance(value, list) and place(parts[0]) is None:
        documents = [item for item in each(value) if as_document(item) is not None]
        yield from (found for document in documents for found in _values(document, parts))
    elif (inner := _value_at(value, parts[0])) is not MISSING:
        yield from _values(inner, parts[1:])


def _value_at(value: Any, part: str) -> Any:
    if isinstance(value, list):
        index = position(part)
        return value[index] if index < len(value) else MISSING
    return (as_document(value) or {}).get(part, MISSING)
