"""Describes where a type declares fields, and where it holds data, such as the keys of a dict.

A job stores this description, so that a worker can compare the producer's declaration with its own.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Any, Final, TypeAlias, get_args, get_origin

import msgspec

from zkv.core.client.codecs.extra_items import extra_type
from zkv.core.client.codecs.object_state import is_record, layout_of
from zkv.core.client.codecs.validation import ALIAS_TARGETS, field_types

_Place: TypeAlias = list[int]  # the indexes of the nodes that a value can have: none for a scalar, several for a union
_CONTAINER_MODULES: Final = ("builtins", "collections", "collections.abc")


class _Node(msgspec.Struct, array_like=True, omit_defaults=True):
    """An object or array of JSON. An array has its indexes as names. With `items`, any other name is data."""

    fields: dict[str, _Place] = {}
    items: _Place | None = None


class DeclaredFields(msgspec.Struct, array_like=True):
    """The objects and arrays in the stored form of a type."""

    top: _Place
    nodes: list[_Node]

    def nodes_at(self, path: Sequence[object]) -> list[_Node]:
        """Return the nodes that a stored part can have. There are none if only a conversion gives it this place."""
        place = set(self.top)
        for step in path:
            nodes = [self.nodes[index] for index in place]
            place = {index for node in nodes for index in node.fields.get(str(step), node.items or ())}
        return [self.nodes[index] for index in place]


def declared_fields(kind: Any) -> DeclaredFields:
    """Describe a type, equally in every process."""
    kinds: list[object] = []  # each class and container once, so that a type can refer to itself
    described = DeclaredFields(_place(kind, kinds), [])
    for one in kinds:  # the loop adds the kinds that it finds
        fields, items = _parts(one)
        places = {str(name): _place(part, kinds) for name, part in fields.items()}
        described.nodes.append(_Node(places, None if items is None else _place(items, kinds)))
    return described


def foreign_names(
    own: DeclaredFields, producers: DeclaredFields | None, path: Sequence[object], names: Iterable[object]
) -> tuple[object, ...]:
    """Return those names of a stored part that can be fields which only the producer's type declares.

    The keys of the producer's dict count too if the own type has fields in their place. Without the producer's
    description, each name counts for which the own type has no place.
    """
    mine, theirs = own.nodes_at(path), producers.nodes_at(path) if producers else []
    if mine and own == producers:
        return ()

    def is_foreign(name: str) -> bool:
        is_known = mine and all(name in node.fields or node.items is not None for node in mine)
        is_data = not mine and theirs and all(name not in node.fields and node.items is not None for node in theirs)
        return not (is_known or is_data)

    return tuple(name for name in names if is_foreign(str(name)))


def _place(kind: Any, kinds: list[object], enclosing: tuple[object, ...] = ()) -> _Place:
    if kind in enclosing:
        return []
    if (variants := _variants(kind)) is not None:
        return [index for one in variants for index in _place(one, kinds, (*enclosing, kind))]
    if kind not in kinds:
        if _parts(kind) == ({}, None):
            return []
        kinds.append(kind)
    return [kinds.index(kind)]


def _variants(kind: Any) -> Sequence[object] | None:
    """Return the types that a union, an alias or a form such as `Annotated` stands for, or None for any other type."""
    origin = get_origin(kind)
    if getattr(kind, "__pydantic_root_model__", False):
        return [kind.model_fields["root"].annotation]
    if origin is Annotated:
        return get_args(kind)[:1]
    if isinstance(kind, type):
        return None
    if targets := [getattr(kind, name) for name in ALIAS_TARGETS if hasattr(kind, name)]:
        return targets
    return get_args(kind) if getattr(origin, "__module__", "") in ("typing", "typing_extensions", "types") else None


def _parts(kind: Any) -> tuple[Mapping[Any, object], object]:
    """Return the types of the fields by their stored names, and the type of all other items or None."""
    cls, args = get_origin(kind) or kind, get_args(kind)
    if cls in (Any, object):
        return {}, Any
    if not isinstance(cls, type) or issubclass(cls, str | bytes | bytearray):
        return {}, None
    if is_record(cls) or hasattr(cls, "_fields") or hasattr(cls, "__total__"):
        return _fields(cls), Any if getattr(cls, "model_config", {}).get("extra") == "allow" else extra_type(cls)
    if cls.__module__ not in _CONTAINER_MODULES or not issubclass(cls, Iterable):
        return {}, None
    if cls is tuple and args and args[-1] is not ...:
        return dict(enumerate(args)), None
    items = args[1:] if issubclass(cls, Mapping) else args
    return {}, items[0] if items else Any


def _fields(cls: Any) -> Mapping[Any, object]:
    if hasattr(cls, "model_fields_set"):
        return {name: field.annotation for name, field in cls.model_fields.items()}
    types = field_types(cls)
    if hasattr(cls, "__total__"):  # a TypedDict
        return types
    if not is_record(cls):  # a named tuple
        return dict(enumerate(types.get(name, Any) for name in cls._fields))
    if not issubclass(cls, msgspec.Struct):
        return {name: types.get(name) for name in layout_of(cls).fields}
    config = cls.__struct_config__
    fields: dict[str, object] = {} if config.tag_field is None else {config.tag_field: str}
    fields.update(zip(cls.__struct_encode_fields__, map(types.get, cls.__struct_fields__), strict=True))
    return dict(enumerate(fields.values())) if config.array_like else fields
