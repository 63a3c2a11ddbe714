"""The paths on which a filter, order, projection or expression depends, so that the rest needs no decoding.

All specifications here are valid. An operator that this module does not know counts as a use of the whole document.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from zkv.documents.expressions.compiler import OPERATORS
from zkv.documents.meter import each
from zkv.documents.query.sort import TIES

Paths = frozenset[str] | None  # None: the whole document

_LOGICAL: Final = ("$and", "$or", "$nor")
_DOCUMENT: Final = ("$$ROOT", "$$CURRENT")
_RANDOM: Final = ("$rand", "$sampleRate", "$sample")
# These read the document by themselves, define variables, quote or are random. The others see only their operands.
_NOT_OF_OPERANDS: Final = frozenset(
    ("$getField", "$let", "$map", "$filter", "$reduce", "$const", "$rand", "$sampleRate")
)


def united(parts: Iterable[Paths]) -> Paths:
    """Return the union of the sets of paths, or None (the whole document) if any of them is None."""
    found: set[str] = set()
    for part in parts:
        if part is None:
            return None
        found |= part
    return frozenset(found)


def filter_paths(spec: Mapping[str, Any]) -> Paths:
    """Return the paths that a filter tests, or None if it may depend on the whole document."""
    return united(_condition_paths(name, value) for name, value in each(spec.items()))


def has_expression(spec: Any) -> bool:
    """Return whether a filter, which need not be valid, has `$expr`, at the top or in `$and`, `$or` and `$nor`."""
    if not isinstance(spec, Mapping):
        return False
    parts = [item for name in _LOGICAL if isinstance(spec.get(name), list) for item in spec[name]]
    return "$expr" in spec or any(map(has_expression, each(parts)))


def is_random(spec: object) -> bool:
    """Return whether a filter or pipeline may draw random numbers, so that two runs can have different results."""
    if isinstance(spec, Mapping):
        return any(name in _RANDOM or is_random(value) for name, value in each(spec.items()))
    return isinstance(spec, list) and any(map(is_random, each(spec)))


def sort_paths(spec: Mapping[str, Any]) -> Paths:
    """Return the paths by which an order sorts, or None if it uses `$natural` or `$meta`."""
    is_plain = not any(path.startswith("$") or isinstance(direction, Mapping) for path, direction in spec.items())
    return frozenset(["_id" if path == TIES else path for path in spec]) if is_plain else None


def expression_paths(spec: Any) -> Paths:
    """Return the field paths that an expression reads, or None if it may depend on the whole document."""
    if isinstance(spec, list):
        return united(map(expression_paths, each(spec)))
    if isinstance(spec, Mapping) and "$literal" not in spec:
        return united(expression_paths(value) if _is_known(name) else None for name, value in each(spec.items()))
    if type(spec) is not str or not spec.startswith("$"):
        return frozenset()
    if spec.startswith("$$"):
        return None if spec.partition(".")[0] in _DOCUMENT else frozenset()
    return frozenset((spec[1:],))


def field_paths(spec: Mapping[str, Any]) -> Paths:
    """Return the paths that the fields of a `$project` or `$addFields` name, and those that their expressions read."""
    return united((frozenset(spec), expression_paths(spec)))


def projection_paths(spec: Mapping[str, Any]) -> Paths:
    """Return the paths that a `$project` keeps or reads, or None if it may keep fields that it does not name."""
    values = [value for path, value in spec.items() if path != "_id"] or spec.values()
    return field_paths({"_id": 1, **spec}) if any(map(_includes, values)) else None


def find_paths(spec: Mapping[str, Any]) -> Paths:
    """Return the `projection_paths` for the projection of a `find`, which can have array operators."""
    return None if any(map(_has_array_operator, each(spec.items()))) else projection_paths(spec)


def _has_array_operator(field: tuple[str, Any]) -> bool:
    name, value = field
    is_inside = isinstance(value, Mapping) and any(map(_has_array_operator, each(value.items())))
    return is_inside or name.endswith(("$", "$slice", "$elemMatch"))


def _includes(value: Any) -> bool:
    """Whether this value of a projection surely keeps or computes a field."""
    if isinstance(value, Mapping):
        return any(name.startswith("$") or _includes(inner) for name, inner in each(value.items()))
    return isinstance(value, str | list) or (isinstance(value, int | float) and value != 0)


def _condition_paths(name: str, value: Any) -> Paths:
    if name in _LOGICAL:
        return united(map(filter_paths, each(value)))
    if name == "$expr":
        return expression_paths(value)
    return None if name.startswith("$") else frozenset((name,))


def _is_known(name: str) -> bool:
    return not name.startswith("$") or (name in OPERATORS and name not in _NOT_OF_OPERANDS)
