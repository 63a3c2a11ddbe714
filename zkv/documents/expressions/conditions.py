"""Comparisons, logic, conditions, constants and variables."""

import operator
from collections.abc import Callable, Mapping
from typing import Any, Final

from zkv.documents.errors import DocumentError
from zkv.documents.expressions.evaluation import (
    RANDOM,
    Constant,
    Evaluate,
    Form,
    Function,
    Named,
    Scope,
    Variables,
    check_names,
    folded,
    is_null,
    is_true,
)
from zkv.documents.meter import each
from zkv.documents.scalars.types import type_name
from zkv.documents.values.collated import sort_key


def _comparison(compare: Callable[[Any, Any], bool]) -> Function:
    return Function(lambda one, other: compare(sort_key(one), sort_key(other)), 2, 2)


def _compare(one: Any, other: Any) -> int:
    first, second = sort_key(one), sort_key(other)
    return (first > second) - (first < second)


def _compile_all(argument: Any, scope: Scope) -> Evaluate:
    operands = _operands(argument, scope)
    return folded(
        operands, lambda document, variables: all(is_true(part(document, variables)) for part in each(operands))
    )


def _compile_any(argument: Any, scope: Scope) -> Evaluate:
    operands = _operands(argument, scope)
    return folded(
        operands, lambda document, variables: any(is_true(part(document, variables)) for part in each(operands))
    )


def _operands(argument: Any, scope: Scope) -> list[Evaluate]:
    return [scope.compile(spec) for spec in (argument if isinstance(argument, list) else [argument])]


def _compile_condition(argument: Any, scope: Scope) -> Evaluate:
    if isinstance(argument, Mapping):
        check_names("$cond", argument, {"if": 17080, "then": 17081, "else": 17082}, 16020, 17083)
        argument = [argument["if"], argument["then"], argument["else"]]
    if not isinstance(argument, list) or len(argument) != 3:
        count = len(argument) if isinstance(argument, list) else 1
        raise DocumentError(f"Expression $cond takes exactly 3 arguments. {count} were passed in.", 16020)
    condition, then, other = operands = _operands(argument, scope)

    def evaluate(document: Any, variables: Variables) -> Any:
        return (then if is_true(condition(document, variables)) else other)(document, variables)

    return folded(operands, evaluate)


def _compile_if_null(argument: Any, scope: Scope) -> Evaluate:
    if not isinstance(argument, list) or len(argument) < 2:
        count = len(argument) if isinstance(argument, list) else 1
        raise DocumentError(f"$ifNull needs at least two arguments, had: {count}", 1257300)
    operands = _operands(argument, scope)
    *preferred, last = operands

    def evaluate(document: Any, variables: Variables) -> Any:
        for operand in each(preferred):
            value = operand(document, variables)
            if not is_null(value):
                return value
        return last(document, variables)

    return folded(operands, evaluate)


def _compile_switch(argument: Any, scope: Scope) -> Evaluate:
    if not isinstance(argument, Mapping):
        raise DocumentError(f"$switch requires an object as an argument, found: {type_name(argument)}", 40060)
    check_names("$switch", argument, {"branches": 0, "default": 0}, 40060, 40067)
    branches = argument.get("branches", [])
    if not isinstance(branches, list):
        raise DocumentError(f"$switch expected an array for 'branches', found: {type_name(branches)}", 40061)
    if not branches:
        raise DocumentError("$switch requires at least one branch", 40068)
    cases = []
    for branch in branches:
        check_names("$switch branch", branch, {"case": 40064, "then": 40065}, 40062, 40063)
        cases.append((scope.compile(branch["case"]), scope.compile(branch["then"])))
    otherwise = scope.compile(argument["default"]) if "default" in argument else _no_case
    if otherwise is _no_case and all(isinstance(case, Constant) and not is_true(case.value) for case, _ in cases):
        message = "Cannot execute a switch statement where all the cases evaluate to false without a default"
        raise DocumentError(message, 40069)

    def evaluate(document: Any, variables: Variables) -> Any:
        for case, then in each(cases):
            if is_true(case(document, variables)):
                return then(document, variables)
        return otherwise(document, variables)

    return folded([part for case in cases for part in case], evaluate) if otherwise is _no_case else evaluate


def _no_case(document: Any, variables: Variables) -> Any:
    message = "$switch could not find a matching branch for an input, and no default was specified."
    raise DocumentError(message, 40066)


def _compile_let(argument: Any, scope: Scope) -> Evaluate:
    check_names("$let", argument, {"vars": 16876, "in": 16877}, 16874, 16875)
    if isinstance(argument["vars"], list):  # MongoDB reads its places as names
        scope.defining(*map(str, range(len(argument["vars"]))))
    if not isinstance(argument["vars"], Mapping):
        raise DocumentError(f"invalid parameter: expected an object (vars), found {type_name(argument['vars'])}", 10065)
    defined = [(name, scope.compile(spec)) for name, spec in argument["vars"].items()]
    inner = scope.defining(*argument["vars"]).compile(argument["in"])

    def evaluate(document: Any, variables: Variables) -> Any:
        new = {name: value(document, variables) for name, value in each(defined)}
        current = new.pop("CURRENT", document)
        return inner(current, {"ROOT": document, **variables, **new})

    return evaluate


def _compile_literal(argument: Any, scope: Scope) -> Evaluate:
    return Constant(argument)


def _compile_random(argument: Any, scope: Scope) -> Evaluate:
    if not isinstance(argument, Mapping | list):
        raise DocumentError("invalid parameter: expected an object ($rand)", 10065)
    if argument:
        raise DocumentError("$rand does not currently accept arguments", 3040501)
    return lambda document, variables: variables[RANDOM]()


def _compile_sample_rate(argument: Any, scope: Scope) -> Evaluate:
    rate = scope.compile(argument)
    return lambda document, variables: sort_key(variables[RANDOM]()) < sort_key(rate(document, variables))


OPERATORS: Final[dict[str, Function | Named | Form]] = {
    "$eq": _comparison(operator.eq),
    "$ne": _comparison(operator.ne),
    "$lt": _comparison(operator.lt),
    "$lte": _comparison(operator.le),
    "$gt": _comparison(operator.gt),
    "$gte": _comparison(operator.ge),
    "$cmp": Function(_compare, 2, 2),
    "$and": _compile_all,
    "$or": _compile_any,
    "$not": Function(lambda value: not is_true(value)),
    "$cond": _compile_condition,
    "$ifNull": _compile_if_null,
    "$switch": _compile_switch,
    "$let": _compile_let,
    "$literal": _compile_literal,
    "$const": _compile_literal,
    "$rand": _compile_random,
    "$sampleRate": _compile_sample_rate,
}
