"""Keeps which fields of the pydantic models in an argument were set, for `model_dump(exclude_unset=True)`.

A job stores all fields, because a default such as a new id must not be made again. It names the unset ones apart.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from importlib import import_module
from typing import Any, TypeAlias

from zkv.core.client.codec_shortcuts import SCALARS
from zkv.core.client.codec_types import needs_pydantic
from zkv.core.client.object_state import fields_of, layout_of

Unset: TypeAlias = dict[str, list[str]]  # by the path of a model, such as "/'lines'/0"


def unset_fields(value: object) -> Unset:
    """Return the fields that no caller has set."""
    unset = {}
    for path, model in _models(value, "", ()):
        given = model.model_fields_set
        if names := [name for name in layout_of(type(model)).fields if name not in given]:
            unset[path] = names
    return unset


def mark_unset(value: object, unset: Unset) -> None:
    """Mark these fields as unset in a value that was just decoded."""
    for path, model in _models(value, "", ()):
        model.model_fields_set.difference_update(unset.get(path, ()))


def _models(value: Any, path: str, owners: tuple[int, ...]) -> Iterator[tuple[str, Any]]:
    kind: Any = type(value)
    if hasattr(kind, "model_fields_set"):
        yield path, value
        if not _nests_models(kind) and not value.__pydantic_extra__:
            return
    for step, part in _parts(value):
        if type(part) not in SCALARS and id(part) not in owners:  # an excluded field can refer to its owner
            name = step if type(step) in (str, int) else _as_json(step)
            yield from _models(part, f"{path}/{name!r}", (*owners, id(value)))


@lru_cache(1024)
def _nests_models(model: Any) -> bool:
    is_generic = bool(model.__pydantic_generic_metadata__["parameters"])
    return is_generic or any(needs_pydantic(field.annotation) for field in model.model_fields.values())


def _parts(value: Any) -> Iterable[tuple[object, object]]:
    if isinstance(value, list | tuple | deque):
        return enumerate(value)
    if isinstance(value, set | frozenset):  # their order differs between processes
        return [(member, member) for member in value]
    if isinstance(value, Mapping):
        return value.items()
    return (fields_of(value) | (getattr(value, "__pydantic_extra__", None) or {})).items()


def _as_json(step: object) -> object:
    return import_module("pydantic_core").to_jsonable_python(step, bytes_mode="hex", fallback=str)
