"""Decides by its code whether a default factory may stand in for a stored value. Calls cannot show that.

Code gets a value from outside only through a name. So a function qualifies if each of its names stands for a pure
constructor, for another function or a model that qualifies, or for a constant of such a class. A variable does not.
"""

import builtins
import dis
import re
from collections import ChainMap, Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterator
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import EnumType
from functools import lru_cache, partial
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any, Final
from uuid import UUID
from zoneinfo import ZoneInfo

from zkv.client.models.building import STORED_AS_TEXT
from zkv.client.models.shapes import Field, class_of, fields_in, has_fields, has_hooks, is_pydantic, is_url
from zkv.core.client.codecs.object_state import parts_of
from zkv.documents.store.catalogue.forms import Made

_SCALARS: Final = (bool, int, float, str, bytes, type(None))
_PURE: Final = (
    *(*_SCALARS, list, tuple, dict, set, frozenset, deque, Counter, OrderedDict, defaultdict),
    *(Decimal, UUID, date, datetime, time, timedelta, timezone, ZoneInfo, UTC),
    *(abs, isinstance, len, max, min, range, round, sorted, sum, TypeError, ValueError),
)
_OF_IDS: Final = re.compile(r"uuid[1467]|ObjectId|token_(hex|urlsafe|bytes)")
_OF_TIMES: Final = re.compile(r"(utc)?now|today|time(_ns)?")
_METHODS: Final = frozenset(("get", "data", *(name for name in dir(str) if not name.startswith(("_", "format")))))


def varies(field: Field) -> bool:
    """Whether the default of a field comes from code that can give another value at each read."""
    return not all(map(_is_steady, field.makers))


def made_by(field: Field) -> Made | None:
    """Say whether a factory that can vary names a source of ids or times. Any other value may be meant for all."""
    if not varies(field):
        return None
    makers = [getattr(one, "func", one) for one in field.makers]
    names = [getattr(one, "__name__", "") for one in makers]
    names += [name for one in makers for name in getattr(getattr(one, "__code__", None), "co_names", ())]
    if any(map(_OF_TIMES.fullmatch, names)):
        return Made.DATE if field.shape.only in (date, datetime) else Made.TIME
    return Made.ID if any(map(_OF_IDS.fullmatch, names)) else None


def has_varying_default(value: Any) -> bool:
    """Whether a pydantic model within this value has taken a field from such a factory."""
    given = getattr(value, "model_fields_set", None)
    if given is not None and any(varies(one) for one in fields_in(type(value)) if one.name not in given):
        return True
    return any(has_varying_default(part) for _, part in parts_of(value))


@lru_cache(4_096)
def _is_steady(factory: Any) -> bool:
    return _qualifies(factory, ())


def _qualifies(named: Any, outer: tuple[Any, ...]) -> bool:
    if any(named is one for one in (*_PURE, *outer)):
        return True
    outer, named = (*outer, named), named.__func__ if type(named) is MethodType else named
    if type(named) is partial:
        given = (*named.args, *named.keywords.values())
        return all(type(one) in _SCALARS or _qualifies(one, outer) for one in (named.func, *given))
    if type(named) is FunctionType:
        has_more = named.__defaults__ or named.__kwdefaults__ or CodeType in map(type, named.__code__.co_consts)
        return not has_more and all(_qualifies(one, outer) for one in _named_by(named))
    if not isinstance(kind := class_of(named), type):
        return False
    if has_fields(kind):
        init = getattr(kind.__init__, "__code__", None)  # type: ignore[misc]  # a dataclass compiles its own
        has_code = has_hooks(kind) or not (is_pydantic(kind) or init is None or init.co_filename.startswith("<"))
        return not has_code and all(_qualifies(one, outer) for field in fields_in(named) for one in field.makers)
    is_text = issubclass(kind, STORED_AS_TEXT) or is_url(kind) or kind.__module__ == "pydantic.types"
    return is_text or isinstance(kind, EnumType) or kind in _PURE


def _named_by(function: FunctionType) -> Iterator[Any]:
    """Yield what each dotted name in the code stands for: a class for its constant, and None for what is unknown."""
    cells = dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))
    names = ChainMap(function.__globals__, vars(builtins))
    found: list[Any] = []
    for step in dis.get_instructions(function):
        if step.opname == "LOAD_ATTR" and found and isinstance(found[0], ModuleType | type):
            inner = getattr(found[0], step.argval, None)
            found = found if type(inner) is found[0] and not has_fields(found[0]) else [inner]
        elif step.opname != "EXTENDED_ARG":
            yield from found
            found = []
            if step.opname == "LOAD_GLOBAL":
                found = [eval(step.argval, function.__globals__) if step.argval in names else None]  # it may be lazy
            elif step.opname == "LOAD_DEREF":
                found = [cells[step.argval].cell_contents]
            elif step.opcode in dis.hasname and not (step.opname == "LOAD_ATTR" and step.argval in _METHODS):
                yield None
