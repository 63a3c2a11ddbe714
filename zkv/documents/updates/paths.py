"""Parses and checks the paths of an update, and defines the order in which new fields are added."""

import functools
from collections.abc import Iterable

from zkv.documents.errors import Code, DocumentError
from zkv.documents.values.paths import position, split

Path = tuple[str, ...]


def parse_path(text: str) -> Path:
    """Split the path of an update into its parts.

    Raises DocumentError if a part is empty, if the first is `$`, `$[]` or `$[name]`, or if `$` occurs twice.
    """
    if not text:
        raise DocumentError("An empty update path is not valid.", Code.EmptyFieldName)
    parts = tuple(split(text))
    if "" in parts:
        message = f"The update path '{text}' contains an empty field name, which is not allowed."
        raise DocumentError(message, Code.EmptyFieldName)
    if parts[0] == "$":
        raise DocumentError(f"Cannot have positional (i.e. '$') element in the first position in path '{text}'")
    if is_array_filter(parts[0]):
        message = "Cannot have array filter identifier (i.e. '$[<id>]') element in the first position"
        raise DocumentError(f"{message} in path '{text}'")
    if parts.count("$") > 1:
        raise DocumentError(f"Too many positional (i.e. '$') elements found in path '{text}'")
    return parts


def is_array_filter(part: str) -> bool:
    """Return whether the part is `$[]` or `$[name]`."""
    return part[:2] == "$[" and part[-1] == "]"


def is_dynamic(path: Iterable[str]) -> bool:
    """Return whether the path has `$`, `$[]` or `$[name]`, so that its array indexes depend on the document."""
    return any(part == "$" or is_array_filter(part) for part in path)


def array_index(part: str) -> int | None:
    """Return the part as a place in an array, or None if it cannot be one."""
    return position(part) if part.isascii() and part.isdigit() else None


def _compare(one: str, other: str) -> int:
    if len(one) != len(other) and one.isdigit() and other.isdigit():
        return len(one) - len(other)
    return (one > other) - (one < other)


# An update adds new fields in this order: by name, numbers by value.
order_of_fields = functools.cmp_to_key(_compare)
