"""The operators that go through an array: `$map`, `$filter`, `$reduce`, `$zip` and `$sortArray`."""

import itertools
from collections.abc import Mapping
from typing import Any, Final

from zkv.documents.errors import DocumentError
from zkv.documents.expressions.evaluation import (
    Constant,
    Evaluate,
    Form,
    Function,
    Named,
    Scope,
    Variables,
    check_names,
    is_null,
    is_true,
)
from zkv.documents.meter import each, grow
from zkv.documents.scalars.array_sorting import sort_elements
from zkv.documents.scalars.numbers import is_number, to_integer
from zkv.documents.scalars.sizes import (
    VALUE_BYTES,
    Loop,
    check_array_size,
    produced,
)
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.values import MISSING
from zkv.documents.values.order import is_string


def _name_of_element(argument: Mapping[str, Any]) -> str:
    name = argument.get("as", "this")
    return name if is_string(name) else ""


def _compile_map(argument: Any, scope: Scope) -> Evaluate:
    check_names("$map", argument, {"input": 16880, "as": 0, "in": 16882}, 16878, 16879)
    name = _name_of_element(argument)
    array, result = scope.compile(argument["input"]), scope.defining(name).compile(argument["in"])

    def evaluate(document: Any, variables: Variables) -> Any:
        values = array(document, variables)
        if is_null(values):
            return None
        if not isinstance(values, list):
            raise DocumentError(f"input to $map must be an array not {type_name(values)}", 16883)
        inner = dict(variables)
        found: list[Any] = []
        loop = Loop()
        for value in values:
            inner[name] = value
            item = result(document, inner)
            grow(VALUE_BYTES)
            found.append(None if item is MISSING else item)
            loop.keeps(found)
        return found

    return evaluate


def _compile_filter(argument: Any, scope: Scope) -> Evaluate:
    check_names("$filter", argument, {"input": 28648, "as": 0, "cond": 28650, "limit": 0}, 28646, 28647)
    name = _name_of_element(argument)
    array, condition = scope.compile(argument["input"]), scope.defining(name).compile(argument["cond"])
    limit = scope.compile(argument["limit"]) if "limit" in argument else Constant(None)

    def evaluate(document: Any, variables: Variables) -> Any:
        values = array(document, variables)
        if is_null(values):
            return None
        if not isinstance(values, list):
            raise DocumentError(f"input to $filter must be an array not {type_name(values)}", 28651)
        count = _filter_limit(limit(document, variables))
        inner, loop = dict(variables), Loop()

        def matches(value: Any) -> bool:
            loop.keeps(None)
            inner[name] = value
            return is_true(condition(document, inner))

        return produced(list(itertools.islice(filter(matches, values), count and min(count, len(values)))))

    return evaluate


def _filter_limit(value: Any) -> int | None:
    if is_null(value):
        return None
    count = to_integer(value)
    if count is None:
        raise DocumentError(f"$filter: limit must be represented as a 32-bit integral value: {shown(value)}", 327391)
    if count <= 0:
        raise DocumentError(f"$filter: limit must be greater than 0: {count}", 327392)
    return count


def _compile_reduce(argument: Any, scope: Scope) -> Evaluate:
    check_names("$reduce", argument, {"input": 40077, "initialValue": 40078, "in": 40079}, 40075, 40076)
    array, start = scope.compile(argument["input"]), scope.compile(argument["initialValue"])
    step = scope.defining("value", "this").compile(argument["in"])

    def evaluate(document: Any, variables: Variables) -> Any:
        values = array(document, variables)
        if is_null(values):
            return None
        if not isinstance(values, list):
            raise DocumentError(f"$reduce requires that 'input' be an array, found: {shown(values)}", 40080)
        inner = {**variables, "value": start(document, variables)}
        loop = Loop()
        for value in values:
            inner["this"] = value
            inner["value"] = step(document, inner)
            loop.keeps(inner["value"])
        return inner["value"]

    return evaluate


def _compile_zip(argument: Any, scope: Scope) -> Evaluate:
    check_names("$zip", argument, {"inputs": 0, "useLongestLength": 0, "defaults": 0}, 34460, 34464)
    inputs, defaults = argument.get("inputs", []), argument.get("defaults", [])
    to_longest = argument.get("useLongestLength", False)
    if not isinstance(inputs, list):
        raise DocumentError(f"inputs must be an array of expressions, found {type_name(inputs)}", 34461)
    if not isinstance(defaults, list):
        raise DocumentError(f"defaults must be an array of expressions, found {type_name(defaults)}", 34462)
    if not isinstance(to_longest, bool):
        raise DocumentError(f"useLongestLength must be a bool, found {type_name(to_longest)}", 34463)
    if not inputs:
        raise DocumentError("$zip requires at least one input array", 34465)
    if defaults and not to_longest:
        raise DocumentError("cannot specify defaults unless useLongestLength is true", 34466)
    if defaults and len(defaults) != len(inputs):
        raise DocumentError("defaults and inputs must have the same length", 34467)
    arrays = [scope.compile(spec) for spec in inputs]
    fillers = [scope.compile(spec) for spec in defaults] or [Constant(None)] * len(arrays)

    def evaluate(document: Any, variables: Variables) -> Any:
        lists = [array(document, variables) for array in each(arrays)]
        for values in lists:
            if is_null(values):
                return None
            if not isinstance(values, list):
                raise DocumentError(f"$zip found a non-array expression in input: {shown(values)}", 34468)
        length = (max if to_longest else min)(map(len, lists))
        rest = [filler(document, variables) for filler in each(fillers)]
        check_array_size("$zip", length, 2 * VALUE_BYTES + 8 * len(lists))
        return [
            [values[place] if place < len(values) else filler for values, filler in zip(each(lists), rest, strict=True)]
            for place in range(length)
        ]

    return evaluate


def _compile_sort(argument: Any, scope: Scope) -> Evaluate:
    check_names("$sortArray", argument, {"input": 2942502, "sortBy": 2942503}, 2942500, 2942501)
    array, order = scope.compile(argument["input"]), _parse_order(argument["sortBy"])

    def evaluate(document: Any, variables: Variables) -> Any:
        values = array(document, variables)
        if is_null(values):
            return None
        if not isinstance(values, list):
            message = f"The input argument to $sortArray must be an array, but was of type: {type_name(values)}"
            raise DocumentError(message, 2942504)
        return produced(sort_elements(values, order))

    return evaluate


def _parse_order(order: Any) -> int | dict[str, int]:
    if is_number(order):
        return _parse_direction(order, 2942506)
    if not isinstance(order, Mapping) or not order:
        message = "The $sort is invalid: use 1/-1 to sort the whole element, or {field:1/-1} to sort embedded fields"
        raise DocumentError(message, 2942507)
    return {path: _parse_direction(value, 2942505) for path, value in order.items()}


def _parse_direction(value: Any, code: int) -> int:
    direction = to_integer(value)
    if direction not in (1, -1):
        raise DocumentError("The $sort element value must be either 1 or -1", code)
    return direction


OPERATORS: Final[dict[str, Function | Named | Form]] = {
    "$map": _compile_map,
    "$filter": _compile_filter,
    "$reduce": _compile_reduce,
    "$zip": _compile_zip,
    "$sortArray": _compile_sort,
}
