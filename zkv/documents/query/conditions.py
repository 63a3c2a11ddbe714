"""The operators on one field, such as {$gt: 1}, compiled into conditions."""

from collections.abc import Callable, Mapping
from math import inf
from typing import Any, Final, NamedTuple

from bson import DBRef, Regex

from zkv.documents.errors import DocumentError
from zkv.documents.expressions import is_true
from zkv.documents.geo.near import NEAR_OPERATORS, Near, misplaced_near
from zkv.documents.geo.regions import REGION_OPERATORS, compile_region
from zkv.documents.meter import each
from zkv.documents.query.comparisons import RANGES, equal_to, in_range, one_of
from zkv.documents.query.integers import BIT_TESTS, bits, integer, modulo
from zkv.documents.query.path_search import Condition, Predicate
from zkv.documents.query.patterns import pattern_matches, pattern_of
from zkv.documents.query.value_types import has_type
from zkv.documents.scalars.numbers import is_number
from zkv.documents.scalars.types import shown
from zkv.documents.values import MISSING
from zkv.documents.values.order import is_string
from zkv.documents.values.paths import REFERENCE_FIELDS, as_document

Matches = Callable[[Mapping[str, Any]], Predicate]  # compiles a whole filter, for the documents in an array


class Negated(NamedTuple):
    """The negation of several conditions: it holds if at least one of its parts does not."""

    parts: "list[Part]"


Part = Condition | Negated

_OF_DOCUMENTS: Final = REFERENCE_FIELDS | {"$and", "$or", "$nor", "$expr", "$where"}
_OF_FIELDS: Final = frozenset(
    ("$eq", "$ne", "$in", "$nin", "$not", "$exists", "$all", "$elemMatch", "$regex", "$options", "$type", "$size")
).union(("$mod",), RANGES, BIT_TESTS, NEAR_OPERATORS, REGION_OPERATORS)


def is_operators(value: object) -> bool:
    """Return whether the value of a field in a filter is a document of operators, such as `{$gt: 1}`.

    Only the first name is checked, and a document with `$ref` does not count. For any other value, the filter matches a
    regular expression as a pattern, and tests the rest for equality.
    """
    return isinstance(value, Mapping) and next(iter(value), "").startswith("$") and "$ref" not in value


def conditions(path: str, operand: Any, matches: Matches) -> list[Part]:
    """Compile the value that a filter gives for one field into conditions, all of which must hold."""
    if isinstance(operand, Regex):
        return [Condition(pattern_matches(operand), operator="$regex")]
    if not is_operators(operand):
        return [Condition(equal_to(operand))]
    found: list[Part] = []
    for name, value in operand.items():
        if name != "$options":
            parts = _operator(path, name, value, operand, matches)
            found += [part._replace(operator=name) if isinstance(part, Condition) else part for part in parts]
        elif "$regex" not in operand:
            raise DocumentError("$options needs a $regex")
    return found


def holds_for_value(parts: list[Part]) -> Predicate:
    """Return a predicate that tests all parts on a value as a whole, without looking at the elements of an array."""
    tests = [_holds_by_itself(part) for part in parts]
    if len(tests) == 1:
        return tests[0]
    return lambda value: all(test(value) for test in each(tests))


def _holds_by_itself(part: Part) -> Predicate:
    if isinstance(part, Condition):
        return part.holds
    holds = holds_for_value(part.parts)
    return lambda value: not holds(value)


def _operator(path: str, name: str, value: Any, operators: Mapping[str, Any], matches: Matches) -> list[Part]:
    if name == "$eq":
        return [Condition(equal_to(value))]
    if name == "$ne":
        _refuse_regex(value, "Can't have regex as arg to $ne.")
        return [Negated([Condition(equal_to(value))])]
    if name in RANGES:
        _refuse_regex(value, f"Can't have RegEx as arg to non-equality predicate over field '{path}'.")
        return [Condition(in_range(name, value))]
    if name == "$in":
        return [Condition(one_of(_operands(name, value)))]
    if name == "$nin":
        return [Negated([Condition(one_of(_operands("$in", value)))])]
    if name == "$not":
        return [Negated(_negated(path, value, matches))]
    if name == "$exists":
        exists = Condition(lambda found: found is not MISSING)
        return [exists if is_true(value) else Negated([exists])]
    if name == "$all":
        return _all(path, value, matches)
    if name == "$elemMatch":
        return [_element_matches(path, value, matches)]
    if name in NEAR_OPERATORS:
        return _near(value)
    return [_simple(path, name, value, operators)]


def _near(near: Any) -> list[Part]:
    """Compile `$near` as a filter, without its order: some location must be near enough, and none too near."""
    if not isinstance(near, Near):
        raise misplaced_near()

    def is_within(value: Any) -> bool:
        return (distance := near.distance(value)) <= near.high and distance != inf

    too_near = Condition(lambda value: near.distance(value) < near.low, spreads=False)
    return [Condition(is_within, spreads=False, element=is_within), *([Negated([too_near])] if near.low else [])]


def _simple(path: str, name: str, value: Any, operators: Mapping[str, Any]) -> Condition:
    """Compile `$regex`, `$type`, `$size`, `$mod`, a bit test or a region. Any other operator raises DocumentError."""
    if name == "$regex":
        return Condition(pattern_matches(regex_of(value, operators)))
    if name == "$type":
        return Condition(has_type(path, value))
    if name == "$size":
        size = _size(value)
        return Condition(lambda found: type(found) is list and len(found) == size, spreads=False)
    if name == "$mod":
        return Condition(modulo(value))
    if name in BIT_TESTS:
        return Condition(bits(path, name, value))
    if name in REGION_OPERATORS:
        return Condition(compile_region(operators).holds)
    raise DocumentError(f"unknown operator: {name}")


def _refuse_regex(value: object, message: str) -> None:
    if isinstance(value, Regex):
        raise DocumentError(message)


def _operands(name: str, value: Any) -> list[Any]:
    if not isinstance(value, list):
        raise DocumentError(f"{name} needs an array")
    if any(is_operators(item) for item in each(value)):
        raise DocumentError(f"cannot nest $ under {name}")
    return value


def _negated(path: str, value: Any, matches: Matches) -> list[Part]:
    if isinstance(value, Regex):
        return conditions(path, value, matches)
    if not isinstance(value, Mapping):
        raise DocumentError("$not argument must be a regex or an object")
    if not value:
        raise DocumentError("$not argument must be a non-empty object")
    if not is_operators(value):
        raise DocumentError(f"unknown operator: {next(iter(value))}")
    return conditions(path, value, matches)


def _all(path: str, value: Any, matches: Matches) -> list[Part]:
    """Compile `$all`, which means one `$eq`, pattern or `$elemMatch` for each of its operands.

    Without operands, it matches nothing.
    """
    if not isinstance(value, list):
        raise DocumentError("$all needs an array")
    if not value:
        return [Condition(lambda _: False)]
    kinds = {next(iter(item)) if _has_known_operator(item) else "" for item in value}
    if kinds == {"$elemMatch"}:
        return [_element_matches(path, item["$elemMatch"], matches) for item in each(value)]
    if "$elemMatch" in kinds:
        raise DocumentError("$all/$elemMatch has to be consistent")
    if kinds != {""}:
        raise DocumentError("no $ expressions in $all")
    return [part for item in each(conditions_in_all(value)) for part in conditions(path, item, matches)]


def conditions_in_all(operands: list[Any]) -> list[Any]:
    """Return the condition for each operand of a valid `$all`. An object with an unknown `$` name is a value there."""
    return [{"$eq": one} if is_operators(one) and not _has_known_operator(one) else one for one in each(operands)]


def _has_known_operator(value: Any) -> bool:
    return is_operators(value) and next(iter(value)) in _OF_FIELDS


def _element_matches(path: str, value: Any, matches: Matches) -> Condition:
    if isinstance(value, DBRef) or not isinstance(value, Mapping):
        raise DocumentError("$elemMatch needs an Object")
    if is_operators(value) and next(iter(value)) not in _OF_DOCUMENTS:
        element = holds_for_value(conditions(path, value, matches))
    else:
        element = _documents_only(matches(value))
    return Condition(
        lambda found: type(found) is list and any(map(element, each(found))), spreads=False, element=element
    )


def _documents_only(holds: Predicate) -> Predicate:
    """Wrap the filter `holds` into a test of one array element. An element that is a scalar never matches.

    A nested array is treated as a document with the fields 0, 1, ...
    """

    def holds_for_element(value: object) -> bool:
        if isinstance(value, list):
            return holds({str(index): item for index, item in enumerate(each(value))})
        document = as_document(value)
        return document is not None and holds(document)

    return holds_for_element


def regex_of(value: Any, operators: Mapping[str, Any]) -> Regex[str]:
    """Return the regular expression of `$regex` with the `$options` beside it."""
    options = operators.get("$options", "")
    if not is_string(options):
        raise DocumentError("$options has to be a string")
    if isinstance(value, Regex):
        if value.flags and "$options" in operators:
            raise DocumentError("options set in both $regex and $options", 51075)
        return pattern_of(value.pattern, options) if options else value
    if not is_string(value):
        raise DocumentError("$regex has to be a string")
    return pattern_of(value, options)


def _size(value: Any) -> int:
    if not is_number(value):
        raise DocumentError(f"Failed to parse $size. Expected a number in: $size: {shown(value)}")
    size = integer(value)
    if size is None:
        raise DocumentError(f"Failed to parse $size. Expected an integer: $size: {value}")
    if size < 0:
        raise DocumentError(f"Failed to parse $size. Expected a non-negative number in: $size: {value}")
    return size
