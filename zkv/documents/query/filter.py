"""Filters: which documents a query finds."""

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from operator import itemgetter
from typing import Any, Final, NamedTuple

from bson import Binary, Int64, ObjectId

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError, no_javascript
from zkv.documents.expressions import compile_expression, is_true
from zkv.documents.meter import each, ticking
from zkv.documents.query.comparisons import equal_to
from zkv.documents.query.conditions import Negated, Part, conditions
from zkv.documents.query.json_schema import compile_schema
from zkv.documents.query.path_search import Condition, Locate, locate, search
from zkv.documents.query.variables import NO_VARIABLES
from zkv.documents.text.search import TextSearch, not_allowed
from zkv.documents.values.paths import REFERENCE_FIELDS

_FEW: Final = 8  # above this many conditions, each test ticks

PLAIN_TYPES: Final = frozenset((str, int, float, bool, bytes, Binary, Int64, ObjectId, datetime))
_UNSUPPORTED = {"$where", "$sampleRate"}


# If conditions on several arrays match, the last in this order gives the position; among equals, the last path.
_ORDER: Final = (
    *("$elemMatch", "$size", "$eq", "$all", "$lte", "$lt", "$gt", "$gte", "$regex", "$mod", "$exists", "$in"),
    *("$bitsAllSet", "$bitsAllClear", "$bitsAnySet", "$bitsAnyClear", "$type"),
    *("$geoWithin", "$within", "$geoIntersects", "$near"),
)


class _Place(NamedTuple):
    """A condition that can supply the array index for the positional operator `$`. `order` is its rank in `_ORDER`."""

    order: int
    path: str
    locate: Locate


class Filter(NamedTuple):
    """A compiled filter. `matches` tests a document.

    `position` returns the index of the array element that made the document match, which the positional operator `$`
    refers to. It returns None if no element did. `tests_types` says that the filter has `$type` or `$jsonSchema`, so it
    can tell a BSON symbol from a string.

    A filter with `for_page` can depend on more than its paths. That function takes documents with only these paths, and
    returns a quicker test for them, or None if `matches` needs the whole documents.
    """

    matches: Callable[[Mapping[str, Any]], bool]
    position: Locate
    places: tuple[_Place, ...] = ()
    tests_types: bool = False
    for_page: Callable[[Sequence[Mapping[str, Any]]], Callable[[Mapping[str, Any]], bool] | None] | None = None


class _Scope(NamedTuple):
    """The surroundings of a filter that is being compiled: its variables, and how deep it is nested."""

    variables: Mapping[str, Any]  # of $expr
    depth: int = 0
    is_of_element: bool = False  # within $elemMatch

    def inner(self) -> "_Scope":
        """Return the scope of a filter within this one."""
        return self._replace(depth=self.depth + 1)

    def of_element(self) -> "_Scope":
        """Return the scope of a filter on the elements of an array."""
        return self._replace(depth=self.depth + 1, is_of_element=True)


def is_plain(spec: Mapping[str, Any]) -> bool:
    """Return whether the filter only tests top-level fields for equality with values of the types in PLAIN_TYPES.

    Those are the common scalars, without null. Such a filter is always valid.
    """
    for path, value in spec.items():
        if type(value) not in PLAIN_TYPES or not path or path[0] == "$" or "." in path:
            return False
    return True


def compile_filter(spec: Mapping[str, Any], variables: Mapping[str, Any] = NO_VARIABLES) -> Filter:
    """Compile a filter. `variables` are those that $expr can use. Raises `DocumentError` if the filter is not valid."""
    if len(spec) <= _FEW and is_plain(spec):
        return _all_of([_on_path(name, Condition(equal_to(value))) for name, value in spec.items()])
    try:
        compiled = _filter(spec, _Scope(variables))
        return compiled._replace(tests_types=True) if _tests_types(spec) else compiled
    except RecursionError:
        raise DocumentError("the filter is too deeply nested", Code.Overflow) from None


def _tests_types(spec: Any) -> bool:
    if isinstance(spec, dict):
        return "$type" in spec or "$jsonSchema" in spec or any(map(_tests_types, each(spec.values())))
    return isinstance(spec, list) and any(map(_tests_types, each(spec)))


def _filter(spec: Mapping[str, Any], scope: _Scope) -> Filter:
    if scope.depth == limits.DOCUMENT_LEVELS_MAX:
        raise DocumentError(f"the filter has more than {limits.DOCUMENT_LEVELS_MAX} levels", Code.Overflow)
    found: list[Filter] = []
    for name, value in each(spec.items()):
        if name.startswith("$") and name not in REFERENCE_FIELDS:
            found += _top_level(name, value, scope)
        else:
            parts = conditions(name, value, lambda inner: _filter(inner, scope.of_element()).matches)
            found += [_on_path(name, part) for part in each(parts)]
    result = _all_of(found)
    return result._replace(matches=ticking(result.matches)) if scope.depth > 1 else result


def _top_level(name: str, value: Any, scope: _Scope) -> list[Filter]:
    """Compile a top-level operator of a filter, such as `$or` or `$expr`, into a list of one Filter.

    The list is empty for `$comment`. An unknown or unsupported operator raises DocumentError.
    """
    if name in ("$and", "$or", "$nor"):
        filters = [_filter(item, scope.inner()) for item in _filters(name, value)]
        return [_COMBINE[name](filters)]
    if name == "$expr":
        if scope.is_of_element:
            raise DocumentError("$expr can only be applied to the top-level document")
        return [_expression(value, scope.variables)]
    if name == "$text":
        if not isinstance(value, TextSearch):
            raise not_allowed()
        return [Filter(value.matches, _no_position)]
    if name == "$comment":
        return []
    if name in ("$alwaysTrue", "$alwaysFalse"):
        if value != 1:
            raise DocumentError(f"{name} must be an integer value of 1", Code.FailedToParse)
        return [_constant(name == "$alwaysTrue")]
    if name == "$jsonSchema":
        schema = compile_schema(value)
        return [Filter(lambda document: not schema(document), _no_position)]
    if name == "$where":
        raise no_javascript(6108304)
    if name in _UNSUPPORTED:
        raise DocumentError(f"{name} is not supported", Code.NotImplemented)
    raise DocumentError(f"unknown top level operator: {name}")


def _expression(spec: Any, variables: Mapping[str, Any]) -> Filter:
    evaluate = compile_expression(spec, variables, is_test=True)
    return Filter(lambda document: is_true(evaluate(document, variables)), _no_position)


def _filters(name: str, value: Any) -> list[Mapping[str, Any]]:
    if not isinstance(value, list):
        raise DocumentError(f"{name} argument must be an array")
    if not value:
        raise DocumentError(f"{name} argument must be a non-empty array")
    if not all(isinstance(item, Mapping) for item in each(value)):
        raise DocumentError(f"{name} argument's entries must be objects")
    return value


def _on_path(path: str, part: Part) -> Filter:
    if isinstance(part, Negated):
        inner = _all_of([_on_path(path, item) for item in part.parts]).matches
        return Filter(lambda document: not inner(document), _no_position)

    def position(document: Mapping[str, Any]) -> int | None:
        if "." not in path and not isinstance(document.get(path), list):
            return None
        return locate(path, part)(document)  # compiled here, since it is rarely needed

    return Filter(search(path, part), position, (_Place(_ORDER.index(part.operator), path, position),))


def _no_position(_: object) -> None:
    return None


def _constant(result: bool) -> Filter:
    return Filter(lambda _: result, _no_position)


def _tests(filters: list[Filter]) -> list[Callable[[Mapping[str, Any]], bool]]:
    return (
        [ticking(item.matches) for item in each(filters)] if len(filters) > _FEW else [one.matches for one in filters]
    )


def _all_of(filters: list[Filter]) -> Filter:
    """Combine filters into one that matches if all of them do."""
    if not filters:
        return _constant(True)
    if len(filters) == 1:
        return filters[0]
    tests = _tests(filters)
    places = tuple(sorted([place for item in filters for place in item.places], key=itemgetter(0, 1)))

    def matches(document: Mapping[str, Any]) -> bool:
        for test in tests:  # noqa: SIM110  # a generator would take longer than the tests
            if not test(document):
                return False
        return True

    def position(document: Mapping[str, Any]) -> int | None:
        found = (place.locate(document) for place in each(places[::-1]))
        return next((place for place in found if place is not None), None)

    return Filter(matches, position, places)


def _any_of(filters: list[Filter]) -> Filter:
    if len(filters) == 1:
        return filters[0]
    tests = _tests(filters)

    def matches(document: Mapping[str, Any]) -> bool:
        for test in tests:  # noqa: SIM110  # as above
            if test(document):
                return True
        return False

    return Filter(matches, _no_position)


def _none_of(filters: list[Filter]) -> Filter:
    matches = _any_of(filters).matches
    return Filter(lambda document: not matches(document), _no_position)


_COMBINE: dict[str, Callable[[list[Filter]], Filter]] = {"$and": _all_of, "$or": _any_of, "$nor": _none_of}
EVERYTHING: Final = _constant(True)
