"""`$out` and `$merge`: where the results of a pipeline go."""

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from zkv.documents.aggregation.stage import Document
from zkv.documents.aggregation.stages.shaping import check_fields
from zkv.documents.aggregation.update_pipeline import compile_transformation
from zkv.documents.environment import Environment
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import compile_expression, variables_of
from zkv.documents.scalars.sizes import check_result
from zkv.documents.scalars.types import type_name
from zkv.documents.values.order import is_string

_WHEN_MATCHED: Final = ("merge", "replace", "keepExisting", "fail")
_WHEN_NOT_MATCHED: Final = ("insert", "discard", "fail")


class Output(NamedTuple):
    """A compiled `$out` or `$merge`: the collection that gets the results, and how they are written.

    `database` is None for the database of the command. With `replaces_collection` (`$out`), the results replace the
    whole collection. Otherwise `combine` merges each result into the stored document that has the same values in the
    fields `on`.
    """

    database: str | None
    collection: str
    replaces_collection: bool
    on: tuple[str, ...]
    combine: Callable[[Document, Document, Environment], Document]
    when_not_matched: str  # insert, discard or fail
    when_matched: str = "replace"  # one of MongoDB's modes, or "pipeline"

    def result_for(self, old: Document | None, new: Document, environment: Environment) -> Document | None:
        """Return what to store for the result `new`, or None to leave the collection as it is.

        `old` is the stored document with the same values at `on`, or None. Raises DocumentError if the mode for this
        case, matched or not matched, is "fail".
        """
        if old is not None:
            return self.combine(old, new, environment)
        if self.when_not_matched == "fail":
            message = "$merge could not find a matching document in the target collection for at least one document"
            raise DocumentError(f"{message} in the source collection", 13113)
        return new if self.when_not_matched == "insert" else None


def compile_output(name: str, spec: Any, variables: frozenset[str]) -> Output:
    """Check the `$out` or `$merge` stage `name`, and return where and how it writes the results.

    `variables` are the names that the expressions in the `let` of a `$merge` may use.
    """
    return _compile_out(spec) if name == "$out" else _compile_merge(spec, variables)


def _compile_out(spec: Any) -> Output:
    if not isinstance(spec, str | Mapping):
        raise DocumentError(f"$out only supports a string or object argument, but found {type_name(spec)}", 16990)
    if isinstance(spec, Mapping):
        if "timeseries" in spec:
            raise DocumentError("$out to a time series collection is not supported", Code.NotImplemented)
        check_fields("$out", spec, {"db", "coll"}, {"db", "coll"})
    database, collection = _namespace("$out", spec)
    return Output(database, collection, True, ("_id",), lambda old, new, environment: new, "insert")


def _namespace(name: str, spec: Any) -> tuple[str | None, str]:
    database, collection = (None, spec) if isinstance(spec, str) else (spec.get("db"), spec.get("coll"))
    if type_name(collection) != "string" or not collection or type_name(database) not in ("null", "string"):
        raise DocumentError(f"Invalid {name} target namespace, {database or ''}", Code.InvalidNamespace)
    return database, collection


def _compile_merge(spec: Any, variables: frozenset[str]) -> Output:
    if not isinstance(spec, str | Mapping):
        message = f"$merge requires a string or object argument, but found {type_name(spec)}"
        raise DocumentError(message, Code.TypeMismatch)
    options: Mapping[str, Any] = {"into": spec} if isinstance(spec, str) else spec
    check_fields("$merge", options, {"into", "on", "let", "whenMatched", "whenNotMatched"}, {"into"})
    into = options["into"]
    if not isinstance(into, str | Mapping):
        raise DocumentError(f"$merge 'into' must be a string or an object, but found {type_name(into)}", 51178)
    if isinstance(into, Mapping):
        check_fields("$merge.into", into, {"db", "coll"}, set())
    database, collection = _namespace("$merge", into)
    on = options.get("on", "_id")
    if not (is_string(on) or isinstance(on, list)) or not on or not all(map(is_string, on)):
        raise DocumentError("$merge 'on' must be a string or a non-empty array of strings", 51178)
    otherwise = options.get("whenNotMatched", "insert")
    if otherwise not in _WHEN_NOT_MATCHED:
        message = f"Enumeration value '{otherwise}' for field '$merge.whenNotMatched' is not a valid value."
        raise DocumentError(message)
    paths = (on,) if isinstance(on, str) else tuple(on)
    combine, action = _combine(options, variables), options.get("whenMatched", "merge")
    mode = "pipeline" if isinstance(action, list) else action
    return Output(database, collection, False, paths, combine, otherwise, mode)


def _combine(
    options: Mapping[str, Any], variables: frozenset[str]
) -> Callable[[Document, Document, Environment], Document]:
    action = options.get("whenMatched", "merge")
    let = options.get("let", {"new": "$$ROOT"})
    if not isinstance(let, Mapping):
        raise DocumentError(f"the field '$merge.let' must be an object, but found {type_name(let)}", Code.TypeMismatch)
    if isinstance(action, list):
        return _pipeline(action, let, variables)
    if action not in _WHEN_MATCHED:
        raise DocumentError(f"Enumeration value '{action}' for field 'whenMatched' is not a valid value.")
    if "let" in options:
        raise DocumentError(f"Cannot use 'let' variables with 'whenMatched: {action}' mode", 51199)
    if action == "fail":
        return _fail
    if action == "keepExisting":
        return lambda old, new, environment: old
    if action == "replace":
        return lambda old, new, environment: {"_id": old["_id"], **new}
    return lambda old, new, environment: {**old, **new}


def _fail(old: Document, new: Document, environment: Environment) -> Document:
    message = "$merge with whenMatched: fail found an existing document with the same values for the 'on' fields"
    raise DocumentError(message, Code.DuplicateKey)


def _pipeline(
    stages: list[Any], let: Mapping[str, Any], variables: frozenset[str]
) -> Callable[[Document, Document, Environment], Document]:
    defined = {name: compile_expression(spec, variables) for name, spec in let.items()}
    transform = compile_transformation(stages, let)

    def combine(old: Document, new: Document, environment: Environment) -> Document:
        known = variables_of(environment)
        values = {name: value(new, known) for name, value in defined.items()}
        return check_result(transform(old, {**known, **values}))

    return combine
