"""What all operators of expressions share: compiled operands, arguments by place or by name, and constants."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, NamedTuple

from bson import Decimal128

from zkv.documents.environment import Environment
from zkv.documents.errors import LIMITS_OF_PYTHON, Code, DocumentError, refusal_for
from zkv.documents.meter import CURRENT, each
from zkv.documents.scalars.dates import to_date
from zkv.documents.scalars.sizes import (
    produced,
)
from zkv.documents.scalars.types import type_name
from zkv.documents.values import MISSING
from zkv.documents.values.order import UNDEFINED_TYPE, Verbatim, decimal_of

Variables = Mapping[str, Any]
Evaluate = Callable[[Any, Variables], Any]  # of `$$CURRENT` and the variables; MISSING if there is no value

_CONSTANT_BYTES = 4_096
_DEFERS_ERRORS = ContextVar("defers_errors", default=False)
RANDOM = "$random"  # the variable with the source of random numbers; no expression can name it


def variables_of(environment: Environment, named: Variables | None = None) -> dict[str, Any]:
    """Return the variables of an operation: `$$NOW`, the random source for `$rand`, and those in `named`."""
    return {"NOW": to_date(environment.now_ms), RANDOM: environment.random, **(named or {})}


def is_true(value: Any) -> bool:
    """Return the value as a condition: false, 0, null, undefined and a missing value are false, all others true."""
    if isinstance(value, bool | int | float):
        return bool(value)
    if is_null(value):
        return False
    return not (isinstance(value, Decimal128) and decimal_of(value) == 0)


def is_null(value: Any) -> bool:
    """Return whether the value is null, missing or undefined."""
    return value is None or value is MISSING or (type(value) is Verbatim and value.kind == UNDEFINED_TYPE)


class Constant:
    """A compiled expression that has the same value for every document."""

    __slots__ = ("value",)

    def __init__(self, value: Any) -> None:
        self.value = value

    def __call__(self, document: Any, variables: Variables) -> Any:
        """Return the constant value, whatever the document and the variables are."""
        return self.value


class Scope(NamedTuple):
    """What the compiler knows at one point of an expression: `names` are the variables that are defined there."""

    names: frozenset[str]
    compile_in: Callable[[Any, Any], Evaluate]  # (expression, Scope)

    def compile(self, spec: Any) -> Evaluate:
        """Compile an expression that may use the variables of this scope."""
        return self.compile_in(spec, self)

    def defining(self, *names: str) -> "Scope":
        """Return this scope with the further variables `names`. Raises DocumentError if a name is not allowed."""
        for name in names:
            check_variable_name(name)
        return self._replace(names=self.names | set(names))


def check_variable_name(name: str) -> None:
    """Refuse a name that an expression or a command cannot give to a variable."""
    if not name:
        raise DocumentError("empty variable names are not allowed", Code.FailedToParse)
    if not (name[0].islower() or not name[0].isascii() or name == "CURRENT"):
        message = f"'{name}' starts with an invalid character for a user variable name"
        raise DocumentError(message, Code.FailedToParse)
    if not all(letter.isalnum() or letter == "_" for letter in name):
        message = f"'{name}' contains an invalid character for a variable name"
        raise DocumentError(message, Code.FailedToParse)


Form = Callable[[Any, Scope], Evaluate]  # compiles the argument of an operator that does not just take values


class Function(NamedTuple):
    """An operator with positional operands. `call` gets their values, of which there must be `least` to `most`."""

    call: Callable[..., Any]
    least: int = 1
    most: int | None = 1  # None: any number


class Named(NamedTuple):
    """An operator whose operands are the fields of an object, such as `$dateAdd`.

    `call` gets their values in the order of `parameters`, with MISSING for an absent one. `parameters` maps each name
    to the error code for its absence, or to 0 if it is optional. `not_object` and `unknown` are the error codes for an
    argument that is no object and for an unknown field.
    """

    call: Callable[..., Any]
    parameters: Mapping[str, int]
    not_object: int
    unknown: int


def compile_function(name: str, function: Function, argument: Any, scope: Scope) -> Evaluate:
    """Compile a use of the operator `name`, whose `argument` is one operand or an array of operands.

    Raises DocumentError if the operator does not take that many.
    """
    specs = argument if isinstance(argument, list) else [argument]
    least, most = function.least, function.most
    if least == most != len(specs):
        message = f"Expression {name} takes exactly {least} arguments. {len(specs)} were passed in."
        raise DocumentError(message, 16020)
    if len(specs) < least or (most is not None and len(specs) > most):
        limits = f"at least {least} arguments" + ("" if most is None else f", and at most {most}")
        raise DocumentError(f"Expression {name} takes {limits}, but {len(specs)} were passed in.", 28667)
    return call(function.call, [scope.compile(spec) for spec in specs])


def compile_named(name: str, function: Named, argument: Any, scope: Scope) -> Evaluate:
    """Compile a use of the operator `name`, whose `argument` is an object of named operands, and check the names."""
    check_names(name, argument, function.parameters, function.not_object, function.unknown)
    return call(function.call, [named_operand(argument, key, scope) for key in function.parameters])


def named_operand(argument: Mapping[str, Any], name: str, scope: Scope) -> Evaluate:
    """Compile `argument[name]`. The result gives MISSING if `name` is absent, and null if it reads a missing field."""
    return _or_null(scope.compile(argument[name])) if name in argument else Constant(MISSING)


def _or_null(operand: Evaluate) -> Evaluate:
    """Wrap a compiled operand so that a missing field gives null. MISSING then means that the operand was left out."""
    if isinstance(operand, Constant):
        return Constant(None) if operand.value is MISSING else operand

    def evaluate(document: Any, variables: Variables) -> Any:
        value = operand(document, variables)
        return None if value is MISSING else value

    return evaluate


def check_names(name: str, argument: Any, parameters: Mapping[str, int], not_object: int, unknown: int) -> None:
    """Raise DocumentError if an operator's argument is no object, has an unknown field, or lacks a required one.

    `parameters` maps each field to the error code for its absence, or to 0 if it is optional. `not_object` and
    `unknown` are the codes of the other two errors.
    """
    if not isinstance(argument, Mapping):
        raise DocumentError(f"{name} only supports an object as an argument, found {type_name(argument)}", not_object)
    for key in argument:
        if key not in parameters:
            raise DocumentError(f"{name} found an unknown argument: {key}", unknown)
    for key, code in parameters.items():
        if code and key not in argument:
            raise DocumentError(f"Missing '{key}' parameter to {name}", code)


def call(function: Callable[..., Any], operands: list[Evaluate]) -> Evaluate:
    """Return an expression that applies the function to the operands' values. With constant operands, it runs now."""
    return folded(operands, _call(function, operands))


def _call(function: Callable[..., Any], operands: list[Evaluate]) -> Evaluate:
    if len(operands) == 1:
        (only,) = operands
        return lambda document, variables: produced(function(only(document, variables)))
    if len(operands) == 2:
        first, second = operands
        return lambda document, variables: produced(function(first(document, variables), second(document, variables)))
    return lambda document, variables: produced(function(*[one(document, variables) for one in each(operands)]))


@contextmanager
def deferred_errors() -> Iterator[None]:
    """Within this block, an error in constant operands is raised at evaluation instead of at compilation."""
    token = _DEFERS_ERRORS.set(True)
    try:
        yield
    finally:
        _DEFERS_ERRORS.reset(token)


def folded(operands: Iterable[Evaluate], evaluate: Evaluate) -> Evaluate:
    """Return a Constant with the result of `evaluate` if all its operands are constants, and else `evaluate` itself.

    A large result is not folded either, because compiled expressions stay in caches. A DocumentError of the evaluation
    is raised now, unless the caller is within `deferred_errors`.
    """
    if not all(isinstance(operand, Constant) for operand in operands):
        return evaluate
    meter = CURRENT.get()
    used = meter.used
    try:
        value = evaluate(None, {})
        is_large = meter.used - used > _CONSTANT_BYTES and isinstance(value, str | list | dict)
    except LIMITS_OF_PYTHON as error:
        raise refusal_for(error) from None
    except DocumentError:
        if _DEFERS_ERRORS.get():
            return evaluate
        raise
    finally:
        meter.shrink_to(used)
    return evaluate if is_large else Constant(value)
