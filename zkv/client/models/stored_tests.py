"""Lets `$exists` and `$type` test what is stored, while the conditions beside them test what the model reads."""

import re
from collections.abc import Container, Iterator, Mapping, Sequence
from typing import Any, Final

from bson import Regex

from zkv.client.models.alignment import aligned
from zkv.client.models.shapes import Shape, fields_in
from zkv.client.models.values import Values
from zkv.documents.query.conditions import is_operators
from zkv.documents.query.used_paths import filter_paths
from zkv.documents.store.layout.bson_codec import Document

LOGICAL: Final = frozenset(("$and", "$or", "$nor"))
OF_STORED: Final = frozenset(("$exists", "$type"))
_OF_RANGES: Final = frozenset(("$lt", "$lte", "$gt", "$gte", "$regex", "$options"))
# No BSON name has a zero byte. Under these names, an object has its versions.
_STORED: Final = "\0stored"
_SHOWN: Final = "\0shown"
_PAIRED: Final = "\0paired"


def both_versions(values: Values, stored: Mapping[str, Any], shown: Document, shape: Shape) -> Document:
    """Return what a filter from `split` tests."""
    return shown | {_STORED: stored, _PAIRED: _paired(values, stored, shown, shape)}


def _paired(values: Values, stored: Any, shown: Any, shape: Shape) -> Any:
    """Give each object at any depth its two versions, so that `$elemMatch` can test both for the same item."""
    if isinstance(shown, list):
        items = aligned(values, stored, shown, shape).items if isinstance(stored, list) else [None] * len(shown)
        return [_paired(values, items[at], one, shape.item(at)) for at, one in enumerate(shown)]
    if not isinstance(shown, dict):
        return shown
    stored = stored if isinstance(stored, dict) else {}
    shapes = _shapes_in(values, shown, shape)
    parts = {name: _paired(values, stored.get(name), one, shapes[name]) for name, one in shown.items()}
    return parts | {_STORED: stored, _SHOWN: shown}


def _shapes_in(values: Values, shown: Document, shape: Shape) -> dict[str, Shape]:
    """Return the shape of each value of an object."""
    fields = fields_in(values.model_of(shown, shape)) if shape.models else ()
    return dict.fromkeys(shown, shape.entries) | {one.stored: one.shape for one in fields}


def split(spec: Mapping[str, Any], *, is_of_item: bool = False) -> Document:
    """Move each condition of a filter to the version that it tests."""
    parts: list[Document] = []
    for path, condition in spec.items():
        shown_path = f"{_SHOWN}.{path}" if is_of_item else path
        if path in LOGICAL:
            parts.append({path: [split(one, is_of_item=is_of_item) for one in condition]})
        elif path.startswith("$"):
            parts.append({path: condition})
        elif not is_operators(condition):
            parts.append({shown_path: condition})
        else:
            others = {name: one for name, one in condition.items() if not has_any({name: one}, OF_STORED)}
            parts += [_moved(path, name, one, is_of_item) for name, one in condition.items() if name not in others]
            parts += [{shown_path: others}] if others else []
    return {"$and": parts} if parts else {}


def shown_paths(spec: Mapping[str, Any]) -> list[str]:
    """List the paths at which a filter tests what the model reads."""
    return [path for path in filter_paths(split(spec)) or () if not path.startswith(_STORED)]


def _moved(path: str, operator: str, operand: Any, is_of_item: bool) -> Document:
    if operator == "$not":
        return {"$nor": [split({path: operand}, is_of_item=is_of_item)]}
    if operator == "$all":
        return split({"$and": [{path: one} for one in operand]}, is_of_item=is_of_item)
    if operator == "$elemMatch" and (not is_operators(operand) or next(iter(operand)) in LOGICAL):
        return {path if is_of_item else f"{_PAIRED}.{path}": {operator: split(operand, is_of_item=True)}}
    return {f"{_STORED}.{path}": {operator: operand}}


def stored_paths(update: Mapping[str, Any], array_filters: Any) -> list[list[str]]:
    """List the paths at which an update works on what is stored: those that it tests so, and those that it renames."""
    found = [path.split(".") for path in update.get("$rename", ())]
    found += _tested(update.get("$pull"), [])
    changed = [path.split(".") for changes in update.values() for path in changes]
    for name, *rest in _tested(list(array_filters or ()), []):
        found += [path[: path.index(f"$[{name}]")] + rest for path in changed if f"$[{name}]" in path]
    return [[name for name in path if not name.startswith("$")] for path in found]


def _tested(condition: Any, path: list[str]) -> Iterator[list[str]]:
    return (at for at, one in conditions_in(condition, path) if isinstance(one, dict) and not OF_STORED.isdisjoint(one))


def conditions_in(condition: Any, path: list[str]) -> Iterator[tuple[list[str], Any]]:
    """Yield a condition and its parts at any depth, each with the whole path that it tests."""
    yield path, condition
    if isinstance(condition, list):
        for one in condition:
            yield from conditions_in(one, path)
    elif isinstance(condition, dict):
        for name, one in condition.items():
            yield from conditions_in(one, path if name.startswith("$") else path + name.split("."))


def with_stored(values: Values, stored: Any, shown: Any, shape: Shape, path: Sequence[str], keeps: bool = False) -> Any:
    """Return `shown` with the stored values at a path, which enters arrays. If it `keeps` them, only defaults go."""
    if not path or (isinstance(stored, list) and path[0].isdecimal()):
        return shown if keeps and not path else stored
    if isinstance(stored, list) and isinstance(shown, list):
        items = aligned(values, stored, shown, shape).items
        return [with_stored(values, items[at], one, shape.item(at), path, keeps) for at, one in enumerate(shown)]
    if not isinstance(stored, dict) or not isinstance(shown, dict):
        return shown
    if path[0] in stored:
        inner = _shapes_in(values, shown, shape).get(path[0], shape.entries)
        return shown | {path[0]: with_stored(values, stored[path[0]], shown.get(path[0]), inner, path[1:], keeps)}
    return shown if path[1:] else {name: one for name, one in shown.items() if name != path[0]}


def tested_for_none(spec: Mapping[str, Any]) -> Iterator[str]:
    """Yield the paths at which a filter asks for None."""
    for path, condition in spec.items():
        if path in LOGICAL:
            yield from (inner for one in condition for inner in tested_for_none(one))
        elif any(_asks_for_none(*test) for test in _tests(condition).items()):
            yield path


def without_tests_for_none(spec: Mapping[str, Any], paths: Container[str]) -> Document:
    """Return the filter for a document that passes each test for None at these paths."""
    rest: Document = {}
    for path, condition in spec.items():
        if path in LOGICAL:
            rest[path] = [without_tests_for_none(one, paths) for one in condition]
        elif path not in paths or not any(_asks_for_none(*test) for test in _tests(condition).items()):
            rest[path] = condition
        elif others := {name: one for name, one in _tests(condition).items() if not _asks_for_none(name, one)}:
            rest[path] = others
    return rest


def without_ranges(spec: Mapping[str, Any], paths: Container[str], prefix: str = "") -> Document:
    """Return the filter for a document that passes each range and pattern at these paths."""
    rest = dict(spec)
    for path, condition in spec.items():
        if path in LOGICAL:
            rest[path] = [without_ranges(one, paths, prefix) for one in condition]
        elif prefix + path in paths:
            rest[path] = _without_ranges(condition)
        elif not path.startswith("$"):
            rest[path] = _without_ranges_of_items(condition, paths, f"{prefix}{path}.")
    return rest


def _without_ranges_of_items(condition: Any, paths: Container[str], prefix: str) -> Any:
    if not is_operators(condition):
        return condition
    rest = dict(condition)
    if "$elemMatch" in rest:
        rest["$elemMatch"] = without_ranges(rest["$elemMatch"], paths, prefix)
    if "$not" in rest:
        rest["$not"] = _without_ranges_of_items(rest["$not"], paths, prefix)
    if "$all" in rest:
        rest["$all"] = [_without_ranges_of_items(one, paths, prefix) for one in rest["$all"]]
    return rest


def _without_ranges(condition: Any) -> Document:
    tests = {} if isinstance(condition, Regex | re.Pattern) else _tests(condition)
    rest = {name: _without_ranges(one) if name == "$not" else one for name, one in tests.items()}
    return {name: one for name, one in rest.items() if name not in _OF_RANGES} or {"$nin": []}


def _tests(condition: Any) -> Mapping[str, Any]:
    return condition if is_operators(condition) else {"$eq": condition}


def _asks_for_none(operator: str, operand: Any) -> bool:
    return (operator == "$eq" and operand is None) or (operator == "$in" and None in operand)


def has_any(spec: Any, operators: frozenset[str]) -> bool:
    """Whether a filter has one of these operators at any depth."""
    if isinstance(spec, dict):
        return not operators.isdisjoint(spec) or has_any(list(spec.values()), operators)
    return isinstance(spec, list) and any(has_any(one, operators) for one in spec)
