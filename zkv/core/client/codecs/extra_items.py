"""Reads the `extra_items` of a TypedDict, which msgspec drops as it does unknown fields."""

import sys
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from types import SimpleNamespace
from typing import Any, Final, Never, TypeAlias, get_args, get_origin, get_type_hints

from msgspec import ValidationError, inspect

Convert: TypeAlias = Callable[[Any, Any], Any]  # makes a value of a type from its plain form
_HOOKS: Final = ("__post_init__", "__attrs_post_init__")
_AFTER_HOOK: Final = (
    "the `__post_init__` of {} would run without the extra items of a TypedDict; declare that field as a dict, or use "
    "a pydantic model"
)


def extra_type(kind: Any) -> Any:
    """Return the type of the items that a TypedDict or its base allows beside its fields, or None."""
    if get_origin(kind) or not hasattr(kind, "__extra_items__") or kind.__closed__:
        return None
    if repr(extra := kind.__extra_items__).endswith("NoExtraItems"):  # typing_extensions has its own
        return next(filter(None, (extra_type(get_origin(one) or one) for one in kind.__orig_bases__)), None)
    annotated = SimpleNamespace(__annotations__={"": extra})
    names = getattr(sys.modules.get(kind.__module__), "__dict__", {})
    with suppress(NameError):  # the type may be imported only for type checkers
        extra = get_type_hints(annotated, names, include_extras=True)[""]
        if getattr(get_origin(extra), "__name__", "") == "ReadOnly":
            [extra] = get_args(extra)
        return None if extra is Never else extra
    return Any


def add_extra_items(kind: Any, value: Any, plain: Any, convert: Convert) -> None:
    """Put the extra items of `plain` into each TypedDict within `value`, which msgspec has made of it as `kind`.

    Raises ValidationError if such items lie within an object whose `__post_init__` has already run without them.
    """
    _add(_type_info(kind), value, plain, convert)


_type_info: Final[Callable[[Any], inspect.Type]] = lru_cache(256)(inspect.type_info)


def _add(info: Any, value: Any, plain: Any, convert: Convert) -> None:
    if not isinstance(plain, dict | list):
        return
    if any(hasattr(type(value), hook) for hook in _HOOKS):  # it may have moved or read the TypedDicts
        if _has_extra_items(info, plain):
            raise ValidationError(_AFTER_HOOK.format(type(value).__name__))
        return
    for part in _parts(info, value, plain):
        _add(*part, convert)
    if isinstance(info, inspect.TypedDictType) and isinstance(value, dict) and isinstance(plain, dict):
        cls: Any = info.cls
        if (extra := extra_type(get_origin(cls) or cls)) is not None:
            value.update({name: convert(extra, one) for name, one in plain.items() if name not in value})


def _has_extra_items(info: Any, plain: Any) -> bool:
    if not isinstance(plain, dict | list):
        return False
    if isinstance(info, inspect.TypedDictType) and isinstance(plain, dict):
        cls: Any = info.cls
        if extra_type(get_origin(cls) or cls) and not plain.keys() <= {one.name for one in info.fields}:
            return True
    return any(_has_extra_items(part, own) for part, _, own in _parts(info, plain, plain))


def _parts(info: Any, value: Any, plain: Any) -> list[tuple[Any, Any, Any]]:
    """List the parts of a value, each with its type and its plain form. Of a union, only the fitting type has any.

    A caller without a value passes `plain` in its place.
    """
    match info:
        case inspect.Metadata():
            return [(info.type, value, plain)]
        case inspect.UnionType():
            return [(one, value, plain) for one in info.types]
        case inspect.TypedDictType() if isinstance(value, dict):
            return [(one.type, value[one.name], plain[one.name]) for one in info.fields if one.name in value]
        case inspect.TupleType() if isinstance(value, list | tuple):
            return list(zip(info.item_types, value, plain, strict=True))
        case inspect.ListType() | inspect.VarTupleType() if isinstance(value, list | tuple):
            return [(info.item_type, *pair) for pair in zip(value, plain, strict=True)]
    if hasattr(info, "value_type") and isinstance(plain, dict) and hasattr(value, "values"):
        return [(info.value_type, *pair) for pair in zip(value.values(), plain.values(), strict=True)]
    if not hasattr(info, "fields") or (value is not plain and type(value) is not (get_origin(info.cls) or info.cls)):
        return []
    if isinstance(plain, list):  # a named tuple, or a Struct that is stored as an array, perhaps after its tag
        items = plain[getattr(info, "tag", None) is not None :]
        plain = dict(zip([one.encode_name for one in info.fields], items, strict=False))
    stored = [one for one in info.fields if one.encode_name in plain]
    return [(one.type, getattr(value, one.name, None), plain[one.encode_name]) for one in stored]
