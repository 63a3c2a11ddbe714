"""Keeps which fields of the pydantic models in an argument were set, for `model_dump(exclude_unset=True)`.

A job stores all fields, because a default such as a new id must not be made again. It names the unset ones apart.
"""

from functools import lru_cache
from itertools import filterfalse
from typing import Any, TypeAlias

from zkv.core.client.codecs.object_state import as_json, parts_of
from zkv.core.client.codecs.shortcuts import SCALARS
from zkv.core.client.codecs.types import needs_pydantic

Unset: TypeAlias = dict[str, list[str]]  # by the path of a model, such as "/'lines'/0"


def unset_fields(value: object) -> Unset:
    """Return the fields that no caller has set."""
    unset = {}
    for path, model in _models(value, "", ()):
        if names := [*filterfalse(model.__pydantic_fields_set__.__contains__, model.__dict__)]:
            unset[path] = names
    return unset


def mark_unset(value: object, unset: Unset) -> None:
    """Mark these fields as unset in a value that was just decoded."""
    for path, model in _models(value, "", ()):
        model.__pydantic_fields_set__.difference_update(unset.get(path, ()))


def _models(value: Any, path: str, owners: tuple[int, ...]) -> list[tuple[str, Any]]:
    kind: Any = type(value)
    if _is_flat_model(kind):
        return [(path, value)]
    if kind is list and all(map(_is_flat_model, set[Any](map(type, value)))):  # for speed
        return [(f"{path}/{index}", model) for index, model in enumerate(value)]
    found = [(path, value)] if kind is not dict and hasattr(kind, "model_fields_set") else []
    for step, part in value.items() if kind is dict else parts_of(value):
        if type(part) not in SCALARS and id(part) not in owners:  # an excluded field can refer to its owner
            name = step if type(step) in (str, int) else as_json(step)
            found += _models(part, f"{path}/{name!r}", (*owners, id(value)))
    return found


@lru_cache(1024)
def _is_flat_model(kind: Any) -> bool:
    """Whether this is a model whose fields can hold no other model."""
    if not hasattr(kind, "model_fields_set") or kind.__pydantic_generic_metadata__["parameters"]:
        return False
    has_extras = kind.model_config.get("extra") == "allow"
    return not has_extras and not any(needs_pydantic(field.annotation) for field in kind.model_fields.values())
