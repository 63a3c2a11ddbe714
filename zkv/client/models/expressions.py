"""Translates the expressions of a pipeline to stored names and values, and finds the shape of each result.

Objects keep their stored names, because that costs nothing. Where names become data, or objects of several shapes meet,
the translated expression first gives them their names in Python.
"""

from collections.abc import Mapping, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Final, NamedTuple

import msgspec

from zkv.client.models.computed_shapes import (
    DECIMAL,
    NOTHING,
    NUMBER,
    ArrayShape,
    DocumentShape,
    ObjectShape,
    as_object,
    has_renames,
    have_same_names,
    is_number,
    item_of,
    joined,
    new_object,
    step,
)
from zkv.client.models.filter_values import readings
from zkv.client.models.mapping import ModelMapping
from zkv.client.models.queries import NOW, USE_RAW, Translation, is_constant, is_path, items_of, undotted
from zkv.client.models.shapes import ANY, Refused, Shape, is_array
from zkv.documents.store.layout.bson_codec import Document

_COMPARING: Final = (
    "$eq",
    "$ne",
    "$cmp",
    "$lt",
    "$lte",
    "$gt",
    "$gte",
    "$in",
    "$indexOfArray",
    "$setEquals",
    "$setIsSubset",
)
_JOINING: Final = ("$ifNull", "$concatArrays", "$setUnion", "$setIntersection", "$setDifference")
_SELECTING: Final = ("$min", "$max", "$mergeObjects")  # of their operands, or of the items of the only one
_ADDING: Final = ("$add", "$subtract", "$sum", "$avg", "$abs")  # of timedeltas, they make a timedelta
_SCALING: Final = ("$multiply", "$divide", "$mod", "$round", "$trunc", "$ceil", "$floor", "$toDecimal")
_OF_ITEM: Final = ("$arrayElemAt", "$first", "$last")
_OF_ITEMS: Final = ("$slice", "$reverseArray")
_SOME_ITEMS: Final = ("$firstN", "$lastN", "$minN", "$maxN")
_RANKING: Final = ("$top", "$bottom", "$topN", "$bottomN")
_IGNORING_NAMES: Final = ("$size", "$isArray", "$type", "$and", "$or", "$not", "$toBool", "$bsonSize")
_MAKING_TIMES: Final = ("$dateTrunc", "$dateAdd", "$dateSubtract", "$toDate", "$dateFromString", "$dateFromParts")
_MAKING_NUMBERS: Final = {
    *(*_SCALING, "$sum", "$avg", "$abs", "$pow", "$sqrt", "$exp", "$ln", "$log", "$log10", "$rand", "$cmp"),
    *("$sin", "$cos", "$tan", "$asin", "$acos", "$atan", "$atan2", "$degreesToRadians", "$radiansToDegrees"),
    *("$sinh", "$cosh", "$tanh", "$asinh", "$acosh", "$atanh", "$bitAnd", "$bitOr", "$bitXor", "$bitNot"),
    *("$toInt", "$toLong", "$toDouble", "$count", "$size", "$bsonSize", "$binarySize", "$strLenCP", "$strLenBytes"),
    *("$strcasecmp", "$indexOfArray", "$indexOfCP", "$indexOfBytes", "$stdDevPop", "$stdDevSamp", "$median"),
    *("$rank", "$denseRank", "$documentNumber", "$covariancePop", "$covarianceSamp", "$derivative", "$integral"),
    *("$expMovingAvg", "$linearFill", "$dateDiff", "$year", "$month", "$week", "$hour", "$minute", "$second"),
    *("$millisecond", "$dayOfYear", "$dayOfMonth", "$dayOfWeek", "$isoWeek", "$isoWeekYear", "$isoDayOfWeek"),
}
_RENAMED_DEPTH_MAX: Final = 16  # a model can contain itself
_TIMEDELTA: Final = Shape(timedelta)
_TIME: Final = Shape(datetime)
_TIMES: Final = {frozenset([True]): Shape(Annotated[datetime, msgspec.Meta(tz=False)]), frozenset([False]): NOW}
_KNOWN_VARIABLES: Final = {"REMOVE": NOTHING, "NOW": NOW}


class Term(NamedTuple):
    """A translated expression, and the shape of its values."""

    spec: Any
    shape: Shape


class Expressions(Translation):
    """Translates the expressions, filters and orders for documents of one shape. Its methods raise Refused.

    `variables` has the shapes of the known variables, among them `CURRENT`.
    """

    def __init__(self, mapping: ModelMapping[Any], variables: Mapping[str, Shape]) -> None:
        super().__init__(mapping)
        self._variables = variables
        self.document = variables["CURRENT"]

    def path(self, path: str, inside: Shape | None = None) -> tuple[str, Shape]:
        """Return the stored path and the shape for a filter or an order."""
        return super().path(path, inside or self.document)

    def unknown(self, path: str) -> Refused:
        """Return the error for a path that the documents do not have."""
        names = ", ".join(as_object(self.document).fields)
        return Refused(f"there is no field `{path}`; the documents have {names}", f"correct it, or {USE_RAW}")

    def term(self, given: Any) -> Term:
        """Translate an expression."""
        if is_path(given):
            return self._field(given)
        if isinstance(given, list | tuple):
            items = _aligned([self.term(one) for one in given])
            return Term([one.spec for one in items], ArrayShape(joined([one.shape for one in items])))
        if not isinstance(given, Mapping):
            return self._constant(given)
        if is_operation(given):
            return self._in_one_zone(self._operation, *only_entry(given))
        fields = {_key(name): self.term(one) for name, one in given.items()}
        return Term(_specs(fields), new_object({name: one.shape for name, one in fields.items()}))

    def accumulator(self, given: Any) -> Term:
        """Translate what `$group` or a window computes from many documents."""
        name, argument = only_entry(given)
        if name in _RANKING or name in _SOME_ITEMS:
            key = "output" if name in _RANKING else "input"
            spec, terms = self._named(argument, key)
            spec |= {"sortBy": self.order(spec["sortBy"])} if "sortBy" in spec else {}
            spec |= {"n": self.term(spec["n"]).spec} if "n" in spec else {}
            return Term({name: spec}, ArrayShape(terms[0].shape) if name.endswith("N") else terms[0].shape)
        if name == "$shift":
            spec, terms = self._named(argument, "output", "default")
            return Term({name: spec}, _shape_of(terms))
        if name in ("$push", "$addToSet", "$first", "$last", "$locf", *_SELECTING):
            spec, shape = self.term(argument)
            return Term({name: spec}, ArrayShape(shape) if name in ("$push", "$addToSet") else shape)
        return self._operation(name, argument)

    def bound(self, value: Any, shape: Shape) -> Any:
        """Convert a value from which on the values of a shape fall into a bucket."""
        return self._compared(value, shape, "a boundary", "$gte")

    def literal(self, value: Any) -> Term:
        """Convert a value that is no expression."""
        if isinstance(value, Mapping):
            fields = {_key(name): self.literal(one) for name, one in value.items()}
            return Term(_specs(fields), new_object({name: one.shape for name, one in fields.items()}))
        if not isinstance(value, list | tuple | set | frozenset):
            return Term(self._values.store(value, ANY, "a value"), Shape(type(value)))
        shapes = [self.literal(one).shape for one in value]
        if not have_same_names(shapes) and any(map(has_renames, shapes)):
            raise Refused("a literal has models of several classes with aliases", USE_RAW)
        return Term(self._values.store(value, ANY, "a value"), ArrayShape(joined(shapes)))

    def _constant(self, value: Any) -> Term:
        stored, shape = self.literal(value)
        self._note(shape)
        return Term(_quoted(stored), shape)

    def _expression(self, expression: Any) -> Any:
        return self.term(expression).spec

    def _require_optional(self, path: str, inside: Shape | None, place: str) -> None:
        if isinstance(self.document, DocumentShape):  # a stage can leave None in a field of any shape
            super()._require_optional(path, inside, place)

    def _readings(self, value: Any, shape: Shape, place: str, operator: str = "$eq") -> list[Any]:
        if isinstance(value, str) and item_of(shape) is NUMBER:
            value = readings(value, Shape(int, float), place)[0]
        shape = ANY if shape is NUMBER else shape
        if isinstance(value, timedelta) and shape is ANY:
            raise _unknown_unit()
        return super()._readings(value, shape, place, operator)

    def _within(self, variables: Mapping[str, Shape]) -> "Expressions":
        inner = Expressions(self._mapping, {**self._variables, **variables})
        inner._are_naive = self._are_naive
        return inner

    def _field(self, given: str) -> Term:
        if given.startswith("$$"):
            variable, *names = given[2:].split(".")
            stored, shape = ["$" + variable], self._variables.get(variable, _KNOWN_VARIABLES.get(variable, ANY))
        else:
            stored, shape, names = [], self.document, given[1:].split(".")
        for name in names:
            if (found := step(shape, name)) is None:
                raise self.unknown(given)
            stored.append(undotted(found[0]))
            shape = found[1]
        self._note(shape)
        return Term("$" + ".".join(stored), shape)

    def _operation(self, name: str, argument: Any) -> Term:
        start = len(self._are_naive)
        if name in ("$literal", "$const"):
            spec, shape = self.literal(argument)
            self._note(shape)
        elif name in ("$let", "$map", "$filter", "$reduce"):
            spec, shape = self._with_variables(name, dict(items_of(argument)))
        elif name in ("$cond", "$switch"):
            spec, shape = self._choice(argument) if name == "$cond" else self._switch(dict(items_of(argument)))
        elif name == "$getField":
            spec, shape = self._get_field(argument)
        elif name == "$sortArray" or name in _SOME_ITEMS:
            spec, shape = self._of_input(argument)
        elif isinstance(argument, Mapping) and not is_operation(argument) and name not in _SELECTING:
            spec, shape = {key: self._argument(one) for key, one in argument.items()}, ANY
        else:
            is_list = isinstance(argument, list | tuple)
            operands, shape = self._operands(name, argument if is_list else [argument])
            spec = [one.spec for one in operands] if is_list else operands[0].spec
        if name in _MAKING_TIMES or shape is _TIME:  # it is naive if the times that it comes from are
            shape = _TIMES.get(frozenset(self._are_naive[start:]), _TIME)
        return Term({name: spec}, NUMBER if shape is ANY and name in _MAKING_NUMBERS else shape)

    def _argument(self, given: Any) -> Any:
        """Translate a named argument. A list stays one, because `$zip` takes no expression in its place."""
        return list(map(self._argument, given)) if isinstance(given, list | tuple) else _renamed(self.term(given)).spec

    def _operands(self, name: str, given: Sequence[Any]) -> tuple[list[Term], Shape]:
        """Translate the operands of an operator that takes a list, and return the shape of its result."""
        if name in _COMPARING:
            return self._comparison(name, given), ANY
        terms = [self.term(one) for one in given]
        if name in _JOINING or name in _SELECTING:
            terms = _aligned(terms)
            return terms, item_of(terms[0].shape) if name in _SELECTING and len(terms) == 1 else _shape_of(terms)
        if terms and (name in _OF_ITEM or name in _OF_ITEMS):
            return terms, item_of(terms[0].shape) if name in _OF_ITEM else ArrayShape(item_of(terms[0].shape))
        if name in _ADDING or name in _SCALING:
            return terms, _number_shape(name, [item_of(one.shape) for one in terms])
        return terms if name in _IGNORING_NAMES else list(map(_renamed, terms)), ANY

    def _comparison(self, name: str, given: Sequence[Any]) -> list[Term]:
        """Convert a constant as a filter on the other operand would."""
        constants = [at for at, one in enumerate(given) if is_constant(one)]
        if len(given) != 2 or len(constants) != 1:
            terms = _aligned([self.term(one) for one in given])
            _require_one_unit([item_of(one.shape) for one in terms])
            return terms
        at = constants[0]
        other = self.term(given[1 - at])
        constant = Term(_quoted(self._constant_beside(other.shape, name, given[at], at)), other.shape)
        return [other, constant] if at else [constant, other]

    def _named(self, argument: Any, *keys: str) -> tuple[Document, list[Term]]:
        """Translate those named arguments of which one becomes the result."""
        spec = dict(items_of(argument))
        terms = _aligned([self.term(spec.get(key)) for key in keys])
        return spec | {key: one.spec for key, one in zip(keys, terms, strict=True) if key in spec}, terms

    def _choice(self, argument: Any) -> Term:
        if isinstance(argument, list | tuple):
            terms = _aligned([self.term(one) for one in argument[1:]])
            return Term([one.spec for one in (*map(self.term, argument[:1]), *terms)], _shape_of(terms))
        spec, terms = self._named(argument, "then", "else")
        return Term(spec | self._named({"if": spec["if"]}, "if")[0] if "if" in spec else spec, _shape_of(terms))

    def _switch(self, spec: Document) -> Term:
        branches = [self._named(one, "case")[0] for one in spec.get("branches", ())]
        results = [(one, "then") for one in branches if "then" in one] + [(spec, "default")] * ("default" in spec)
        terms = _aligned([self.term(holder[key]) for holder, key in results])
        for (holder, key), term in zip(results, terms, strict=True):
            holder[key] = term.spec
        return Term(spec | {"branches": branches}, _shape_of(terms))

    def _with_variables(self, name: str, spec: Document) -> Term:
        if name == "$let":
            values = {key: self.term(one) for key, one in items_of(spec.get("vars", {}))}
            inner = self._within({key: one.shape for key, one in values.items()})
            spec, (result,) = inner._named(spec | {"vars": _specs(values)}, "in")
            return Term(spec, result.shape)
        spec, (array,) = self._named(spec, "input")
        inner = self._within({spec.get("as", "this"): item_of(array.shape)})
        if name == "$map":
            spec, (result,) = inner._named(spec, "in")
            return Term(spec, ArrayShape(result.shape))
        if name == "$filter":
            return Term(self._named(inner._named(spec, "cond")[0], "limit")[0], ArrayShape(item_of(array.shape)))
        scopes = {"initialValue": self, "in": inner._within({"value": ANY})}
        return Term(spec | {key: _renamed(one.term(spec[key])).spec for key, one in scopes.items() if key in spec}, ANY)

    def _of_input(self, argument: Any) -> Term:
        spec, (array,) = self._named(self._named(argument, "n")[0], "input")
        if isinstance(spec.get("sortBy"), Mapping):
            spec["sortBy"] = self.order(spec["sortBy"], item_of(array.shape))
        return Term(spec, ArrayShape(item_of(array.shape)))

    def _get_field(self, argument: Any) -> Term:
        is_short = not isinstance(argument, Mapping) or is_operation(argument)
        spec, (source,) = self._named({"field": argument, "input": "$$CURRENT"} if is_short else argument, "input")
        name = spec.get("field")
        if type(name) is not str or is_path(name):
            return Term(spec | {"field": self.term(name).spec, "input": _renamed(source).spec}, ANY)
        if (found := source.shape.field(name)) is None:
            raise self.unknown(name)
        return Term(spec | {"field": found[0]}, found[1])


def is_operation(given: Mapping[Any, Any]) -> bool:
    """Whether a dict is the call of an operator, and no object."""
    return str(next(iter(given), "")).startswith("$")


def only_entry(given: object) -> tuple[str, Any]:
    """Return the name and the argument of a stage or operator."""
    if not isinstance(given, Mapping) or len(given) != 1:
        raise Refused("a stage or operator must be a dict with one key", 'write it as in {"$sum": "$total"}')
    return items_of(given)[0]


def _key(given: object) -> str:
    return str(given.value if isinstance(given, Enum) else given)


def _quoted(stored: Any) -> Any:
    return {"$literal": stored} if _needs_quotes(stored) else stored


def _needs_quotes(stored: Any) -> bool:
    return any(map(_needs_quotes, stored)) if isinstance(stored, list) else isinstance(stored, dict) or is_path(stored)


def _specs(terms: Mapping[str, Term]) -> Document:
    return {name: one.spec for name, one in terms.items()}


def _shape_of(terms: Sequence[Term]) -> Shape:
    """Return the shape of a result that is one of these. Beside a timedelta, a number such as 0 counts seconds."""
    shapes = [one.shape for one in terms]
    _require_one_unit(shapes)
    shape = joined(shapes)
    return _TIMEDELTA if {kind for kind, _ in shape.options} - {int, float} == {timedelta} else shape


def _number_shape(name: str, operands: list[Shape]) -> Shape:
    kinds = {one.only for one in operands}
    if name in _ADDING:
        _require_one_unit(operands)
    are_times = [one.only in (date, datetime) for one in operands]
    if (name == "$add" and any(are_times)) or (
        name == "$subtract"
        and are_times[:1] == [True]
        and kinds <= {date, datetime, int, float}
        and not any(are_times[1:])
    ):
        return _TIME
    is_ratio = name == "$divide" and [one.only for one in operands[1:]] == [timedelta]
    if timedelta in kinds and name != "$toDecimal" and not is_ratio:  # as in Python
        return _TIMEDELTA
    if name == "$toDecimal" or (Decimal in kinds and kinds.isdisjoint((date, datetime))):
        return DECIMAL
    return NUMBER if all(map(is_number, operands)) or all(are_times) else ANY


def _require_one_unit(operands: list[Shape]) -> None:
    kinds = {kind for one in operands for kind, _ in one.options}
    if timedelta in kinds and not kinds.isdisjoint((date, datetime, object)):
        raise _unknown_unit()


def _unknown_unit() -> Refused:
    what = "a timedelta is stored as seconds, but arithmetic with dates counts milliseconds"
    return Refused(what, f"divide it by a timedelta to get a number for $dateAdd or $dateDiff, or {USE_RAW}")


def _aligned(terms: list[Term]) -> list[Term]:
    """Let the objects of several expressions have the same names for the same fields."""
    return terms if have_same_names([one.shape for one in terms]) else list(map(_renamed, terms))


def _renamed(term: Term, depth: int = 0) -> Term:
    """Return an expression whose objects, at any depth, have the names of their fields in Python."""
    if not has_renames(term.shape):
        return term
    if is_array(term.shape.only):
        item = _renamed(Term("$$it", term.shape.items), depth + 1)
        kind, shape = "array", ArrayShape(item.shape)
        return Term(_if_type(term.spec, kind, {"$map": {"input": "$$it", "as": "it", "in": item.spec}}), shape)
    source = as_object(term.shape)
    if depth > _RENAMED_DEPTH_MAX or source.entries.options or term.shape.items.options:
        raise Refused(
            "an expression needs all names of an object with aliases, and its model leaves them open", USE_RAW
        )
    terms = {name: Term(f"$$it.{undotted(stored)}", shape) for name, (stored, shape) in source.fields.items()}
    terms = {name: _renamed(one, depth + 1) for name, one in terms.items()}
    fields = {name: (name, one.shape) for name, one in terms.items()}
    aliases = {**source.aliases, **source.names}
    return Term(_if_type(term.spec, "object", _specs(terms)), ObjectShape(fields, aliases=aliases))


def _if_type(value: Any, kind: str, changed: Any) -> Document:
    """Return an expression that gives `changed`, in which `$$it` is the value, unless the value has another type."""
    return {"$let": {"vars": {"it": value}, "in": {"$cond": [{"$eq": [{"$type": "$$it"}, kind]}, changed, "$$it"]}}}
