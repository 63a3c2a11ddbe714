"""Translates filters, updates and sort orders from the names and values of a model to those of its documents."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Annotated, Any, Final

import msgspec
from bson import Regex

from zkv.client.models.building import serialized_at
from zkv.client.models.filter_values import ADDRESSES, ARRAYS, UNCHECKED, can_be_array, can_be_none, readings
from zkv.client.models.mapping import ModelMapping
from zkv.client.models.shapes import ANY, Refused, Shape, is_model
from zkv.client.models.stored_tests import LOGICAL
from zkv.client.models.values import WITH_ZONE, NoBsonType, StoredSet, Values, WrittenValues
from zkv.documents.methods import IndexKeys, Spec, sort_fields
from zkv.documents.store.layout.bson_codec import Document

_MIRRORED: Final = {"$lt": "$gt", "$lte": "$gte", "$gt": "$lt", "$gte": "$lte"}
_RANGES: Final = tuple(_MIRRORED)
_BETWEEN_TIMES: Final = ("$eq", "$ne", "$cmp", "$in", *_RANGES, "$subtract", "$dateDiff", "$min", "$max", "$ifNull")
NOW: Final = Shape(Annotated[datetime, msgspec.Meta(tz=True)])
_SETTING: Final = ("$set", "$setOnInsert")
_PATHS_MAX: Final = 256  # that are cached; the keys of a dict can make any number
_NEEDS_READING: Final = (*ARRAYS, dict, *ADDRESSES)  # even if the value has the class of its field
USE_RAW: Final = "use the collection's `raw`, which has the stored names and values"


class Translation:
    """Translates the arguments of one operation. Its methods raise Refused.

    A parameter `inside` is the shape at which paths begin. None stands for the document, where `id` is `_id`.
    """

    def __init__(self, mapping: ModelMapping[Any]) -> None:
        self._mapping = mapping
        self._values = Values(mapping.times, respells=True)
        self._written = WrittenValues(mapping.times, respells=True)
        self._identifiers: dict[str, Shape] = {}  # the items that `$[name]` stands for in the update
        self._are_naive: list[bool] = []  # for each time that an expression has named

    def path(self, path: str, inside: Shape | None = None) -> tuple[str, Shape]:
        """Return the stored path and the shape of its values."""
        if inside is None and (known := self._mapping.paths.get(path)):
            return known
        names, shape, id = path.split("."), inside or self._mapping.shape, self._mapping.id
        for at, name in enumerate(names):
            if name in ("$**", "$natural"):
                continue
            is_top = at == 0 and inside is None
            found = (name, id.shape if id else ANY) if is_top and name == "_id" else shape.part(name)
            if found is None:
                raise self.unknown(path)
            names[at], shape = undotted(found[0]), found[1]
            if is_top and id is not None and names[at] == id.stored:
                names[at] = "_id"
            if name.startswith("$["):
                self._identifiers[name[2:-1]] = shape
        if inside is None and len(self._mapping.paths) < _PATHS_MAX and "$" not in path:
            self._mapping.paths[path] = ".".join(names), shape
        return ".".join(names), shape

    def unknown(self, path: str) -> Refused:
        """Return the error for a path that the documents do not have."""
        return Refused(f"{self._mapping.model.__name__} has no field `{path}`", f"correct it, or {USE_RAW}")

    def order(self, sort: IndexKeys | None, inside: Shape | None = None) -> dict[str, Any]:
        """Translate a sort order or the key of an index."""
        stored: Document = {}
        for path, direction in sort_fields(sort).items():
            is_score = isinstance(direction, Mapping)
            add_once(stored, path if is_score else self.path(path, inside)[0], direction)
        return stored

    def filter(self, filter: Spec, inside: Shape | None = None) -> Document:
        """Translate a filter."""
        stored: Document = {}
        for name, condition in items_of(filter):
            if name in LOGICAL:
                stored[name] = [self.filter(one, inside) for one in condition]
            elif name == "$expr":
                stored[name] = self._expression(condition)
            elif name == "$jsonSchema":
                raise Refused("$jsonSchema describes stored documents", USE_RAW)
            elif name.startswith("$"):
                stored[name] = condition
            else:
                path, shape = self.path(name, inside)
                add_once(stored, path, self._condition(condition, shape, name))
                if _names_none(condition):
                    self._require_optional(name, inside, name)
        return stored

    def update(self, update: Spec) -> Document:
        """Translate an update."""
        if not isinstance(update, Mapping) or not update or not all(name.startswith("$") for name in update):
            raise Refused("an update must be a dict of $ operators", f"use replace_one; for a pipeline, {USE_RAW}")
        stored: Document = {operator: {} for operator in update}
        for operator, changes in update.items():
            for name, value in items_of(changes):
                if operator in _SETTING and name in self._mapping.shape.computed:
                    continue
                path, shape = self.path(name)
                if path != "_id" or value is not None or operator not in _SETTING:  # None stands for no id yet
                    add_once(stored[operator], path, self._change(operator, value, shape, name))
        return stored

    def array_filters(self, filters: Sequence[Spec]) -> list[Document]:
        """Translate the conditions for `$[name]`, after the update that has these names."""
        return [dict(self._array_condition(*one) for one in items_of(filter)) for filter in filters]

    def _array_condition(self, name: str, condition: Any) -> tuple[str, Any]:
        if name in LOGICAL:
            return name, self.array_filters(condition)
        identifier, dot, path = name.partition(".")
        shape = self._identifiers.get(identifier, ANY)
        if _names_none(condition):
            self._require_optional(path, shape, name)
        if path:
            path, shape = self.path(path, shape)
        return identifier + dot + path, self._condition(condition, shape, name)

    def _require_optional(self, path: str, inside: Shape | None, place: str) -> None:
        """Refuse a test for None where no model has None. It would not even find a missing field with a default."""
        names, id = path.split(".") if path else [], self._mapping.id
        if inside is None and names[0] == "_id" and id is not None:
            names[0] = id.name
        if not can_be_none(inside or self._mapping.shape, names):
            raise Refused(f"{place} cannot be None", f"correct the value; {UNCHECKED}")

    def _condition(self, condition: Any, shape: Shape, place: str) -> Any:
        if type(condition) is shape.only and shape.only in shape.stored_as_given:
            return condition
        if not _has_operators(condition):
            stored = self._test("$eq", condition, shape, place)
            return stored.get("$eq", stored)
        stored = {}
        for operator, operand in condition.items():
            for name, value in self._test(operator, operand, shape, place).items():
                add_once(stored, name, value)
        return stored

    def _test(self, operator: str, operand: Any, shape: Shape, place: str) -> Document:
        """Translate one operator, which can become others."""
        if operator not in ("$eq", "$ne"):
            return {operator: self._operand(operator, operand, shape, place)}
        if isinstance(operand, set | frozenset) and len(operand) > 1:
            same = {"$all": [self._compared(one, shape.items, place) for one in operand], "$size": len(operand)}
            readings(operand, shape, place)  # refuses it unless the field is an array
            return same if operator == "$eq" else {"$not": same}
        found = self._readings(operand, shape, place)
        return {"$in" if operator == "$eq" else "$nin": found} if found[1:] else {operator: found[0]}

    def _operand(self, operator: str, operand: Any, shape: Shape, place: str) -> Any:
        if operator in _RANGES:
            return self._compared(operand, shape, place, operator)
        if operator == "$all" and isinstance(operand, ARRAYS):
            return [(self._condition if _has_operators(one) else self._compared)(one, shape, place) for one in operand]
        if operator in ("$in", "$nin") and isinstance(operand, ARRAYS):
            return [found for one in operand for found in self._readings(one, shape, place)]
        if operator == "$not":
            return self._condition(operand, shape, place)
        if operator in ("$elemMatch", "$size") and not can_be_array(shape):
            raise Refused(f"{place} is no array, so {operator} would match nothing", f"correct the filter; {UNCHECKED}")
        if operator == "$elemMatch":
            return self._item_condition(operand, shape.items, place)
        if operator == "$regex":
            readings(Regex(""), shape, place)  # refuses it unless the field has texts
        return self._values.store(operand, ANY, place)

    def _item_condition(self, condition: Any, items: Shape, place: str) -> Any:
        if isinstance(condition, Mapping) and not _has_operators(condition):
            return self.filter(condition, items)
        if _names_none(condition):
            self._require_optional("", items, f"an item of {place}")
        return self._condition(condition, items, place)

    def _compared(self, value: Any, shape: Shape, place: str, operator: str = "$eq") -> Any:
        """Convert a value where only one reading has room. Those of a number differ only by rounding."""
        first, *others = self._readings(value, shape, place, operator)
        if isinstance(value, str) and any(type(one) is not type(first) for one in others):
            raise Refused(
                f"the text for {place} fits several types of a union", f"give it as a value of one, or {USE_RAW}"
            )
        return first

    def _readings(self, value: Any, shape: Shape, place: str, operator: str = "$eq") -> list[Any]:
        """List the stored values that stand for a value which is compared with a field, or with its items."""
        if type(value) is str and operator not in _RANGES and shape.has_text(value):
            return [value]
        is_typed = type(value) is shape.only and not isinstance(value, _NEEDS_READING)
        found = [value] if is_typed else readings(value, shape, place, is_bound=operator in _RANGES)
        if shape.items.options and len(shape.options) == 1 and not isinstance(value, ARRAYS):
            shape = shape.items
        return [self._stored(one, shape, place, operator) for one in found]

    def _stored(self, value: Any, shape: Shape, place: str, operator: str) -> Any:
        if type(value) is str and operator in _RANGES:
            return value
        if isinstance(value, datetime) and value.utcoffset() is not None and self._values.times == "exact":
            value = value.astimezone(UTC)
            if operator in _RANGES and (rest := value.microsecond % 1_000):
                # All stored times are whole milliseconds, so this bound selects the same ones.
                value += timedelta(microseconds=1_000 - rest if operator in ("$lt", "$gte") else -rest)
        stored = self._values.store(value, shape, place)
        if _has_set(stored):
            advice = "compare the set's own field with it, or use $all"
            raise Refused(f"the value for {place} contains a set, whose stored order can differ", advice)
        return stored

    def _change(self, operator: str, value: Any, shape: Shape, place: str) -> Any:
        if operator == "$currentDate" and value != {"$type": "timestamp"}:
            self._values.require_zone(shape, f"$currentDate of `{place}`")
        if operator in ("$unset", "$pop", "$currentDate", "$bit"):
            return value
        if operator == "$rename":
            return self.path(value)[0]
        if operator == "$pull":
            return self._item_condition(value, shape.items, place)
        if operator == "$pullAll":
            return self._item_condition({"$in": value}, shape.items, place)["$in"]
        if operator not in ("$push", "$addToSet"):
            return (self._validated if operator in _SETTING else self._written.store)(value, shape, place)
        if not _has_operators(value):
            return self._validated(value, shape.items, f"{place}.0")
        modifiers = dict(value)
        if isinstance(items := value.get("$each"), ARRAYS):
            modifiers["$each"] = [self._validated(one, shape.items, f"{place}.0") for one in items]
        if isinstance(modifiers.get("$sort"), Mapping):
            modifiers["$sort"] = self.order(modifiers["$sort"], shape.items)
        return modifiers

    def _validated(self, value: Any, shape: Shape, path: str) -> Any:
        with suppress(Refused):  # the given value can be the stored form of one that BSON lacks
            return self._written.store(self._mapping.validated(value, shape, path), shape, path)
        with suppress(NoBsonType):
            return self._written.store(value, shape, path)
        return self._written.store(serialized_at(self._mapping.model, path, value), shape, path)

    def _expression(self, expression: Any) -> Any:
        if type(expression) is str and expression.startswith("$$"):
            if "." in expression:
                raise Refused(f"the fields of the variable in `{expression}` are unknown", USE_RAW)
            self._note(NOW if expression == "$$NOW" else ANY)
            return expression
        if type(expression) is str and expression.startswith("$"):
            stored, shape = self.path(expression[1:])
            self._note(shape)
            return "$" + stored
        if isinstance(expression, list | tuple):
            return [self._expression(one) for one in expression]
        if isinstance(expression, Mapping) and "$literal" not in expression:
            return {name: self._in_one_zone(self._operands_of, name, one) for name, one in expression.items()}
        self._note(Shape(type(expression)))
        return self._values.store(expression, ANY, "$expr")

    def _note(self, shape: Shape) -> None:
        by_default = self._values.times == "naive"
        self._are_naive += [one.is_naive(by_default) for one in (shape, shape.items) if one.allows(datetime)]

    def _in_one_zone[T](self, translate: Callable[[str, Any], T], operator: str, operands: Any) -> T:
        """Translate an operation, unless it would compare what comes from a naive time and from one with a zone."""
        start = len(self._are_naive)
        result = translate(operator, operands)
        if operator in _BETWEEN_TIMES and len(set(self._are_naive[start:])) > 1:
            raise Refused(f"{operator} would take a naive time for UTC", f"pass the local time as a value; {WITH_ZONE}")
        return result

    def _operands_of(self, operator: str, given: Any) -> Any:
        """Translate the operands of an expression. A constant that is compared with a field gets its type."""
        if (
            operator not in ("$eq", "$ne", "$cmp", "$in", *_RANGES)
            or not isinstance(given, list | tuple)
            or len(given) != 2
        ):
            return self._expression(given)
        at = int(is_constant(given[1]))
        path, value = given[1 - at], given[at]
        if not (is_constant(value) and is_path(path)) or path.startswith("$$"):
            return self._expression(given)
        if _names_none({operator: value}):
            self._require_optional(path[1:], None, path)
        stored, shape = self.path(path[1:])
        constant = {"$literal": self._constant_beside(shape, operator, value, at)}
        return [f"${stored}", constant] if at else [constant, f"${stored}"]

    def _constant_beside(self, shape: Shape, operator: str, value: Any, at: int) -> Any:
        """Convert the operand at this place of a comparison, as a filter on the other operand would."""
        if operator == "$in" and at == 1 and isinstance(value, ARRAYS):
            return self._operand("$in", value, shape, operator)
        return self._compared(value, shape, operator, operator if at else _MIRRORED.get(operator, operator))


def items_of(given: object) -> list[tuple[str, Any]]:
    """List the entries of an argument that must be a dict."""
    if not isinstance(given, Mapping):
        raise Refused(f"expected a dict, got {type(given).__name__}", 'name the field, as in {"id": value}')
    return list(given.items())


def add_once(stored: Document, name: str, value: Any) -> None:
    """Add an entry, unless two given names have led to this stored one."""
    if name in stored:
        raise Refused(f"two of its keys refer to the field `{name}`", "name it once, or join conditions with $and")
    stored[name] = value


def undotted(stored: str) -> str:
    """Return a stored name that can be a step of a path."""
    if "." in stored:
        raise Refused(f"a field is stored as `{stored}`, and a path cannot name that", "remove the alias's dot")
    return stored


def _has_operators(condition: object) -> bool:
    if not isinstance(condition, Mapping):
        return False
    return any(str(name).startswith("$") and name not in LOGICAL for name in condition)


def _names_none(condition: Any) -> bool:
    """Whether a condition asks for None. One that only excludes None holds for each model."""
    if not isinstance(condition, Mapping):
        return condition is None
    lists = [one for name, one in condition.items() if name in ("$in", "$all") and isinstance(one, ARRAYS)]
    values = [one for name, one in condition.items() if name in ("$eq", *_RANGES)]
    return any(map(_names_none, values)) or any(item is None for one in lists for item in one)


def is_path(given: object) -> bool:
    """Whether an expression names a field or a variable."""
    return type(given) is str and given.startswith("$")


def is_constant(given: object) -> bool:
    """Whether an expression is a value without any object, or a list of such."""
    if isinstance(given, ARRAYS):
        return all(map(is_constant, given))
    return not (is_path(given) or isinstance(given, Mapping) or is_model(type(given)))


def _has_set(stored: object) -> bool:
    if isinstance(stored, StoredSet) and len(stored) > 1:
        return True
    parts = stored.values() if isinstance(stored, dict) else stored if isinstance(stored, list) else ()
    return any(map(_has_set, parts))
