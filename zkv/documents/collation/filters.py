"""The conditions of a filter on the keys of an index with a collation. Regular expressions do not regard it."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from bson import Regex

from zkv.documents.collation.folding import fold
from zkv.documents.collation.options import Collation
from zkv.documents.meter import each
from zkv.documents.query.conditions import is_operators

_COMPARISONS: Final = frozenset(("$eq", "$ne", "$gt", "$gte", "$lt", "$lte", "$in", "$nin", "$all"))
_UNAWARE: Final = frozenset(("$exists", "$type", "$size", "$mod", "$comment"))


class FoldedFilter(NamedTuple):
    """Each match of a filter, with keys in place of its strings, matches `folded`. `is_weaker`: others can, too."""

    folded: dict[str, Any]
    is_weaker: bool


def fold_filter(spec: Mapping[str, Any], collation: Collation) -> FoldedFilter:
    """Return the conditions of a valid filter, or of the operators on a field, that keys can answer."""
    folded: dict[str, Any] = {}
    is_weaker = False
    for name, value in each(spec.items()):
        if name in ("$and", "$or"):
            parts = [fold_filter(item, collation) for item in each(value)]
            folded[name] = [part.folded for part in parts]
            is_weaker |= any(part.is_weaker for part in parts)
        elif name in _UNAWARE:
            folded[name] = value
        elif name == "$elemMatch" or ("$" not in name and is_operators(value)):
            inner = fold_filter(value, collation)
            folded |= {name: inner.folded} if inner.folded else {}
            is_weaker |= inner.is_weaker or not inner.folded
        elif (name in _COMPARISONS or "$" not in name) and _is_value(value):
            folded[name] = fold(value, collation)
        else:
            is_weaker = True
    return FoldedFilter(folded, is_weaker)


def _is_value(operand: Any) -> bool:
    items = operand if isinstance(operand, list) else [operand]
    return not any(isinstance(item, Regex) or is_operators(item) for item in each(items))
