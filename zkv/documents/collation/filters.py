"""Translates a filter for an index with a collation, which stores the keys of strings instead of the strings."""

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
    """A filter with collation keys in place of its strings.

    Every document that matches the original filter matches `folded` once its own strings are replaced. `is_weaker` says
    that conditions were dropped, so further documents can match.
    """

    folded: dict[str, Any]
    is_weaker: bool


def fold_filter(spec: Mapping[str, Any], collation: Collation) -> FoldedFilter:
    """Translate a valid filter, or the operators on one field, to collation keys.

    Conditions that keys cannot answer are dropped. One example is a regular expression, which ignores collations.
    """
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
