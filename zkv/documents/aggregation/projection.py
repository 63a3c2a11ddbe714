"""Checks the specifications of `$project`, `$addFields` and `$unset`, and compiles them into a `Shape`."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from bson import Decimal128

from zkv.documents.aggregation.shape import Fate, Shape
from zkv.documents.errors import DocumentError
from zkv.documents.expressions import Evaluate, is_true
from zkv.documents.expressions.compiler import OPERATORS, check_path
from zkv.documents.meter import each, tick
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.values.order import is_string

Compile = Callable[[Any], Evaluate]
_Tree = dict[str, Any]


def compile_project(spec: Any, compile_value: Compile) -> Shape:
    """Check a `$project` specification, and return the Shape that keeps, removes or computes its fields."""
    if not isinstance(spec, Mapping):
        raise DocumentError("$project specification must be an object", 15969)
    if not spec:
        raise DocumentError("projection specification must have at least one field", 51272)
    tree: _Tree = {}
    is_inclusion: bool | None = None
    keeps_id = True
    for path, value in _paths(spec, ""):
        tick()
        parts = _field_path(path)
        part = _fate_or_expression(value, compile_value)
        if parts == ["_id"] and type(part) is Fate:
            keeps_id = part is Fate.KEPT
            continue
        is_inclusion = _check_kind(path, value, part, is_inclusion)
        _insert(tree, parts, part)
    if is_inclusion is None:
        is_inclusion = keeps_id
    if keeps_id is is_inclusion:
        tree.setdefault("_id", Fate.KEPT if keeps_id else Fate.LEFT_OUT)
    return _shape(tree, keeps_others=not is_inclusion)


def _check_kind(path: str, value: Any, part: Fate | Evaluate, is_inclusion: bool | None) -> bool:
    """Return False if this field is excluded, and True if it is kept or computed.

    `is_inclusion` is the result for the earlier fields, or None. Raises DocumentError if this field contradicts it.
    """
    if part is Fate.LEFT_OUT:
        if is_inclusion:
            raise DocumentError(f"Cannot do exclusion on field {path} in inclusion projection", 31254)
        return False
    if is_inclusion is False:
        if part is Fate.KEPT:
            raise DocumentError(f"Cannot do inclusion on field {path} in exclusion projection", 31253)
        raise DocumentError(f"Cannot use an expression {path}: {shown(value)} in an exclusion projection", 31310)
    return True


def _paths(spec: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, Any]]:
    """Yield each path of a projection with its value: {a: {b: 1}} means {"a.b": 1}.

    An object with an operator counts as a value, and an empty object raises DocumentError.
    """
    for name, value in spec.items():
        if not isinstance(value, Mapping) or next(iter(value), "").startswith("$"):
            yield prefix + name, value
        elif not value:
            raise DocumentError(f"Invalid empty sub-projection: {prefix + name}", 51270)
        else:
            yield from _paths(value, f"{prefix}{name}.")


def _field_path(path: str) -> list[str]:
    if not path:
        raise DocumentError("FieldPath cannot be constructed with empty string", 40352)
    if path.endswith(".$"):
        raise DocumentError("Cannot use positional projection in aggregation projection", 31324)
    return check_path(path)


def _fate_or_expression(value: Any, compile_value: Compile) -> Fate | Evaluate:
    if isinstance(value, bool | int | float | Decimal128):
        return Fate.KEPT if is_true(value) else Fate.LEFT_OUT
    if isinstance(value, Mapping) and next(iter(value)) not in OPERATORS:
        raise DocumentError(f"Unknown expression {next(iter(value))}", 31325)
    return compile_value(value)


def compile_add_fields(name: str, spec: Any, compile_value: Compile) -> Shape:
    """Check an `$addFields` or `$set` specification, and return a Shape that sets its fields and keeps all others."""
    if not isinstance(spec, Mapping):
        raise DocumentError(f"{name} specification stage must be an object, got {type_name(spec)}", 40272)
    tree: _Tree = {}
    for path, value in spec.items():
        parts = _field_path(path)
        for rest, inner in _new_fields(value, spec):
            try:
                _insert(tree, parts + rest, compile_value(inner))
            except _Collision:
                message = f"specification contains two conflicting paths. Cannot specify both: {shown(spec)}"
                raise DocumentError(message, 40176) from None
    return _shape(tree, keeps_others=True)


def _new_fields(value: Any, spec: Mapping[str, Any]) -> Iterator[tuple[list[str], Any]]:
    """Yield each expression in the value with its path. A nested object adds fields instead of replacing the object."""
    if not isinstance(value, Mapping) or not value or next(iter(value)).startswith("$"):
        yield [], value
        return
    for name, item in value.items():
        if "." in name:
            raise DocumentError(f"cannot use dotted field name '{name}' in a sub object: {shown(spec)}", 40183)
        for path, inner in _new_fields(item, spec):
            yield [*check_path(name), *path], inner


def compile_unset(spec: Any) -> Shape:
    """Check an `$unset` specification, and return a Shape that removes its paths and keeps all other fields."""
    if not (is_string(spec) or isinstance(spec, list)):
        raise DocumentError("$unset specification must be a string or an array", 31002)
    paths = [spec] if is_string(spec) else spec
    if not paths:
        raise DocumentError("$unset specification must be a string or an array with at least one field", 31119)
    tree: _Tree = {}
    for path in each(paths):
        if not is_string(path):
            message = "$unset specification must be a string or an array containing only string values"
            raise DocumentError(message, 31120)
        _insert(tree, _field_path(path), Fate.LEFT_OUT)
    return _shape(tree, keeps_others=True)


class _Collision(DocumentError):
    """Two paths of a projection are equal, or one is a prefix of the other."""


def _insert(tree: _Tree, path: list[str], part: Fate | Evaluate) -> None:
    text = ".".join(path)
    for depth, name in enumerate(path[:-1], 1):
        tree = tree.setdefault(name, {})
        if type(tree) is not dict:
            raise _Collision(f"Path collision at {text} remaining portion {'.'.join(path[depth:])}", 31249)
    if path[-1] in tree:
        raise _Collision(f"Path collision at {text}", 31250)
    tree[path[-1]] = part


def _shape(tree: _Tree, *, keeps_others: bool) -> Shape:
    fields = {
        name: _shape(part, keeps_others=keeps_others) if type(part) is dict else part
        for name, part in each(tree.items())
    }
    computes = any(part.computes if type(part) is Shape else type(part) is not Fate for part in fields.values())
    return Shape(fields, keeps_others, computes)
