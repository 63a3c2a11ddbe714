"""The operators that add elements to an array and remove them."""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from bson import Regex

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each, grow
from zkv.documents.query import compile_filter
from zkv.documents.scalars.array_sorting import sort_elements
from zkv.documents.scalars.numbers import is_number, to_integer
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.updates.modifiers import Modifier, Obstacle, Situation
from zkv.documents.values import MISSING
from zkv.documents.values.collated import sort_key
from zkv.documents.values.paths import REFERENCE_FIELDS, as_document

_PUSH_CLAUSES = ("$each", "$position", "$slice", "$sort")
# A condition of `$pull` that begins with one of these is a filter for objects. Other operators apply to the value.
_FILTER_OPERATORS = ("$and", "$or", "$nor", "$expr", "$comment", "$not")


class _Push(NamedTuple):
    values: list[Any]
    position: int | None = None
    slice: int | None = None
    sort: int | Mapping[str, int] | None = None

    def apply(self, old: list[Any]) -> list[Any]:
        position = len(old) if self.position is None else self.position
        grow(8 * len(self.values))
        result = old[:position] + self.values + old[position:]
        if self.sort is not None:
            result = sort_elements(result, self.sort)
        if self.slice is None:
            return result
        return result[: self.slice] if self.slice >= 0 else result[self.slice :]

    def appends(self, old: list[Any], new: list[Any]) -> bool:
        is_at_end = self.position is None or self.position > len(old)
        return bool(old) and is_at_end and self.sort is None and len(new) == len(old) + len(self.values)


def compile_push(path: str, argument: Any) -> Modifier:
    """Compile `$push`, which adds elements to an array, and then applies any `$sort` and `$slice` to it."""
    push = _parse_push(argument)
    rewrites = push.sort is not None or (bool(push.values) and push.slice is not None)

    def change(value: Any, situation: Situation, path: str) -> Any:
        if value is not MISSING and not isinstance(value, list):
            message = f"The field '{path}' must be an array but is of type {type_name(value)} in document"
            raise DocumentError(f"{message} {situation.name}")
        if rewrites:
            situation.rewritten.append(path)
        return push.apply([] if value is MISSING else value)

    return Modifier(change, rewrites=rewrites, appends=push.appends)


def _parse_push(argument: Any) -> _Push:
    if not isinstance(argument, Mapping) or "$each" not in argument:
        return _Push([argument])
    unknown = next((name for name in argument if name not in _PUSH_CLAUSES), None)
    if unknown is not None:
        raise DocumentError(f"Unrecognized clause in $push: {unknown}")
    values = argument["$each"]
    if not isinstance(values, list):
        message = f"The argument to $each in $push must be an array but it was of type: {type_name(values)}"
        raise DocumentError(message)
    position = _parse_integer(argument, "$position", "not of type")
    size = _parse_integer(argument, "$slice", "but was given type")
    order = _parse_sort(argument["$sort"]) if "$sort" in argument else None
    return _Push(values, position, size, order)


def _parse_integer(argument: Mapping[str, Any], name: str, words: str) -> int | None:
    if name not in argument:
        return None
    value = to_integer(argument[name])
    if value is None:
        comma = "," if name == "$position" else ""
        message = f"The value for {name} must be an integer value{comma} {words}: {type_name(argument[name])}"
        raise DocumentError(message)
    return value


def _parse_sort(order: Any) -> int | dict[str, int]:
    if is_number(order):
        return _parse_direction(order, "The $sort element value must be either 1 or -1")
    if not isinstance(order, Mapping):
        message = "The $sort is invalid: use 1/-1 to sort the whole element, or {field:1/-1} to sort embedded fields"
        raise DocumentError(message)
    if not order:
        raise DocumentError("The sort pattern is empty when it should be a set of fields.")
    if "" in order:
        raise DocumentError("The sort field cannot be empty")
    return {
        path: _parse_direction(value, "The sort element value must be either 1 or -1") for path, value in order.items()
    }


def _parse_direction(value: Any, message: str) -> int:
    direction = to_integer(value)
    if direction not in (1, -1):
        raise DocumentError(message)
    return direction


def compile_add_to_set(path: str, argument: Any) -> Modifier:
    """Compile `$addToSet`, which appends the values that an array lacks. A missing field becomes a new array."""
    values = [argument]
    if isinstance(argument, Mapping) and next(iter(argument), None) == "$each":
        values = argument["$each"]
        if not isinstance(values, list):
            message = f"The argument to $each in $addToSet must be an array but it was of type {type_name(values)}"
            raise DocumentError(message, Code.TypeMismatch)
        if len(argument) > 1:
            raise DocumentError(f"Found unexpected fields after $each in $addToSet: {shown(argument)}")
    new: dict[Any, Any] = {}
    for value in each(values):
        new.setdefault(sort_key(value), value)

    def change(value: Any, situation: Situation, path: str) -> Any:
        if value is not MISSING and not isinstance(value, list):
            message = f"Cannot apply $addToSet to non-array field. Field named '{path.rpartition('.')[2]}'"
            raise DocumentError(f"{message} has non-array type {type_name(value)}")
        old = [] if value is MISSING else value
        present = set(map(sort_key, each(old)))
        grow(8 * len(new))
        return old + [item for key, item in each(new.items()) if key not in present]

    return Modifier(change, appends=lambda old, new: True)


def compile_pop(path: str, argument: Any) -> Modifier:
    """Compile `$pop`, which removes the last element of an array for 1, or the first for -1."""
    if not is_number(argument):
        raise DocumentError(f"Expected a number in: {path}: {shown(argument)}", Code.FailedToParse)
    direction = to_integer(argument)
    if direction not in (1, -1):
        raise DocumentError(f"$pop expects 1 or -1, found: {shown(argument)}", Code.FailedToParse)

    def change(value: Any, situation: Situation, path: str) -> Any:
        if value is MISSING:
            return value
        if not isinstance(value, list):
            message = f"Path '{path}' contains an element of non-array type '{type_name(value)}'"
            raise DocumentError(message, Code.TypeMismatch)
        return value[:-1] if direction == 1 else value[1:]

    return Modifier(change, Obstacle.TRAVERSES)


def compile_pull(path: str, argument: Any) -> Modifier:
    """Compile `$pull`, which removes each element of an array that equals the argument or matches it as a condition.

    An argument that is a document is always a condition, and a regular expression is a pattern.
    """
    return _removal(_compile_condition(argument))


def compile_pull_all(path: str, argument: Any) -> Modifier:
    """Compile `$pullAll`, which removes from an array each element that equals one of the listed values."""
    if not isinstance(argument, list):
        raise DocumentError(f"$pullAll requires an array argument but was given a {type_name(argument)}")
    removed = set(map(sort_key, each(argument)))
    return _removal(lambda value: sort_key(value) in removed)


def _compile_condition(argument: Any) -> Callable[[Any], bool]:
    if isinstance(argument, Mapping):
        first = next(iter(argument), "")
        if not first.startswith("$") or first in _FILTER_OPERATORS or first in REFERENCE_FIELDS:
            of_object = compile_filter(argument)
            return lambda value: (document := as_document(value)) is not None and of_object.matches(document)
    elif not isinstance(argument, Regex):
        key = sort_key(argument)
        return lambda value: sort_key(value) == key
    of_value = compile_filter({"value": argument})
    return lambda value: of_value.matches({"value": value})


def _removal(is_removed: Callable[[Any], bool]) -> Modifier:
    def change(value: Any, situation: Situation, path: str) -> Any:
        if value is MISSING:
            return value
        if not isinstance(value, list):
            raise DocumentError("Cannot apply $pull to a non-array value")
        return [item for item in each(value) if not is_removed(item)]

    return Modifier(change, Obstacle.TRAVERSES)
