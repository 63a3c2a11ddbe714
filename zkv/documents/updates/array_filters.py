"""Resolves `$`, `$[]` and `$[name]` in the paths of an update to the array elements that they select."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each, grow
from zkv.documents.query import compile_filter
from zkv.documents.scalars.sizes import (
    OBJECT_BYTES,
)
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.updates.paths import Path, array_index, is_array_filter
from zkv.documents.values import MISSING

ArrayFilters = dict[str, Callable[[Any], bool]]

_NAME = re.compile(r"[a-z][a-zA-Z0-9]*\Z")
_LOGICAL = ("$and", "$or", "$nor")


def compile_array_filters(specs: Sequence[Mapping[str, Any]]) -> ArrayFilters:
    """Compile `arrayFilters` into a test of an array element for each name that `$[name]` can use."""
    filters: ArrayFilters = {}
    if not isinstance(specs, list | tuple):
        message = (
            f"BSON field 'update.updates.arrayFilters' is the wrong type '{type_name(specs)}', expected type 'array'"
        )
        raise DocumentError(message, Code.TypeMismatch)
    for place, spec in enumerate(each(specs)):
        if not isinstance(spec, Mapping):
            message = f"BSON field 'update.updates.arrayFilters.{place}' is the wrong type '{type_name(spec)}'"
            raise DocumentError(f"{message}, expected type 'object'", Code.TypeMismatch)
        names = list(dict.fromkeys(_names(spec)))
        if not names:
            message = "Cannot use an expression without a top-level field name in arrayFilters"
            raise DocumentError(message, Code.FailedToParse)
        if len(names) > 1:
            message = f"Expected a single top-level field name, found '{names[0]}' and '{names[1]}'"
            raise DocumentError(f"Error parsing array filter :: caused by :: {message}", Code.FailedToParse)
        (name,) = names
        if not _NAME.match(name):
            message = "The top-level field name must be an alphanumeric string beginning with a lowercase letter"
            raise DocumentError(f"Error parsing array filter :: caused by :: {message}, found '{name}'")
        if name in filters:
            message = f"Found multiple array filters with the same top-level field name {name}"
            raise DocumentError(message, Code.FailedToParse)
        filters[name] = _compile(name, spec)
    return filters


def _names(spec: Mapping[str, Any]) -> Iterator[str]:
    for name, value in spec.items():
        if name not in _LOGICAL:
            yield name.partition(".")[0]
            continue
        for part in value if isinstance(value, list) else ():
            yield from _names(part) if isinstance(part, Mapping) else ()


def _compile(name: str, spec: Mapping[str, Any]) -> Callable[[Any], bool]:
    condition = compile_filter(spec)
    return lambda value: condition.matches({name: value})


def check_names(paths: Iterable[Path], filters: ArrayFilters, update: Mapping[str, Any]) -> None:
    """Raise DocumentError if a path has a `$[name]` without an array filter, or if no path uses one of the filters."""
    used = set()
    for path in paths:
        for part in filter(is_array_filter, path):
            name = part[2:-1]
            if name and name not in filters:
                raise DocumentError(f"No array filter found for identifier '{name}' in path '{'.'.join(path)}'")
            used.add(name)
    unused = next((name for name in filters if name not in used), None)
    if unused is not None:
        message = f"The array filter for identifier '{unused}' was not used in the update {shown(update)}"
        raise DocumentError(message, Code.FailedToParse)


def resolve(path: Path, document: Mapping[str, Any], position: int | None, filters: ArrayFilters) -> list[Path]:
    """Expand `$`, `$[]` and `$[name]` in a path to array indexes of this document, and return all resulting paths.

    `position` is the index that `$` stands for. Raises DocumentError if `$` has no position, or if `$[]` or `$[name]`
    follows something that is no array.
    """
    found: list[tuple[Path, Any]] = [((), document)]
    for part in path:
        found = [step for start, value in each(found) for step in _steps(start, value, part, position, filters)]
    return [start for start, _ in found]


def _steps(
    start: Path, value: Any, part: str, position: int | None, filters: ArrayFilters
) -> Iterator[tuple[Path, Any]]:
    if not is_array_filter(part):
        if part == "$":
            if position is None:
                raise DocumentError("The positional operator did not find the match needed from the query.")
            part = str(position)
        yield (*start, part), _step(value, part)
        return
    if value is MISSING:
        message = f"The path '{'.'.join(start)}' must exist in the document in order to apply array updates."
        raise DocumentError(message)
    if not isinstance(value, list):
        raise DocumentError(f"Cannot apply array updates to non-array element {start[-1]}: {shown(value)}")
    matches = filters.get(part[2:-1])
    for index, item in enumerate(each(value)):
        if matches is None or matches(item):
            grow(3 * OBJECT_BYTES + 8 * len(start))  # with its place in the tree
            yield (*start, str(index)), item


def _step(value: Any, part: str) -> Any:
    if type(value) is dict or isinstance(value, Mapping):
        return value.get(part, MISSING)
    index = array_index(part)
    if isinstance(value, list) and index is not None and index < len(value):
        return value[index]
    return MISSING
