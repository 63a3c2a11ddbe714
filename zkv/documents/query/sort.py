"""Sort orders: by which key a query sorts the documents that it found."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions.compiler import check_path
from zkv.documents.meter import each
from zkv.documents.scalars.types import shown
from zkv.documents.values import MISSING, index_entries
from zkv.documents.values.collated import sort_key
from zkv.documents.values.order import NAN, NUMBER, SortKey

Key = Callable[[Mapping[str, Any]], Any]
Direction = Callable[[SortKey], tuple[float, Any]]
# The last field in the sort of a page: the stored `_id` by its bytes, whatever the collation or the caller's form is.
# Equal entries of an index have that order. No field of BSON can have this name.
TIES: Final = "\0_id"


class _Descending:
    """A sort key that compares the other way round."""

    __slots__ = ("key",)

    def __init__(self, key: Any) -> None:
        self.key = key

    def __lt__(self, other: "_Descending") -> bool:
        return bool(other.key < self.key)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Descending) and bool(other.key == self.key)

    def __hash__(self) -> int:
        return hash(self.key)


def compile_sort(spec: Mapping[str, Any]) -> Key:
    """Compile a sort order into the key function of `sorted`.

    An array counts by its smallest element, or by its greatest if the order is descending. `$natural` is the order of
    the `_id`s. If `_id` is the only field, an array counts as a whole.
    """
    if not isinstance(spec, Mapping):
        raise DocumentError("the sort order must be an object", Code.TypeMismatch)
    if "$natural" in spec:
        if len(spec) > 1:
            raise DocumentError("Cannot include '$natural' in compound sort")
        spec = {"_id": spec["$natural"]}
    if "" in spec:
        raise DocumentError("FieldPath cannot be constructed with empty string", 40352)
    if len(spec) > limits.SORT_FIELDS_MAX:
        raise DocumentError(f"a sort order can have at most {limits.SORT_FIELDS_MAX} fields", 13103)
    paths = list(spec)
    parts = [check_path(path) for path in paths]
    directions: list[Direction] = [
        _reversed if _is_descending(path, direction) else _unchanged for path, direction in spec.items()
    ]
    if len(paths) == 1 and len(parts[0]) == 1:
        return _single_field(paths[0], directions[0])

    def key(document: Mapping[str, Any]) -> tuple[Any, ...]:
        found = []
        for path, directed in zip(parts, directions, strict=True):
            value: Any = document
            for part in path:
                if type(value) is not dict:
                    break
                value = value.get(part)
            else:
                if type(value) is not list:
                    found.append(directed(sort_key(value)))
                    continue
            return _smallest(document, paths, directions)
        return tuple(found)

    return key


def sort_values(spec: Mapping[str, Any], document: Mapping[str, Any]) -> tuple[Any, ...]:
    """Return the value by which each field of a valid sort places the document. MISSING stands for an empty array."""
    return min(each(index_entries(document, list(spec))), key=partial(key_of_values, spec))


def key_of_values(spec: Mapping[str, Any], values: Sequence[Any]) -> tuple[Any, ...]:
    """Return the key that `compile_sort` gives to a document with these `sort_values`."""
    directions = [_reversed if direction == -1 else _unchanged for direction in spec.values()]
    keys = tuple(directed(sort_key(value)) for directed, value in zip(directions, values, strict=True))
    return keys[0] if len(spec) == 1 and "." not in next(iter(spec)) else keys


def _single_field(name: str, directed: Direction) -> Key:
    def key(document: Mapping[str, Any]) -> tuple[Any, ...]:
        value = document.get(name)
        if type(value) is list and name != "_id":
            return min(directed(sort_key(element)) for element in each(value or [MISSING]))
        return directed(sort_key(value))

    return key


def _smallest(document: Mapping[str, Any], paths: list[str], directions: list[Direction]) -> tuple[Any, ...]:
    """Return the sort key of a document with arrays: that of its first entry in an index with these directions.

    Raises DocumentError if the paths lead into parallel arrays.
    """
    try:
        entries = index_entries(document, paths)
    except DocumentError as error:
        if error.code == Code.CannotIndexParallelArrays:
            raise DocumentError("cannot sort with keys that are parallel arrays") from None
        raise
    return min(
        tuple(directed(sort_key(value)) for directed, value in zip(directions, entry, strict=True))
        for entry in each(entries)
    )


def _is_descending(path: str, direction: Any) -> bool:
    if isinstance(direction, bool) or not isinstance(direction, int | float):
        raise DocumentError(f"Illegal key in $sort specification: {path}: {shown(direction)}", 15974)
    if direction not in (1, -1):
        raise DocumentError("$sort key ordering must be 1 (for ascending) or -1 (for descending)", 15975)
    return direction == -1


def _unchanged(key: SortKey) -> SortKey:
    return key


def _reversed(key: SortKey) -> tuple[float, Any]:
    """Return a sort key with the opposite order. Numbers are negated, which compares faster than a wrapper."""
    rank, value = key
    if rank != NUMBER:
        return (-rank, _Descending(value))
    return (-rank, -value) if value is not NAN else (-rank + 0.5, 0)  # after all numbers
