"""The paths of a document on which a filter, a sort order or an expression depends, so that the rest needs no decoding.

All specifications here are valid. An operator that this module does not know counts as a use of the whole document.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from zkv.documents.expressions.compiler import OPERATORS
from zkv.documents.expressions.evaluation import Function, Named
from zkv.documents.meter import each

Paths = frozenset[str] | None  # None: the whole document

_LOGICAL: Final = ("$and", "$or", "$nor")
_DOCUMENT: Final = ("$$ROOT", "$$CURRENT")
# These see a document only through their operands, as each Function and each Named does.
_OF_OPERANDS: Final = frozenset(("$and", "$or", "$cond", "$ifNull", "$switch", "$convert", "$dateToString"))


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


def sort_paths(spec: Mapping[str, Any]) -> Paths:
    """Return the paths by which an order sorts, or None if it uses `$natural` or `$meta`."""
    is_plain = not any(path.startswith("$") or isinstance(direction, Mapping) for path, direction in spec.items())
    return frozenset(spec) if is_plain else None


def expression_paths(spec: Any) -> Paths:
    """Return the field paths that an expression reads, or None if it may depend on the whole document."""
    if isinstance(spec, list):
        return united(map(expression_paths, each(spec)))
    if isinstance(spec, Mapping):
        return united(expression_paths(value) if _is_known(name) else None for name, value in each(spec.items()))
    if type(spec) is not str or not spec.startswith("$"):
        return frozenset()
    if spec.startswith("$$"):
        return None if spec.partition(".")[0] in _DOCUMENT else frozenset()
    return frozenset((spec[1:],))


def _condition_paths(name: str, value: Any) -> Paths:
    if name in _LOGICAL:
        return united(map(filter_paths, each(value)))
    if name == "$expr":
        return expression_paths(value)
    return None if name.startswith("$") else frozenset((name,))


def _is_known(name: str) -> bool:
    return not name.startswith("$") or name in _OF_OPERANDS or isinstance(OPERATORS.get(name), Function | Named)
