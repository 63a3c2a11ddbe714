"""Defines wildcard indexes. A document has one entry for each indexed path and value.

An object has no entry itself, but its fields do. An array has an entry for each element. In a compound index, the entry
also has the values of the key's other fields, before and after the path and its value.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.store.indexes.kind import Definition, Field, Kind, check_path, ordered_field, single_value
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.values.paths import as_document

PATH: Final = "zkv:path"  # the column of the paths; they are bytes, which no collation changes
_ALL: Final = "$**"
_PROJECTION: Final = "wildcardProjection"
_ARRAY_IN_FIELD: Final = 7246301


def has_path(index: Index, path: str) -> bool:
    """Whether the wildcard of the index covers this path, by its prefix or its `wildcardProjection`."""
    root = _root(index)
    if root:
        return _is_within(path, root)
    return _is_projected(_flat(index.options.get(_PROJECTION, {})), path)


def _is_wildcard(path: str) -> bool:
    return path == _ALL or path.endswith(f".{_ALL}")


def _is_within(path: str, outer: str) -> bool:
    return path == outer or path.startswith(f"{outer}.")


def _root(index: Index) -> str:
    return next(path for path, _ in index.fields if _is_wildcard(path)).removesuffix(_ALL).removesuffix(".")


def _flat(projection: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    flat: dict[str, Any] = {}
    for name, value in each(projection.items()):
        flat |= _flat(value, f"{prefix}{name}.") if isinstance(value, Mapping) and value else {prefix + name: value}
    return flat


def _is_projected(flat: Mapping[str, Any], path: str) -> bool:
    for outer, keeps in each(flat.items()):
        if _is_within(path, outer):
            return bool(keeps)
    is_inclusion = any(keeps for outer, keeps in flat.items() if outer != "_id" or len(flat) == 1)
    return not is_inclusion and not _is_within(path, "_id")


def _define(spec: Mapping[str, Any]) -> Definition:
    key = spec["key"]
    wildcard, *more = filter(_is_wildcard, key)
    if more:
        raise DocumentError("a wildcard index can have only one wildcard field", 7246201)
    for name in ("unique", "sparse", "expireAfterSeconds"):
        if spec.get(name, False) is not False:
            raise DocumentError(f"Index type 'wildcard' does not support the option {name}", Code.CannotCreateIndex)
    fields: list[Field] = []
    for path, direction in each(key.items()):
        if isinstance(direction, str):
            raise DocumentError("the key of a wildcard index can only have numbers", Code.CannotCreateIndex)
        _, is_descending = ordered_field(PATH if path == _ALL else path.removesuffix(f".{_ALL}"), direction)
        fields += [(PATH, False), (path, is_descending)] if path == wildcard else [(path, is_descending)]
    options = {"key": dict(key)}
    if _PROJECTION in spec:
        options[_PROJECTION] = _checked_projection(spec[_PROJECTION], wildcard)
    elif wildcard == _ALL and len(key) > 1:
        raise DocumentError(f"a compound index on {_ALL} needs a {_PROJECTION}", Code.CannotCreateIndex)
    index = Index(0, "", tuple(fields), options)
    if any(has_path(index, path) for path in key if path != wildcard):
        what = "the wildcard of a compound index must not include its other fields"
        raise DocumentError(what, 7246209 if wildcard == _ALL else 7246204)
    return Definition(index.fields, options)


def _checked_projection(projection: Any, wildcard: str) -> dict[str, Any]:
    if not isinstance(projection, Mapping):
        raise DocumentError(f"The field '{_PROJECTION}' must be a non-empty object", Code.TypeMismatch)
    if wildcard != _ALL or not projection:
        raise DocumentError(f"The field '{_PROJECTION}' needs the key {_ALL}, and cannot be empty", Code.FailedToParse)
    flat = _flat(projection)
    for path, keeps in each(flat.items()):
        check_path(path)
        if not isinstance(keeps, bool | int | float):
            raise DocumentError(f"The field '{_PROJECTION}' can only include or exclude fields", 51271)
        if any(other != path and _is_within(path, other) for other in each(flat)):
            raise DocumentError(f"Path collision at {path}", 31249)
    modes = [bool(keeps) for path, keeps in flat.items() if path != "_id"]
    if len(set(modes)) > 1:
        raise DocumentError(f"'{_PROJECTION}' cannot both include and exclude fields", 31254 if modes[0] else 31253)
    return dict(projection)


def _values(index: Index, document: Document) -> Sequence[tuple[Any, ...]]:
    paths = [path for path, _ in index.fields]
    at = paths.index(PATH)
    others = [single_value(document, path, _ARRAY_IN_FIELD) for path in (*paths[:at], *paths[at + 2 :])]
    root, flat = _root(index), _flat(index.options.get(_PROJECTION, {}))
    first = root.partition(".")[0]
    found: list[tuple[Any, ...]] = []
    for path, value in _leaves({first: document[first]} if root and first in document else document, ""):
        if _is_within(path, root) if root else _is_projected(flat, path):
            found.append((*others[:at], path.encode()[: limits.WILDCARD_PATH_BYTES], value, *others[at:]))
        if len(found) > limits.INDEX_ENTRIES_MAX:
            break  # the caller refuses the document
    return found


def _leaves(document: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, Any]]:
    for name, value in each(document.items()):
        path = prefix + name
        for item in each(value) if isinstance(value, list) else (value,):
            if (inner := as_document(item)) is not None:
                yield from _leaves(inner, f"{path}.")
            else:
                yield path, item


def _paths(index: Index) -> Iterable[str] | None:
    return [path for path, _ in index.fields] if _root(index) else None


WILDCARD: Final = Kind(
    "wildcard", lambda path, _: _is_wildcard(path), frozenset((_PROJECTION,)), _define, _values, _paths
)
