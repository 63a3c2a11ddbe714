"""Documents of another collection by the value of a field."""

from collections.abc import Collection, Container, Iterable, Iterator, Mapping
from typing import Any

from zkv.documents.expressions import Evaluate
from zkv.documents.meter import Hold, each, ordered
from zkv.documents.query import compile_filter
from zkv.documents.scalars.sizes import (
    OBJECT_BYTES,
    VALUE_BYTES,
    check_array_size,
    size_of,
)
from zkv.documents.values import lookup, sort_key

_NULL = sort_key(None)


def local_values(document: Mapping[str, Any], path: str) -> list[Any]:
    """Return the values for which a `$lookup` searches. Each element of an array counts; nothing counts as null."""
    return _elements(document, path) or [None]


def _elements(document: Mapping[str, Any], path: str) -> list[Any]:
    found: list[Any] = []
    for value in lookup(document, path):
        check_array_size("$lookup", len(found) + (len(value) if isinstance(value, list) else 1))
        found += value if isinstance(value, list) else [value]
    return found


def equal_parts(stages: Any, variables: Container[str]) -> tuple[str, str] | None:
    """Return a field path and a variable that must be equal, if the pipeline begins with a `$match` that says so.

    Such a pipeline needs only the documents with the variable's value, not all of them.
    """
    first = stages[0] if isinstance(stages, list) and stages else {}
    conditions = first.get("$match", {}).get("$expr", {}) if isinstance(first.get("$match"), Mapping) else {}
    parts = conditions.get("$and", [conditions]) if isinstance(conditions, Mapping) else []
    for part in parts if isinstance(parts, list) else ():
        operands = part.get("$eq") if isinstance(part, Mapping) else None
        if not isinstance(operands, list) or not all(isinstance(operand, str) for operand in operands):
            continue
        if len(operands) != 2:
            continue
        variable, path = sorted(operands, key=lambda operand: not operand.startswith("$$"))
        name = variable.removeprefix("$$").partition(".")[0]
        if variable.startswith("$$") and name in variables and path.startswith("$") and not path.startswith("$$"):
            return path, variable
    return None


def _key_bytes(value: Any) -> int:
    """Return the memory for finding a document by this value, and by its elements."""
    return OBJECT_BYTES + 4 * size_of(value).in_memory


class EqualDocuments:
    """The documents by the value of an expression."""

    def __init__(self, documents: Iterable[Any], value: Evaluate) -> None:
        self._groups: dict[Any, list[Any]] = {}
        self._hold = Hold()
        for document in documents:
            found = value(document, {})
            self._hold.add(_key_bytes(found))
            self._groups.setdefault(sort_key(found), []).append(document)

    def find(self, value: Any) -> list[Any]:
        """Return the documents for which the expression equals the value."""
        return self._groups.get(sort_key(value), [])


class ForeignIndex:
    """The documents by the values at a path. An array counts as a whole and by its elements."""

    def __init__(self, documents: Iterable[Mapping[str, Any]], path: str) -> None:
        self._documents = list(documents)
        self._places: dict[Any, list[int]] = {}
        is_null = compile_filter({path: None}).matches  # or missing, also in one of several documents
        self._hold = Hold()
        for place, document in enumerate(self._documents):
            self._hold.add(sum(map(_key_bytes, lookup(document, path))) or VALUE_BYTES)
            keys = dict.fromkeys(self._keys(document, path))
            if is_null(document):
                keys[_NULL] = None
            for key in keys:
                self._places.setdefault(key, []).append(place)

    @staticmethod
    def _keys(document: Mapping[str, Any], path: str) -> Iterator[Any]:
        for value in lookup(document, path):
            yield sort_key(value)
            if isinstance(value, list):
                yield from map(sort_key, each(value))

    def _find(self, values: Collection[Any]) -> list[int]:
        keys = dict.fromkeys(map(sort_key, each(values)))
        places = [self._places.get(key, []) for key in each(keys)]
        return places[0] if len(places) == 1 else ordered({place for group in places for place in each(group)})

    def find(self, values: Collection[Any]) -> list[Any]:
        """Return the documents that have one of the values, in their own order."""
        return [self._documents[place] for place in self._find(values)]

    def reachable(self, start: Iterable[Any], link: str, max_depth: int | None) -> list[tuple[Any, int]]:
        """Return the documents that `start` leads to, each with the number of links on the shortest way."""
        depths: dict[int, int] = {}
        values, depth = list(start), 0
        while values and (max_depth is None or depth <= max_depth):
            new = [place for place in self._find(values) if place not in depths]
            depths |= dict.fromkeys(new, depth)
            values = [value for place in each(new) for value in _elements(self._documents[place], link)]
            depth += 1
        return [(self._documents[place], depth) for place, depth in depths.items()]
