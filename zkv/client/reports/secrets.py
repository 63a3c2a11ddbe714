"""Tells which fields hold secrets, which no report shows. A `Shape` sees through `Secret[int]`, so this reads hints."""

from typing import Annotated, Any, Literal, TypeVar, get_args, get_origin, get_type_hints

from zkv.client.models.shapes import Shape, fields_in, has_fields, is_root_model


def is_secret(shape: Shape) -> bool:
    """Whether a value or one of its items can be a secret. The fields of a nested model are tested on their own."""
    return any(_has_secret(one, []) for one in shape.annotations)


def contains_secret(shape: Shape) -> bool:
    """Whether a value can have a secret at any depth."""
    pending, seen = [shape], []
    while pending:
        if (one := pending.pop()).annotations not in seen:
            if is_secret(one):
                return True
            seen.append(one.annotations)
            pending += [one.items, one.entries, *(field.shape for kind in one.models for field in fields_in(kind))]
    return False


def _has_secret(hint: Any, outer: list[Any]) -> bool:
    kind = get_origin(hint) or hint
    if hasattr(kind, "get_secret_value"):
        return True
    return hint not in outer and any(_has_secret(one, [*outer, hint]) for one in _parts(kind, get_args(hint)))


def _parts(kind: Any, arguments: tuple[Any, ...]) -> list[Any]:
    """List the hints that a hint is made of."""
    if kind is Annotated:
        return [arguments[0]]
    if isinstance(kind, TypeVar):
        return [*kind.__constraints__, kind.__bound__]
    if is_root_model(kind):
        return list(fields_in(kind)[0].shape.annotations)
    if kind is Literal or has_fields(kind):
        return []
    if isinstance(kind, type) and issubclass(kind, tuple) and hasattr(kind, "_fields"):
        return [*arguments, *get_type_hints(kind).values()]
    target = getattr(kind, "__value__", None) or getattr(kind, "__supertype__", None)  # of an alias or NewType
    return [*arguments, target] if target else list(arguments)
