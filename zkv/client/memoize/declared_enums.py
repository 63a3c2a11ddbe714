"""Finds the enums that a function's parameters declare, because the text in an invalidation does not show its enum.

Python evaluates no part of an annotation in which one name is missing. So this module also looks up each name in the
annotation's text. An enum too many costs an invalidation one more key at most.
"""

import inspect
import re
import sys
from annotationlib import Format, ForwardRef, call_evaluate_function
from collections.abc import Callable, Iterable
from contextlib import suppress
from enum import Enum, EnumType
from typing import Any, Final, TypeAliasType, TypeVar, is_typeddict

from zkv.core.client.codecs.annotations import annotation_texts, annotations_of
from zkv.core.client.codecs.validation import arguments_of, reachable

_NAME: Final = re.compile(r"[^\W\d][\w.]*")
_LAZY_PARTS: Final = ("evaluate_value", "evaluate_bound", "evaluate_constraints", "evaluate_default")
_MODULES_OF_FORMS: Final = ("annotationlib", "types", "typing", "collections.abc")


def members_in_annotations(function: Callable[..., Any]) -> list[Enum]:
    """Return the members of the enums in the annotations of a function's parameters."""
    inner = inspect.unwrap(function)
    scope = getattr(inner, "__globals__", {})
    declared = (*_declared(inner, scope), *getattr(inner, "__type_params__", ()))
    parts = reachable(declared, lambda one: filter(_may_be_type, _parts(one, scope)))
    enums: list[Any] = [part for part in parts if isinstance(part, EnumType)]
    return [member for enum in enums for member in enum]


def _may_be_type(part: object) -> bool:
    """Other objects are not inspected, because a proxy could run code of the user."""
    return issubclass(type(part), (type, Enum, str, tuple)) or type(part).__module__ in _MODULES_OF_FORMS


def _parts(kind: Any, scope: dict[str, Any]) -> Iterable[object]:
    if isinstance(kind, Enum):
        return [type(kind)]
    if isinstance(kind, tuple):
        return kind
    if isinstance(kind, str | ForwardRef):
        return _named(kind if isinstance(kind, str) else kind.__forward_arg__, scope)
    if is_typeddict(kind):
        return _declared(kind, getattr(sys.modules.get(kind.__module__), "__dict__", scope))
    if not isinstance(kind, TypeAliasType | TypeVar):
        return arguments_of(kind)
    parts: list[object] = []
    for lazy in filter(None, [getattr(kind, name, None) for name in _LAZY_PARTS]):
        value: object = call_evaluate_function(lazy, Format.FORWARDREF)
        parts += [value, *_named(call_evaluate_function(lazy, Format.STRING), _scope_of(lazy, scope))]
    return parts


def _declared(owner: Any, scope: dict[str, Any]) -> list[object]:
    values, texts = annotations_of(owner), annotation_texts(owner)
    names = [name for name in values if name != "return"]
    own_scope = _scope_of(getattr(owner, "__annotate__", None), scope)
    return [part for name in names for part in (values[name], *_named(texts[name], own_scope))]


def _scope_of(lazy: object, outer: dict[str, Any]) -> dict[str, Any]:
    """Return the names that the function behind a lazy annotation sees."""
    if not inspect.isfunction(lazy):
        return outer
    local: dict[str, Any] = {}
    for name, cell in zip(lazy.__code__.co_freevars, lazy.__closure__ or (), strict=True):
        with suppress(ValueError):  # the variable has no value
            local[name] = cell.cell_contents
    return {**outer, **lazy.__globals__, **local, **local.get("__classdict__", {})}


def _named(text: str, scope: dict[str, Any]) -> list[object]:
    found: list[object] = []
    for path in _NAME.findall(text):
        first, *others = path.split(".")
        part = scope.get(first)
        for name in others:
            part = getattr(part, name, None) if issubclass(type(part), (type, type(sys))) else None
        found.append(part)
    return found
