"""Filters that compare strings in a collation. Regular expressions do not regard it."""

from collections.abc import Mapping
from itertools import starmap
from typing import Any, Final, NamedTuple

from bson import Regex

from zkv.documents.collation.folding import fold
from zkv.documents.collation.options import Collation
from zkv.documents.errors import Code, DocumentError
from zkv.documents.geo.regions import REGION_OPERATORS
from zkv.documents.query import Filter, compile_filter
from zkv.documents.query.conditions import is_operators

_COMPARISONS: Final = frozenset(("$eq", "$ne", "$gt", "$gte", "$lt", "$lte", "$in", "$nin", "$all"))
_LOGICAL: Final = frozenset(("$and", "$or", "$nor"))
_OF_STORED_VALUES: Final = frozenset(("$regex", "$options", "$near", *REGION_OPERATORS))
_UNAWARE: Final = frozenset(("$exists", "$type", "$size", "$mod", "$comment"))


class FoldedFilter(NamedTuple):
    """`folded` applies to documents with keys in place of their strings, `plain` to them as they are."""

    folded: dict[str, Any]
    plain: dict[str, Any]


def fold_filter(spec: Mapping[str, Any], collation: Collation) -> FoldedFilter:
    """Return the filter for folded documents. Raises DocumentError if it has parts that cannot be folded."""
    folded: dict[str, Any] = {}
    plain: dict[str, Any] = {}
    for path, value in spec.items():
        if not _is_pattern(value):
            folded[path] = _fold_part(path, value, collation)
        elif not is_operators(value):
            plain[path] = value
        else:
            plain[path] = {name: operand for name, operand in value.items() if _is_of_pattern(name, operand)}
            if others := {name: operand for name, operand in value.items() if name not in plain[path]}:
                folded[path] = _fold_part(path, others, collation)
    return FoldedFilter(folded, plain)


def compile_collated_filter(spec: Mapping[str, Any], collation: Collation) -> Filter:
    """Compile a filter for documents as they are stored."""
    folded, plain = (compile_filter(part) for part in fold_filter(spec, collation))

    def matches(document: Mapping[str, Any]) -> bool:
        return plain.matches(document) and folded.matches(fold(document, collation))

    def position(document: Mapping[str, Any]) -> int | None:
        found = folded.position(fold(document, collation))
        return plain.position(document) if found is None else found

    return Filter(matches, position)


def _fold_part(name: str, value: Any, collation: Collation) -> Any:
    if name in _LOGICAL and isinstance(value, list):
        return [_fold_inner(item, collation) for item in value]
    if name.startswith("$"):
        return _fold_operator(name, value, collation)
    if is_operators(value):
        return {operator: _fold_operator(operator, operand, collation) for operator, operand in value.items()}
    return _fold_value(name, value, collation)


def _fold_inner(spec: Any, collation: Collation) -> Any:
    """A filter or conditions within another filter. There, a regular expression cannot be separated."""
    if not isinstance(spec, Mapping):
        return spec
    if any(map(_is_pattern, spec.values())) or _is_pattern(spec):
        raise _refusal("$regex within another operator")
    return {name: _fold_part(name, value, collation) for name, value in spec.items()}


def _fold_operator(name: str, operand: Any, collation: Collation) -> Any:
    if name in _COMPARISONS:
        return _fold_value(name, operand, collation)
    if name in ("$not", "$elemMatch"):
        return _fold_inner(operand, collation)
    if name in _UNAWARE or name.startswith("$bits"):
        return operand
    raise _refusal(name)


def _fold_value(name: str, value: Any, collation: Collation) -> Any:
    if isinstance(value, list) and any(isinstance(item, Regex) for item in value):
        raise _refusal(f"a regular expression in {name}")
    return fold(value, collation)


def _is_pattern(value: Any) -> bool:
    return isinstance(value, Regex) or (is_operators(value) and any(starmap(_is_of_pattern, value.items())))


def _is_of_pattern(operator: str, operand: Any) -> bool:
    return operator in _OF_STORED_VALUES or (operator == "$not" and isinstance(operand, Regex))


def _refusal(what: str) -> DocumentError:
    return DocumentError(f"{what} is not supported with a collation", Code.NotImplemented)
