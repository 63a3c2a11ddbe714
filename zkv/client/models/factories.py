"""Decides whether a default factory always returns equal values. Calls cannot show that, as `date.today` proves."""

import dataclasses
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import EnumType
from functools import partial
from inspect import getclosurevars
from types import CodeType, FunctionType
from typing import Any, Final, get_origin
from uuid import UUID

import msgspec

_CONTAINERS: Final = (list, dict, set, frozenset, tuple)
_SCALARS: Final = (str, bytes, int, float, bool, Decimal, UUID, date, datetime, time, timedelta, timezone)


def is_constant(factory: Any, callers: tuple[Any, ...] = ()) -> bool:
    """Whether a factory surely is constant, as `list` and `lambda: Decimal("0")` are. `callers` ends a cycle."""
    factory = get_origin(factory) or factory
    if isinstance(factory, EnumType | timezone):
        return True
    if not callable(factory) or factory in callers:
        return False
    if factory in _CONTAINERS + _SCALARS:
        return True
    used = _used_by(factory)
    return used is not None and all(is_constant(one, (*callers, factory)) for one in used)


def _used_by(factory: Any) -> list[Any] | None:
    """List all that the result of a factory depends on, apart from literals. Returns None if that is unknown."""
    if isinstance(factory, partial):
        return [
            factory.func,
            *(one for one in (*factory.args, *factory.keywords.values()) if type(one) not in _SCALARS),
        ]
    if isinstance(factory, FunctionType):
        return _used_by_function(factory)
    if not isinstance(factory, type):
        return None
    if hasattr(factory, "__pydantic_fields__"):
        fields = factory.__pydantic_fields__.values()
    elif issubclass(factory, msgspec.Struct):
        fields = msgspec.structs.fields(factory)
    elif dataclasses.is_dataclass(factory):
        fields = dataclasses.fields(factory)
    else:
        return None
    return [one.default_factory for one in fields if callable(one.default_factory)]


def _used_by_function(function: FunctionType) -> list[Any] | None:
    code = function.__code__
    if code.co_argcount or code.co_kwonlyargcount or CodeType in map(type, code.co_consts):
        return None
    try:
        found = getclosurevars(function)
    except ValueError:  # a variable of the enclosing function has no value yet
        return None
    used = {**found.builtins, **found.globals, **found.nonlocals}
    members = {name for one in used.values() if isinstance(one, EnumType) for name in one.__members__}
    return list(used.values()) if set(code.co_names) <= used.keys() | members else None
