"""Compiles an expression: field paths, variables, objects, arrays and operators."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError, no_javascript
from zkv.documents.expressions import (
    arithmetic,
    arrays,
    conditions,
    conversion,
    date_arithmetic,
    date_parts,
    date_text,
    loops,
    mathematics,
    objects,
    patterns,
    sets,
    statistics,
    strings,
)
from zkv.documents.expressions.evaluation import (
    Constant,
    Evaluate,
    Form,
    Function,
    Named,
    Scope,
    Variables,
    compile_function,
    compile_named,
)
from zkv.documents.meter import each, grow, tick
from zkv.documents.scalars.sizes import (
    VALUE_BYTES,
    metered,
    produced,
)
from zkv.documents.scalars.types import shown
from zkv.documents.values import MISSING
from zkv.documents.values.paths import REFERENCE_FIELDS, as_document, split

_GROUPS: Final = (
    arithmetic,
    arrays,
    conditions,
    conversion,
    date_arithmetic,
    date_parts,
    date_text,
    loops,
    mathematics,
    objects,
    patterns,
    sets,
    statistics,
    strings,
)
OPERATORS: Final[dict[str, Function | Named | Form]] = {
    name: operator for group in _GROUPS for name, operator in group.OPERATORS.items()
}
_SYSTEM_VARIABLES = frozenset(("ROOT", "CURRENT", "REMOVE", "NOW"))


def compile_expression(spec: Any, names: Iterable[str] = (), *, is_test: bool = False) -> Evaluate:
    """Return the expression as a function of a document and variables. `names` are the variables that it may use.

    `is_test`: the caller only asks whether the result is true.
    """
    evaluate = _compile(spec, Scope(frozenset(names), _compile))
    is_plain = isinstance(evaluate, Constant) or (isinstance(spec, str) and "." not in spec)
    return evaluate if is_plain else metered(evaluate, is_test=is_test)


def _compile(spec: Any, scope: Scope) -> Evaluate:
    tick()
    if type(spec) is str and spec.startswith("$"):
        return _compile_reference(spec, scope)
    if isinstance(spec, list):
        return _compile_array(spec, scope)
    if not isinstance(spec, Mapping):
        return Constant(spec)
    if next(iter(spec), "").startswith("$"):
        if len(spec) > 1:
            message = "An object representing an expression must have exactly one field"
            raise DocumentError(f"{message}: {shown(list(spec))}", 15983)
        ((name, argument),) = spec.items()
        return _compile_operator(name, argument, scope)
    return _compile_object(spec, scope)


def _compile_operator(name: str, argument: Any, scope: Scope) -> Evaluate:
    operator = OPERATORS.get(name)
    if name == "$function":
        raise no_javascript()
    if operator is None:
        raise DocumentError(f"Unrecognized expression '{name}'", Code.InvalidPipelineOperator)
    if isinstance(operator, Function):
        return compile_function(name, operator, argument, scope)
    if isinstance(operator, Named):
        return compile_named(name, operator, argument, scope)
    return operator(argument, scope)


def _compile_array(specs: list[Any], scope: Scope) -> Evaluate:
    items = [scope.compile(spec) for spec in specs]

    def evaluate(document: Any, variables: Variables) -> Any:
        values = [item(document, variables) for item in each(items)]
        return produced([None if value is MISSING else value for value in values])

    if all(isinstance(item, Constant) for item in items):  # no larger than its specification
        return Constant([None if item.value is MISSING else item.value for item in items])  # type: ignore[attr-defined]  # a Constant
    return evaluate


def _compile_object(spec: Mapping[str, Any], scope: Scope) -> Evaluate:
    fields = [(check_field(name), scope.compile(value)) for name, value in spec.items()]

    def evaluate(document: Any, variables: Variables) -> Any:
        values = [(name, value(document, variables)) for name, value in each(fields)]
        return produced({name: value for name, value in values if value is not MISSING})

    if all(isinstance(value, Constant) for _, value in fields):
        return Constant({name: one.value for name, one in fields if one.value is not MISSING})  # type: ignore[attr-defined]  # a Constant
    return evaluate


def check_field(name: str) -> str:
    """Return a field name unchanged. Raises DocumentError if it is empty, has a dot, or begins with `$`."""
    if not name:
        raise DocumentError("FieldPath field names may not be empty strings.", 15998)
    if name.startswith("$"):
        raise DocumentError(f"FieldPath field names may not start with '$', given '{name}'.", 16410)
    if "." in name:
        raise DocumentError(f"FieldPath field names may not contain '.', given '{name}'.", 16412)
    return name


def check_path(path: str) -> list[str]:
    """Split a dotted field path into its parts.

    Raises DocumentError if a part is empty, or begins with `$` and is not a field of a DBRef.
    """
    if path.endswith("."):
        raise DocumentError("FieldPath must not end with a '.'.", 40353)
    parts = split(path)
    if "" in parts:
        raise DocumentError("FieldPath field names may not be empty strings.", 15998)
    for part in parts:
        if part.startswith("$") and part not in REFERENCE_FIELDS:
            raise DocumentError(f"FieldPath field names may not start with '$', given '{part}'.", 16410)
    return parts


def _compile_reference(text: str, scope: Scope) -> Evaluate:
    if text == "$":
        raise DocumentError("'$' by itself is not a valid FieldPath", 16872)
    if not text.startswith("$$"):
        return field_getter(check_path(text[1:]))
    name, dot, path = text[2:].partition(".")
    scope_name = name if name in _SYSTEM_VARIABLES else _check_variable(name, scope)
    if dot:
        start, parts = _variable(scope_name), check_path(path or ".")
        follow = field_getter(parts)
        return lambda document, variables: follow(start(document, variables), variables)
    return _variable(scope_name)


def _check_variable(name: str, scope: Scope) -> str:
    if name not in scope.names or name.startswith("$"):
        scope.defining(name)
        raise DocumentError(f"Use of undefined variable: {name}", 17276)
    return name


def _variable(name: str) -> Evaluate:
    if name == "CURRENT":
        return lambda document, variables: document
    if name == "ROOT":
        return lambda document, variables: variables.get("ROOT", document)
    if name == "REMOVE":
        return Constant(MISSING)
    return lambda document, variables: variables.get(name, MISSING)


def field_getter(parts: list[str]) -> Evaluate:
    """Return the function that follows a field path in a document, and gives MISSING if the field is absent.

    An array on the way gives an array with the values that its documents have at the rest of the path.
    """
    if len(parts) == 1:
        (name,) = parts

        def get_field(document: Any, variables: Variables) -> Any:
            return document.get(name, MISSING) if type(document) is dict else _follow(document, parts, 0)

        return get_field
    return lambda document, variables: _follow(document, parts, 0)


def _follow(value: Any, parts: list[str], depth: int) -> Any:
    for place in range(depth, len(parts)):
        if isinstance(value, list):
            grow(VALUE_BYTES + 8 * len(value))
            found = [_follow(item, parts, place) for item in each(value) if as_document(item) is not None]
            return [item for item in found if item is not MISSING]
        document = as_document(value)
        if document is None:
            return MISSING
        value = document.get(parts[place], MISSING)
    return value
