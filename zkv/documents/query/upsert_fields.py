"""Derives the initial document of an upsert from the equality conditions of its filter."""

from collections.abc import Iterator, Mapping
from typing import Any

from bson import Regex

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.query.conditions import is_operators
from zkv.documents.values.order import Verbatim
from zkv.documents.values.paths import split


def equalities(spec: Mapping[str, Any], *, only_id: bool = False) -> dict[str, Any]:
    """Return the document that a filter describes by its equalities: {"a.b": 1} gives {"a": {"b": 1}}.

    With `only_id`, as for a replacement, all fields except `_id` are left out. Raises DocumentError if a path has two
    equalities, if one path is a prefix of another, or if the filter has `$expr`.
    """
    values: dict[str, Any] = {}
    for path, value in _pairs(spec):
        if only_id and path != "_id":
            if path.startswith("_id."):
                what = f"field at '_id' must be exactly specified, field at sub-path '{path}' found"
                raise DocumentError(what, Code.NotExactValueField)
            continue
        if path in values:
            raise _ambiguous(f"path '{path}' is matched twice")
        values[path] = value
    document: dict[str, Any] = {}
    for path, value in each(values.items()):
        *parents, last = split(path)
        inner = document
        for depth, name in enumerate(parents, 1):
            if (parent := ".".join(parents[:depth])) in values:
                raise _ambiguous(f"both paths '{path}' and '{parent}' are matched")
            inner = inner.setdefault(name, {})
        inner[last] = value
    return document


def _pairs(spec: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    for name, value in spec.items():
        if name == "$and" or (name == "$or" and len(value) == 1):
            for item in value:
                yield from _pairs(item)
        elif name == "$expr":
            raise DocumentError(
                "$expr is not allowed in the query predicate for an upsert", Code.QueryFeatureNotAllowed
            )
        elif not name.startswith("$") and not _is_pattern(value):
            yield from ((name, item) for item in _values(value))


def _values(value: Any) -> Iterator[Any]:
    if not is_operators(value):
        yield value
        return
    for name, operand in value.items():
        if name == "$eq":
            yield operand
        elif name == "$all" or (name == "$in" and len(operand) == 1):
            yield from (item for item in operand if not _is_pattern(item) and not is_operators(item))


def _is_pattern(value: object) -> bool:
    return isinstance(value.decoded if isinstance(value, Verbatim) else value, Regex)


def _ambiguous(what: str) -> DocumentError:
    return DocumentError(f"cannot infer query fields to set, {what}", Code.NotSingleValueField)
