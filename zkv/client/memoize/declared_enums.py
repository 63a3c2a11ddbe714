"""Finds the enums that a function's parameters declare, because the text in an invalidation does not show its enum."""

import inspect
from annotationlib import Format, call_evaluate_function
from collections.abc import Callable, Iterable
from enum import Enum, EnumType
from functools import partial
from types import GenericAlias, SimpleNamespace
from typing import Any, TypeAliasType, TypeVar, get_type_hints

from zkv.core.client.codecs.annotations import annotations_of
from zkv.core.client.codecs.validation import arguments_of, reachable


def members_in_annotations(function: Callable[..., Any]) -> list[Enum]:
    """Return the members of the enums in the annotations of a function's parameters, also beside missing names."""
    inner = inspect.unwrap(function)
    scope = getattr(inner, "__globals__", {})
    declared = [_evaluated(one, scope) for name, one in annotations_of(inner).items() if name != "return"]
    parts = reachable((*declared, *getattr(inner, "__type_params__", ())), partial(_parts, scope))
    enums: list[Any] = [part for part in parts if isinstance(part, EnumType)]
    return [member for enum in enums for member in enum]


def _parts(scope: dict[str, Any], kind: Any) -> Iterable[object]:
    if isinstance(kind, Enum):  # in a Literal
        return [type(kind)]
    if isinstance(kind, tuple):
        return kind
    if not isinstance(kind, TypeAliasType | TypeVar):
        return arguments_of(kind)
    lazy: list[Any] = [getattr(kind, f"evaluate_{name}", None) for name in ("value", "bound", "constraints")]
    return [
        _evaluated(call_evaluate_function(one, Format.FORWARDREF), getattr(one, "__globals__", scope))
        for one in filter(None, lazy)
    ]


def _evaluated(annotation: object, scope: dict[str, Any]) -> object:
    """Return an annotation without its quotes and its missing names, or None if it is no type."""
    if isinstance(annotation, tuple):
        return tuple([_evaluated(one, scope) for one in annotation])
    missing: dict[str, object] = {}
    while True:
        try:
            return get_type_hints(SimpleNamespace(__annotations__={"kind": annotation}), scope, missing)["kind"]
        except NameError as error:
            if error.name is None or error.name in missing:
                return None
            missing[error.name] = _Missing()
        except AttributeError, TypeError, SyntaxError:
            return None


class _Missing:
    """Stands for a name that only type checkers know, so that Python can evaluate the rest of its annotation."""

    def __getattr__(self, name: str) -> object:
        if name.startswith("_"):
            raise AttributeError(name)
        return self

    def __getitem__(self, arguments: object) -> object:
        return GenericAlias(tuple, arguments)

    def __or__(self, other: object) -> object:
        return other

    def __ror__(self, other: object) -> object:
        return other
