"""The operators on objects, such as `$mergeObjects`, `$objectToArray` and `$setField`."""

from collections.abc import Mapping
from typing import Any, Final

from zkv.documents.errors import DocumentError
from zkv.documents.expressions.evaluation import (
    Evaluate,
    Form,
    Function,
    Named,
    Scope,
    call,
    check_names,
    is_null,
)
from zkv.documents.meter import each
from zkv.documents.scalars.sizes import (
    OBJECT_BYTES,
    check_array_size,
)
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.values import MISSING
from zkv.documents.values.order import is_string, is_undefined
from zkv.documents.values.paths import as_document


def merge(*values: Any) -> dict[str, Any]:
    """Compute `$mergeObjects`: a new document with the fields of all values. Later ones win, and nulls are ignored."""
    result: dict[str, Any] = {}
    for value in each(values):
        document = as_document(value)
        if document is not None:
            result.update(each(document.items()))
        elif not is_null(value):
            message = f"$mergeObjects requires object inputs, but input {shown(value)} is of type {type_name(value)}"
            raise DocumentError(message, 40400)
    return result


def _merge_operands(*values: Any) -> dict[str, Any]:
    is_array = len(values) == 1 and isinstance(values[0], list)
    return merge(*(values[0] if is_array else values))


def _to_array(value: Any) -> Any:
    if is_null(value):
        return None
    document = as_document(value)
    if document is None:
        raise DocumentError(f"$objectToArray requires a document input, found: {type_name(value)}", 40390)
    check_array_size("$objectToArray", len(document), OBJECT_BYTES)
    return [{"k": name, "v": item} for name, item in each(document.items())]


def _from_array(values: Any) -> Any:
    if is_null(values):
        return None
    if not isinstance(values, list):
        raise DocumentError(f"$arrayToObject requires an array input, found: {type_name(values)}", 40386)
    if not values:
        return {}
    if not isinstance(values[0], list | Mapping):
        raise DocumentError(f"Unrecognised input type format for $arrayToObject: {type_name(values[0])}", 40398)
    take = _pair if isinstance(values[0], list) else _key_and_value
    return dict(map(take, each(values)))


def _pair(item: Any) -> tuple[str, Any]:
    if not isinstance(item, list):
        message = "$arrayToObject requires a consistent input format. Elements must all be arrays or all be objects."
        raise DocumentError(f"{message} Array was detected, now found: {type_name(item)}", 40396)
    if len(item) != 2:
        message = f"$arrayToObject requires an array of size 2 arrays,found array of size: {len(item)}"
        raise DocumentError(message, 40397)
    if not is_string(item[0]):
        message = "$arrayToObject requires an array of key-value pairs, where the key must be of type string."
        raise DocumentError(f"{message} Found key type: {type_name(item[0])}", 40395)
    return _check_key(item[0]), item[1]


def _key_and_value(item: Any) -> tuple[str, Any]:
    if not isinstance(item, Mapping):
        message = "$arrayToObject requires a consistent input format. Elements must all be arrays or all be objects."
        raise DocumentError(f"{message} Object was detected, now found: {type_name(item)}", 40391)
    if len(item) != 2:
        message = "$arrayToObject requires an object keys of 'k' and 'v'. Found incorrect number of keys"
        raise DocumentError(f"{message}:{len(item)}", 40392)
    if "k" not in item or "v" not in item:
        message = "$arrayToObject requires an object with keys 'k' and 'v'. Missing either or both keys from"
        raise DocumentError(f"{message}: {shown(item)}", 40393)
    if not is_string(item["k"]):
        message = (
            "$arrayToObject requires an object with keys 'k' and 'v', where the value of 'k' must be of type string."
        )
        raise DocumentError(f"{message} Found type: {type_name(item['k'])}", 40394)
    return _check_key(item["k"]), item["v"]


def _check_key(name: str) -> str:
    if "\0" in name:
        raise DocumentError("Key field cannot contain an embedded null byte", 4940400)
    return name


def _compile_get_field(argument: Any, scope: Scope) -> Evaluate:
    if not isinstance(argument, Mapping) or next(iter(argument), "").startswith("$"):
        argument = {"field": argument, "input": "$$CURRENT"}
    check_names("$getField", argument, {"field": 3041702, "input": 3041703}, 3041700, 3041701)
    return call(_get_field, [scope.compile(argument["field"]), scope.compile(argument["input"])])


def _get_field(name: Any, value: Any) -> Any:
    if not is_string(name):
        message = f"$getField requires 'field' to evaluate to type String, but got {type_name(name)}"
        raise DocumentError(message, 3041704)
    document = as_document(value)
    if document is None:
        return None if value is None or is_undefined(value) else MISSING
    return document.get(name, MISSING)


def _compile_set_field(argument: Any, scope: Scope) -> Evaluate:
    parameters = {"field": 4161102, "input": 4161109, "value": 4161103}
    check_names("$setField", argument, parameters, 4161100, 4161101)
    return call(_set_field, [scope.compile(argument[name]) for name in parameters])


def _compile_unset_field(argument: Any, scope: Scope) -> Evaluate:
    check_names("$unsetField", argument, {"field": 4161102, "input": 4161109}, 4161110, 4161111)
    operands = [scope.compile(argument["field"]), scope.compile(argument["input"])]
    return call(lambda name, value: _set_field(name, value, MISSING), operands)


def _set_field(name: Any, value: Any, new: Any) -> Any:
    if not is_string(name):
        message = f"$setField requires 'field' to evaluate to type String, but got {type_name(name)}"
        raise DocumentError(message, 4161107)
    if is_null(value):
        return None
    document = as_document(value)
    if document is None:
        raise DocumentError("$setField requires 'input' to evaluate to type Object", 4161105)
    result = {**document, _check_key(name): new}
    if new is MISSING:
        del result[name]
    return result


OPERATORS: Final[dict[str, Function | Named | Form]] = {
    "$mergeObjects": Function(_merge_operands, 0, None),
    "$objectToArray": Function(_to_array),
    "$arrayToObject": Function(_from_array),
    "$getField": _compile_get_field,
    "$setField": _compile_set_field,
    "$unsetField": _compile_unset_field,
}
