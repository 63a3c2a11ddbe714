"""Describes a model by its outline, against which an import checks documents: see `catalogue.outlines`."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from enum import Enum, EnumType, Flag
from types import GenericAlias
from typing import Any, Final, Literal
from uuid import UUID

from bson import ObjectId
from msgspec.structs import replace

from zkv.client.models import shapes
from zkv.client.models.mapping import ModelMapping
from zkv.client.models.shapes import Field, Refused, Shape, converts_objects, fields_in, has_fields, is_array
from zkv.client.models.text_forms import is_stored_as_text
from zkv.core.client.codecs.declared_checks import declares_checks
from zkv.core.client.codecs.validation import declared_parts, reachable
from zkv.documents.store.catalogue.outlines import FieldOutline, Outline

_TYPES: Final[dict[type, str]] = {
    str: "text",
    int: "int",
    float: "float",
    Decimal: "decimal",
    bool: "bool",
    datetime: "date",
    date: "day",
    UUID: "uuid",
    ObjectId: "objectid",
}
_CHOICES: Final = (str, int, bool)
_LEVELS_MAX: Final = 4  # of nested models, arrays and dicts; a model can contain itself
_FREE: Final = ((), (Any,))  # the last type argument of a container whose contents need no check
_ANYTHING: Final = FieldOutline("", allows_none=True)


def outline_of(mapping: ModelMapping[Any]) -> Outline:
    """Describe a model. Of its validators and constraints, the outline only says that they exist."""
    model, parts = mapping.model, reachable(mapping.model, declared_parts)
    checks = any(declares_checks(one) or (shapes.is_model(one) and shapes.has_hooks(one)) for one in parts)
    kinds = mapping.kinds if all(type(one) in _CHOICES for one in mapping.kinds) else ()
    fields, forbids = _fields(mapping.fields, _LEVELS_MAX), shapes.extra_of(model) == "forbid"
    return Outline(model.__name__, fields, mapping.tag or "", kinds, forbids, checks)


def _fields(fields: Sequence[Field], levels: int) -> tuple[FieldOutline, ...]:
    return tuple(_field(one, levels) for one in fields)


def _field(field: Field, levels: int) -> FieldOutline:
    other_names = tuple(name for name in dict.fromkeys((field.name, *field.other_names)) if name != field.stored)
    value = _of_shape(field.shape, levels)
    if field.converts:
        value = replace(value, choices=()) if value.types == ("text",) else _ANYTHING
    # A read refuses to make up a time, an id or a number. The factory is not called, since it can count.
    needs_value = field.has_factory and bool(value.types) and {"array", "object"}.isdisjoint(value.types)
    return replace(value, name=field.stored, is_required=field.is_required or needs_value, other_names=other_names)


def _of_shape(shape: Shape, levels: int) -> FieldOutline:
    """Describe the values of an annotation, and so many levels of their parts."""
    with suppress(Refused, NameError):  # an annotation that cannot be resolved matters only if it has a value
        types = tuple(dict.fromkeys(name for option in shape.options for name in _types(*option)))
        if not types or shape.allows(object) or any(map(converts_objects, shape.models)):
            return _ANYTHING
        value = FieldOutline("", () if "" in types else types, allows_none=shape.allows_none, choices=_choices(shape))
        if len(shape.options) > 1 and not value.choices:
            options = (Shape(GenericAlias(kind, arguments) if arguments else kind) for kind, arguments in shape.options)
            return replace(value, alternatives=tuple(_of_shape(one, levels) for one in options))
        kind, arguments = shape.options[0]
        if types not in (("array",), ("object",)):
            is_described = value.choices or kind is Literal or (kind in _TYPES and kind is not Decimal)
            return value if is_described else replace(value, class_name=kind.__name__)
        if levels == 1:
            return replace(value, class_name=kind.__name__) if shape.models or arguments[-1:] not in _FREE else value
        if kind is tuple and arguments and ... not in arguments:
            return replace(value, positions=tuple(_of_shape(Shape(one), levels - 1) for one in arguments))
        if shape.models:
            optional = getattr(kind, "__optional_keys__", ())  # of a TypedDict
            fields = _fields(fields_in(shape.models[0]), levels - 1)
            fields = tuple(replace(one, is_required=False) if one.name in optional else one for one in fields)
            return replace(value, fields=fields, forbids_other_fields=shapes.extra_of(kind) == "forbid")
        parts = (_of_shape(one, levels - 1) for one in (shape.items, shape.keys, shape.entries))
        items, keys, entries = (None if one is _ANYTHING else one for one in parts)
        return replace(value, items=items, keys=keys, entries=entries)
    return _ANYTHING


def _types(kind: Any, arguments: tuple[Any, ...]) -> list[str]:
    """Name the types of one alternative of an annotation. "" stands for an unknown one."""
    if kind is Literal or isinstance(kind, EnumType):
        choices: Iterable[Any] = kind if isinstance(kind, EnumType) else arguments
        return [_TYPES.get(type(_value(one)), "") for one in choices if one is not None]
    if not isinstance(kind, type) or kind in _TYPES:
        return [_TYPES.get(kind, "")]
    if has_fields(kind) or issubclass(kind, Mapping):
        return ["object"]
    is_text = is_stored_as_text(kind) or kind.__name__ == "SecretStr"
    return ["text" if is_text else "array" if is_array(kind) else ""]


def _choices(shape: Shape) -> tuple[Any, ...]:
    """List the stored values of a shape that has only literals and enums with fixed members."""
    is_closed = all(kind is Literal or _has_fixed_members(kind) for kind, _ in shape.options)
    values = tuple(_value(one) for one in shape.choices if one is not None)
    return values if is_closed and all(type(one) in _CHOICES for one in values) else ()


def _has_fixed_members(kind: Any) -> bool:
    is_enum = issubclass(kind, Enum) and not issubclass(kind, Flag)
    return is_enum and kind._missing_.__qualname__ == Enum._missing_.__qualname__


def _value(choice: Any) -> Any:
    return choice.value if isinstance(choice, Enum) else choice
