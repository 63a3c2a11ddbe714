"""The stages that change documents one by one."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from bson import Int64

from zkv.documents.aggregation.projection import compile_add_fields, compile_project, compile_unset
from zkv.documents.aggregation.shape import shaping
from zkv.documents.aggregation.stage import Context, Document, Each, Scope, Stage, Step
from zkv.documents.errors import DocumentError
from zkv.documents.expressions import Evaluate, Variables
from zkv.documents.expressions.compiler import check_path
from zkv.documents.expressions.evaluation import is_null
from zkv.documents.meter import each
from zkv.documents.scalars.sizes import (
    metered,
    produced,
)
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.values import MISSING
from zkv.documents.values.order import is_string
from zkv.documents.values.paths import as_document

Transform = Callable[[Document, Variables], Document]
Compile = Callable[[Any], Evaluate]


def _compile_replace_root(spec: Any, compile_value: Compile) -> Transform:
    if not isinstance(spec, Mapping):
        message = f"expected an object as specification for $replaceRoot stage, got {type_name(spec)}"
        raise DocumentError(message, 40229)
    check_fields("$replaceRoot", spec, {"newRoot"}, {"newRoot"})
    return _compile_replace_with(spec["newRoot"], compile_value)


def _compile_replace_with(spec: Any, compile_value: Compile) -> Transform:
    new_root = compile_value(spec)

    def transform(document: Document, variables: Variables) -> Document:
        value = new_root(document, variables)
        found = as_document(value)
        if found is None:
            message = f"'newRoot' expression  must evaluate to an object, but resulting value was: {shown(value)}"
            raise DocumentError(f"{message}. Type of resulting value: '{type_name(value)}'.", 40228)
        return dict(found)

    return transform


def check_fields(stage: str, spec: Mapping[str, Any], known: set[str], required: set[str]) -> None:
    """Raise DocumentError if the stage's `spec` has a field that is not `known`, or lacks a `required` one."""
    unknown = next((name for name in spec if name not in known), None)
    if unknown is not None:
        raise DocumentError(f"BSON field '{stage}.{unknown}' is an unknown field.", 40415)
    missing = next((name for name in sorted(required) if name not in spec), None)
    if missing is not None:
        raise DocumentError(f"BSON field '{stage}.{missing}' is missing but a required field", 40414)


# The stages that an update by pipeline may use, too.
TRANSFORMS: Final[dict[str, Callable[[Any, Compile], Transform]]] = {
    "$project": lambda spec, compile_value: shaping(compile_project(spec, compile_value)),
    "$addFields": lambda spec, compile_value: shaping(compile_add_fields("$addFields", spec, compile_value)),
    "$set": lambda spec, compile_value: shaping(compile_add_fields("$set", spec, compile_value)),
    "$unset": lambda spec, compile_value: shaping(compile_unset(spec)),
    "$replaceRoot": _compile_replace_root,
    "$replaceWith": _compile_replace_with,
}


def _stage(compile_transform: Callable[[Any, Compile], Transform]) -> Callable[[Any, Scope], Stage]:
    def compile_stage(spec: Any, scope: Scope) -> Stage:
        transform = compile_transform(spec, scope.compile)

        def start(context: Context) -> Step:
            variables = context.variables
            return Each(lambda documents: (transform(document, variables) for document in documents))

        return start

    return compile_stage


def _compile_unwind(spec: Any, scope: Scope) -> Stage:
    if is_string(spec):
        spec = {"path": spec}
    if not isinstance(spec, Mapping):
        message = f"expected either a string or an object as specification for $unwind stage, got {type_name(spec)}"
        raise DocumentError(message, 15981)
    path, index_path = _unwind_paths(spec)
    keeps_empty = spec.get("preserveNullAndEmptyArrays", False)
    if not isinstance(keeps_empty, bool):
        message = "expected a boolean for the preserveNullAndEmptyArrays option to $unwind stage"
        raise DocumentError(f"{message}, got {type_name(keeps_empty)}", 28809)

    def unwind(documents: Iterable[Document]) -> Iterator[Document]:
        for document in documents:
            for value, index in _elements(_value_at(document, path), keeps_empty=keeps_empty):
                result = with_value(document, path, value)
                yield result if index_path is None else with_value(result, index_path, index)

    return lambda context: Each(unwind)


def _unwind_paths(spec: Mapping[str, Any]) -> tuple[list[str], list[str] | None]:
    unknown = set(spec) - {"path", "includeArrayIndex", "preserveNullAndEmptyArrays"}
    if unknown:
        raise DocumentError(f"unrecognized option to $unwind stage: {min(unknown)}", 28811)
    if "path" not in spec:
        raise DocumentError("no path specified to $unwind stage", 28812)
    path = spec["path"]
    if not is_string(path):
        raise DocumentError(f"expected a string as the path for $unwind stage, got {type_name(path)}", 28808)
    if not path.startswith("$"):
        raise DocumentError(f"path option to $unwind stage should be prefixed with a '$': {path}", 28818)
    if path == "$":
        raise DocumentError("FieldPath cannot be constructed with empty string", 40352)
    if "includeArrayIndex" not in spec:
        return check_path(path[1:]), None
    index = spec["includeArrayIndex"]
    if not is_string(index) or not index:
        message = "expected a non-empty string for the includeArrayIndex  option to $unwind stage"
        raise DocumentError(f"{message}, got {type_name(index)}", 28810)
    if index.startswith("$"):
        message = "includeArrayIndex option to $unwind stage should not be prefixed with a '$'"
        raise DocumentError(f"{message}: {index}", 28822)
    return check_path(path[1:]), check_path(index)


def _value_at(document: Mapping[str, Any], path: list[str]) -> Any:
    """Return the value at the path, or MISSING. The path is followed only through documents, not through arrays."""
    value: Any = document
    for part in path:
        found = as_document(value)
        value = MISSING if found is None else found.get(part, MISSING)
    return value


def _elements(value: Any, *, keeps_empty: bool) -> Iterator[tuple[Any, Int64 | None]]:
    """Yield each element of an array with its index, for `$unwind`. Any other value is yielded once, with None.

    Null, a missing value and an empty array yield nothing, unless `keeps_empty` is set.
    """
    if isinstance(value, list) and value:
        yield from ((item, Int64(place)) for place, item in enumerate(value))
    elif not is_null(value) and value != []:
        yield value, None
    elif keeps_empty:
        yield MISSING if value == [] else value, None


def with_value(document: Mapping[str, Any], path: list[str], value: Any) -> Document:
    """Return a copy of the document with `value` at the path, or without that field if `value` is MISSING.

    When a value is set, anything on the way that is no document, including an array, is replaced by a new document.
    """
    result = dict(document)
    name, *rest = path
    if rest:
        inner = as_document(result.get(name))
        if inner is None and value is MISSING:
            return result
        result[name] = with_value(inner or {}, rest, value)
    elif value is MISSING:
        result.pop(name, None)
    else:
        result[name] = value
    return result


def _compile_redact(spec: Any, scope: Scope) -> Stage:
    decisions = {"DESCEND": "descend", "PRUNE": "prune", "KEEP": "keep"}
    decide = scope._replace(names=scope.names.union(decisions)).compile(spec)
    redact = metered(lambda document, variables: _redact(document, decide, variables))

    def start(context: Context) -> Step:
        variables = {**context.variables, **decisions}
        return Each(
            lambda documents: (
                result
                for document in documents
                if (result := redact(document, {"ROOT": document, **variables})) is not MISSING
            )
        )

    return start


def _redact(value: Any, decide: Evaluate, variables: Variables) -> Any:
    if isinstance(value, list):
        parts = [_redact(item, decide, variables) for item in each(value)]
        return produced([part for part in parts if part is not MISSING])
    document = as_document(value)
    if document is None:
        return value
    decision = decide(document, variables)
    if decision == "keep":
        return value
    if decision == "prune":
        return MISSING
    if decision != "descend":
        message = (
            "$redact's expression should not return anything aside from the variables $$KEEP, $$DESCEND, and $$PRUNE"
        )
        raise DocumentError(f"{message}, but returned {shown(decision)}", 17053)
    fields = {name: _redact(item, decide, variables) for name, item in each(document.items())}
    return produced({name: part for name, part in fields.items() if part is not MISSING})


STAGES: Final[dict[str, Callable[[Any, Scope], Stage]]] = {
    **{name: _stage(compile_transform) for name, compile_transform in TRANSFORMS.items()},
    "$unwind": _compile_unwind,
    "$redact": _compile_redact,
}
