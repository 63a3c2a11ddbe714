"""Computes the values under which a document appears in an index. Sorts use the same values."""

from collections.abc import Mapping, Sequence
from typing import Any

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.values.order import MISSING
from zkv.documents.values.paths import as_document, place, split

_AMBIGUOUS_FIELD = 16746


def index_entries(document: Mapping[str, Any], paths: Sequence[str]) -> list[tuple[Any, ...]]:
    """Return the entries of the document in an index: tuples with a value for each path.

    There is an entry for each element of an array. A missing field counts as null. An empty array counts as `MISSING`,
    which is less than null. Raises `DocumentError` if two paths lead to different arrays.
    """
    return _entries(document, list(map(split, paths)), [None] * len(paths))


def index_values(document: Mapping[str, Any], path: str) -> list[Any]:
    """Return the values of the document in an index of one path."""
    return [value for (value,) in index_entries(document, [path])]


def _entries(document: Mapping[str, Any], paths: list[list[str] | None], found: list[Any]) -> list[tuple[Any, ...]]:
    """Return the entries for the rest of the paths, with one for each element if they reach an array.

    A path that is None is finished, and has its value in `found`.
    """
    found = found.copy()
    arrays: dict[int, list[Any]] = {}
    rest: list[list[str] | None] = [None] * len(paths)
    for column, path in enumerate(paths):
        if path is not None:
            found[column], rest[column] = _follow(document, path)
            if rest[column] is not None:
                arrays[id(found[column])] = found[column]
    if not arrays:
        return [tuple(found)]
    if len(arrays) > 1:
        parallel = " ".join(
            f"[{'.'.join(path)}]" for path, left in zip(paths, rest, strict=True) if path and left is not None
        )
        raise DocumentError(f"cannot index parallel arrays {parallel}", Code.CannotIndexParallelArrays)
    (array,) = arrays.values()
    return [entry for element in each(array or [MISSING]) for entry in _entries_of_element(element, rest, found)]


def _entries_of_element(element: Any, paths: list[list[str] | None], found: list[Any]) -> list[tuple[Any, ...]]:
    found = [element if path == [] else value for path, value in zip(paths, found, strict=True)]
    return _entries(as_document(element) or {}, [path or None for path in paths], found)


def _follow(value: Any, path: list[str]) -> tuple[Any, list[str] | None]:
    """Return the value at the path and None, or the first array on the path and what is left of the path.

    For an array at the end of the path, that rest is an empty list. A missing field gives the value None. A number
    after an array names a place in it, if the array is that long. If the path ends with that number, the value there is
    returned whole, and an empty array as MISSING.
    """
    for depth, part in enumerate(path):
        if not isinstance(value, list):
            value = (as_document(value) or {}).get(part)
            continue
        index = place(part)
        if index is None or index >= len(value):
            return value, path[depth:]
        if any(part in (as_document(item) or ()) for item in each(value)):
            raise DocumentError(f"Ambiguous field name found in array: '{part}'", _AMBIGUOUS_FIELD)
        value = value[index]
        if depth == len(path) - 1:
            return (MISSING if value == [] else value), None
    return value, [] if isinstance(value, list) else None
