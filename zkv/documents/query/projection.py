"""Projections: which parts of the found documents a query returns."""

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any

from zkv.documents.errors import DocumentError
from zkv.documents.expressions import compile_expression
from zkv.documents.meter import each
from zkv.documents.query.filter import EVERYTHING, Filter, compile_filter
from zkv.documents.query.projection_spec import Slice, parse
from zkv.documents.query.variables import NO_VARIABLES
from zkv.documents.scalars.sizes import (
    check_result,
)
from zkv.documents.values.paths import as_document

_PLAIN_PATHS_MAX = 32
_PLAIN_LENGTH_MAX = 512  # of all paths together

Document = dict[str, Any]
Project = Callable[[Mapping[str, Any]], Document]


def compile_projection(spec: Mapping[str, Any], filter: Filter, variables: Mapping[str, Any] = NO_VARIABLES) -> Project:
    """Compile a projection. The positional operator `$` needs the filter by which the documents were found.

    `variables` are those that its expressions can use.
    """
    projection = parse(spec)
    select = _selection(projection.fields, variables) if projection.fields else dict
    steps = [_slicer(item) for item in each(projection.slices)]
    steps += [_element_matcher(name, wanted) for name, wanted in projection.element_matches.items()]
    if projection.positional is not None:
        steps.append(_positional(projection.positional.split("."), filter))
    if not steps:
        return select

    def project(document: Mapping[str, Any]) -> Document:
        result = select(document)
        for step in each(steps):
            step(document, result)
        return result

    return project


def plain_projection(spec: Mapping[str, Any]) -> Project | None:
    """Compile a short projection that only keeps or removes top-level fields. Returns None for any other.

    It depends on no filter, variable or collation and has no state, so all queries share it. Raises DocumentError.
    """
    if type(spec) is not dict or len(spec) > _PLAIN_PATHS_MAX or not {*map(type, spec.values())} <= {int, bool}:
        return None
    paths = "".join(spec)
    return (
        None if "$" in paths or "." in paths or len(paths) > _PLAIN_LENGTH_MAX else _compile_plain(tuple(spec.items()))
    )


@lru_cache(maxsize=256)
def _compile_plain(fields: tuple[tuple[str, int], ...]) -> Project:
    return compile_projection(dict(fields), EVERYTHING)


def _selection(fields: Mapping[str, Any], variables: Mapping[str, Any]) -> Project:
    """Return a function that keeps, removes and computes these fields of a document, as the stage `$project` does."""
    from zkv.documents.aggregation.projection import compile_project  # not above: aggregation imports filters
    from zkv.documents.aggregation.shape import shaping

    shape = compile_project(fields, lambda expression: compile_expression(expression, variables))
    transform = shaping(shape)
    if shape.computes:
        return lambda document: check_result(transform(document, variables))
    return lambda document: transform(document, variables)


def _slicer(wanted: Slice) -> Callable[[Mapping[str, Any], Document], None]:
    def cut(value: object) -> object:
        if not isinstance(value, list):
            return value
        start = wanted.skip if wanted.skip >= 0 else max(len(value) + wanted.skip, 0)
        return value[start : start + wanted.limit]

    path = wanted.path.split(".")
    return lambda _, result: _change(result, path, cut)


def _change(document: Document, path: list[str], change: Callable[[object], object]) -> None:
    """Replace each value at the path by `change(value)`, in `document` itself. A missing field stays missing.

    Documents and arrays below it are copied, since they belong to the caller.
    """
    name, *rest = path
    if name in document:
        document[name] = _changed(document[name], rest, change) if rest else change(document[name])


def _changed(value: object, path: list[str], change: Callable[[object], object]) -> object:
    if isinstance(value, list):
        return [_changed(item, path, change) for item in each(value)]
    document = as_document(value)
    if document is None:
        return value
    copy = dict(document)
    _change(copy, path, change)
    return copy


def _element_matcher(name: str, wanted: Mapping[str, Any]) -> Callable[[Mapping[str, Any], Document], None]:
    """Return the step for `$elemMatch`, which keeps only the first element of the array `name` that matches `wanted`.

    If no element matches, the step removes the field from the result.
    """
    find = compile_filter({name: {"$elemMatch": wanted}}).position

    def keep_one(document: Mapping[str, Any], result: Document) -> None:
        index = find(document)
        if index is not None:
            result[name] = [document[name][index]]
        else:
            result.pop(name, None)

    return keep_one


def _positional(path: list[str], filter: Filter) -> Callable[[Mapping[str, Any], Document], None]:
    """Return the step for `.$`, which cuts the first array on the path down to the element that the filter matched.

    The step raises DocumentError if there is such an array, but the filter gives no index within it.
    """

    def keep_one(document: Mapping[str, Any], result: Document) -> None:
        for depth, name in enumerate(path):
            value = result.get(name)
            if isinstance(value, list):
                result[name] = [_element(value, filter.position(document))]
                return
            inner = as_document(value)
            if inner is None or depth == len(path) - 1:
                return
            result[name] = dict(inner)
            result = result[name]

    return keep_one


def _element(values: list[object], index: int | None) -> object:
    if index is None:
        raise DocumentError("positional operator '.$' couldn't find a matching element in the array", 51246)
    if index >= len(values):
        raise DocumentError("positional operator '.$' element mismatch", 51247)
    return values[index]
