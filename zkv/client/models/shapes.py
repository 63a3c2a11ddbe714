"""Reads annotations: which fields a model has, under which names they are stored, and what lies at a path."""

import dataclasses
from collections.abc import Callable, Collection, Iterator, Mapping
from datetime import date, datetime
from enum import Enum
from functools import cached_property, lru_cache, partial
from types import NoneType, UnionType
from typing import Annotated, Any, Final, Literal, NamedTuple, TypeVar, Union, get_args, get_origin, get_type_hints

import msgspec
from bson import ObjectId

from zkv.client.models.libraries import schema_of
from zkv.core.client.codecs.annotations import annotations_of
from zkv.core.client.codecs.extra_items import extra_type
from zkv.core.client.codecs.validation import ALIAS_TARGETS

# These classes of pydantic only stand in annotations. Their values are ordinary dates and datetimes.
_MARKERS: Final = {
    **dict.fromkeys(("PastDate", "FutureDate"), date),
    **dict.fromkeys(("PastDatetime", "FutureDatetime"), datetime),
    **{
        name: Annotated[datetime, msgspec.Meta(tz=name == "AwareDatetime")]
        for name in ("AwareDatetime", "NaiveDatetime")
    },
}
_EMPTY: Final = (list, dict, set)  # as default factories, they run no code of the user


class Refused(ValueError):
    """A value or path does not fit the model. `advice` names the way out."""

    def __init__(self, what: str, advice: str) -> None:
        super().__init__(what)
        self.advice = advice


class Field(NamedTuple):
    """A field with its names in Python, in the document, and in the input of the library that builds the model.

    - `is_constant`: the default is a value, or the class of an empty container.
    - `makers`: the factory of the default, which pydantic can give the other fields, and the validators that get it.
    - `other_names`: the library also accepts the field under these. A read refuses a document that has one.
    - `converts`: a validator gets the stored value, so a read may accept any type.
    - `has_derived_default`: a validator or other fields decide what a read makes of the missing field.
    """

    name: str
    stored: str
    argument: str
    shape: "Shape"
    default: Callable[[], Any] | None = None
    is_constant: bool = False
    makers: tuple[Callable[..., Any], ...] = ()
    other_names: tuple[str, ...] = ()
    converts: bool = False
    has_derived_default: bool = False

    @property
    def names(self) -> tuple[str, ...]:
        """The names under which a document can have the field until a migration has settled them."""
        return self.stored, *self.other_names

    @property
    def is_required(self) -> bool:
        """Whether the model has no value for the field if a document lacks it."""
        return self.default is None and not self.has_derived_default

    @property
    def has_factory(self) -> bool:
        """Whether a function without arguments makes the default."""
        return self.default is not None and not self.is_constant


class Shape:
    """What one or several annotations allow. It reads them at its first use, so a model can refer to itself."""

    def __init__(self, *annotations: Any) -> None:
        self.annotations = annotations

    @cached_property
    def options(self) -> list[tuple[Any, tuple[Any, ...]]]:
        """The class and type arguments of each alternative, except None."""
        return [one for annotation in self.annotations for one in _options(annotation) if one[0] is not NoneType]

    @cached_property
    def only(self) -> Any:
        """The class of all values but None, or `object` if there are several."""
        kinds = {kind for kind, _ in self.options}
        return kinds.pop() if len(kinds) == 1 and Literal not in kinds else object

    @cached_property
    def models(self) -> list[Any]:
        """The alternatives that have named fields. A generic one has its type arguments."""
        return [kind[arguments] if arguments else kind for kind, arguments in self.options if has_fields(kind)]

    @cached_property
    def computed(self) -> set[str]:
        """The names that a dump of a pydantic model has besides its fields."""
        names = {name for kind in self.models if is_pydantic(kind) for name in schema_of(kind).computed}
        return names - {name for kind in self.models for one in fields_in(kind) for name in (one.name, one.stored)}

    @cached_property
    def choices(self) -> list[Any]:
        """The values of the enums and literals among the alternatives."""
        literals = [one for kind, arguments in self.options if kind is Literal for one in arguments]
        return literals + [one for kind, _ in self.options if _extends(kind, Enum) for one in kind]

    @cached_property
    def items(self) -> "Shape":
        """The shape of the items of an array. It has no options if the value is no array."""
        arrays = [arguments for kind, arguments in self.options if kind is object or is_array(kind)]
        return _distinct([one for arguments in arrays for one in arguments or [Any] if one is not ...])

    @cached_property
    def entries(self) -> "Shape":
        """The shape of the values under free keys. It has no options if only declared fields exist."""
        found = []
        for kind, arguments in self.options:
            if kind is object or getattr(kind, "model_config", {}).get("extra") == "allow":
                found.append(Any)
            elif extra := extra_type(kind):
                found.append(extra)
            elif _extends(kind, Mapping) and not has_fields(kind):
                found.append(arguments[1] if len(arguments) == 2 else Any)
        return _distinct(found)

    @cached_property
    def may_be_dict(self) -> bool:
        """Whether an alternative is a dict with free keys, and not a model that only allows further fields."""
        return any(kind is object or (_extends(kind, Mapping) and not has_fields(kind)) for kind, _ in self.options)

    @cached_property
    def keys(self) -> "Shape":
        """The shape of the keys of a dict, if its annotation has one."""
        return Shape(*(found[0] for kind, found in self.options if _extends(kind, Mapping) and found))

    @cached_property
    def allows_none(self) -> bool:
        """Whether None is an alternative."""
        kinds = [kind for annotation in self.annotations for kind, _ in _options(annotation)]
        return NoneType in kinds or object in kinds or None in self.choices

    @cached_property
    def stored_as_given(self) -> frozenset[object]:
        """The classes of the values that a write takes as they are."""
        return frozenset(
            (bool, NoneType, self.only) if self.only in (str, float, bytes, ObjectId) else (bool, NoneType)
        )

    @cached_property
    def _kinds(self) -> frozenset[Any]:
        return frozenset(kind for kind, _ in self.options)

    def allows(self, kind: type) -> bool:
        """Whether exactly this class is an alternative."""
        return kind in self._kinds

    def has_text(self, text: str) -> bool:
        """Whether its only type, or that of its items, is `str` or a choice of texts that has this one."""
        return self._texts is None or text in self._texts

    @cached_property
    def _texts(self) -> frozenset[str] | None:
        shape = self.items if self.only is list else self
        if len(self.options) != 1 or len(shape.options) != 1:
            return frozenset()
        values = [one.value if isinstance(one, Enum) else one for one in shape.choices]
        return None if shape.only is str else frozenset(one for one in values if type(one) is str)

    def is_naive(self, by_default: bool) -> bool:
        """Whether its datetimes lack a zone. A type such as `NaiveDatetime` decides that, and else the collection."""
        return by_default if self._has_zone is None else not self._has_zone

    @cached_property
    def _has_zone(self) -> bool | None:
        found = {next(iter(arguments), None) for kind, arguments in self.options if kind is datetime}
        return found.pop() if len(found) == 1 else None

    def item(self, index: int) -> "Shape":
        """Return the shape at one position of an array. Those of a tuple can differ."""
        if issubclass(self.only, tuple) and len(self.options) == 1:
            arguments = self.options[0][1]
            if index < len(arguments) and ... not in arguments:
                return Shape(arguments[index])
        return self.items

    def part(self, name: str) -> "tuple[str, Shape] | None":
        """Return the stored name and shape of one step of a path, or None. As in MongoDB, a step enters arrays."""
        if self.items.options and (name.isdecimal() or name.startswith("$")):
            return name, self.item(int(name)) if name.isdecimal() else self.items
        return self.field(name) or self.items.field(name)

    def field(self, name: str) -> "tuple[str, Shape] | None":
        """Return the stored name and shape of a field or key, or None. A name in Python comes before an alias."""
        fields = [one for kind in self.models for one in fields_in(kind)]
        found = [one for one in fields if one.name == name] or [one for one in fields if one.stored == name]
        if not found:
            return (name, self.entries) if self.entries.options else None
        if len(found) == 1:
            return found[0].stored, found[0].shape
        if any(one.stored != found[0].stored for one in found):
            raise Refused(f"the models of a union store `{name}` under different names", "use the collection's `raw`")
        return found[0].stored, Shape(*(annotation for one in found for annotation in one.shape.annotations))


ANY: Final = Shape(Any)


def class_of(kind: Any) -> Any:
    """Return a class without its type arguments."""
    return kind if isinstance(kind, type) else get_origin(kind)


def has_fields(kind: object) -> bool:
    """Whether this is the class of a model or of a TypedDict."""
    return is_model(kind) or hasattr(kind, "__required_keys__")


def is_pydantic(kind: object) -> bool:
    """Whether this is the class of a pydantic model or of a pydantic dataclass."""
    return hasattr(class_of(kind), "__pydantic_fields__")


def is_model(kind: object) -> bool:
    """Whether this is the class of a pydantic model, a dataclass or a Struct."""
    return is_pydantic(kind) or dataclasses.is_dataclass(class_of(kind)) or _extends(class_of(kind), msgspec.Struct)


def is_root_model(kind: object) -> bool:
    """Whether this is a pydantic RootModel, which is stored as its only value."""
    return bool(getattr(kind, "__pydantic_root_model__", False))


def is_url(kind: object) -> bool:
    """Whether this is one of pydantic's classes of URLs, which have no public base in common."""
    return hasattr(kind, "unicode_string")


def extra_of(kind: Any) -> str:
    """Return what a model does with undeclared fields: "ignore", "allow" or "forbid"."""
    if issubclass(kind := class_of(kind), msgspec.Struct):
        return "forbid" if kind.__struct_config__.forbid_unknown_fields else "ignore"
    return "allow" if extra_type(kind) else getattr(kind, "model_config", {}).get("extra") or "ignore"


def has_hooks(kind: Any) -> bool:
    """Whether a model has code that can set any of its fields at a read."""
    if is_pydantic(kind := class_of(kind)) and (
        kind.__pydantic_decorators__.model_validators or converts_objects(kind)
    ):
        return True
    if getattr(kind, "__pydantic_post_init__", None):  # pydantic also sets it for private attributes
        return bool(kind.model_post_init.__name__ != "init_private_attributes")
    return hasattr(kind, "__post_init__")


def converts_objects(kind: Any) -> bool:
    """Whether a validator gets the whole stored object, so a read may accept any names and types."""
    return is_pydantic(kind) and not is_root_model(kind) and schema_of(kind).converts


def _fields(kind: Any) -> list[Field]:
    """List the fields of a model, whose shapes have its type arguments, and those that it gives to its bases."""
    fields = _declared_fields(own := class_of(kind))
    for base, bound in _bindings(own, get_args(kind)):
        names = annotations_of(base).keys() if bound else ()
        fields = [
            one._replace(shape=Shape(*(_bound(hint, bound) for hint in one.shape.annotations)))
            if one.name in names
            else one
            for one in fields
        ]
    return fields


def _bindings(kind: Any, arguments: tuple[Any, ...]) -> Iterator[tuple[type, dict[Any, Any]]]:
    """Yield a class and its bases, each with the types for its parameters."""
    bound = dict(zip(getattr(kind, "__parameters__", ()), arguments, strict=False))
    yield kind, bound
    for base in vars(kind).get("__orig_bases__", kind.__bases__):
        if has_fields(class_of(base)):
            yield from _bindings(class_of(base), tuple(_bound(one, bound) for one in get_args(base)))


def _bound(hint: Any, bound: Mapping[Any, Any]) -> Any:
    """Return an annotation with the types in place of its type parameters."""
    if isinstance(hint, TypeVar):
        return bound.get(hint, hint)
    of_pydantic = getattr(hint, "__pydantic_generic_metadata__", {}).get("parameters", ())
    parameters = getattr(hint, "__parameters__", ()) if get_origin(hint) else of_pydantic
    return hint[tuple(bound.get(one, one) for one in parameters)] if parameters and bound else hint


def _declared_fields(kind: Any) -> list[Field]:
    if is_pydantic(kind):
        if hasattr(kind, "model_rebuild"):
            kind.model_rebuild()  # resolves the names of classes that were defined after it
        fields = [_pydantic_field(kind, name, info) for name, info in kind.__pydantic_fields__.items()]
        if len({one.stored for one in fields}) < len(fields):
            raise Refused(f"two fields of {kind.__name__} would be stored under one name", "change the alias of one")
        return [_beside(one, fields, schema_of(kind).lookups(one.name)) for one in fields]
    if issubclass(kind, msgspec.Struct):
        if kind.__struct_config__.array_like:
            raise Refused(f"{kind.__name__} is an array, and documents have named fields", "remove its `array_like`")
        fields = [
            Field(one.name, one.encode_name, one.encode_name, Shape(one.type), *_default(one, msgspec.NODEFAULT))
            for one in msgspec.structs.fields(kind)
        ]
        tag, name = kind.__struct_config__.tag, kind.__struct_config__.tag_field
        return fields if name is None else [Field(name, name, name, Shape(Literal[tag]), lambda: tag, True), *fields]
    hints = get_type_hints(kind)
    if dataclasses.is_dataclass(kind):
        return [
            Field(one.name, one.name, one.name, Shape(hints[one.name]), *_default(one, dataclasses.MISSING))
            for one in dataclasses.fields(kind)
        ]
    return [Field(name, name, name, Shape(hint)) for name, hint in hints.items()]  # of a TypedDict


fields_in: Final[Callable[[Any], list[Field]]] = lru_cache(1_024)(_fields)


def _pydantic_field(kind: Any, name: str, info: Any) -> Field:
    has_default = not info.is_required() and not info.default_factory_takes_validated_data
    default = partial(info.get_default, call_default_factory=True) if has_default else None
    is_constant = has_default and info.default_factory in (None, *_EMPTY)
    is_ordered = any(getattr(one, "union_mode", "") == "left_to_right" for one in info.metadata)
    shape = Shape(*get_args(info.annotation)) if is_ordered else Shape(info.annotation)  # see `text_forms`
    stored = info.serialization_alias or name
    sought = [path[0] for path in schema_of(kind).lookups(name) if not path[1:]] or [name]
    schema = schema_of(kind).field(name)
    makers = tuple(filter(None, (info.default_factory, *schema.validators_of_default)))
    field = Field(name, stored, stored if stored in sought else sought[0], shape, default, is_constant, makers)
    taken = {"_id", *(one.serialization_alias or own for own, one in kind.__pydantic_fields__.items())}
    taken |= kind.__pydantic_fields__.keys() - {name}
    aliases = getattr(info.validation_alias, "choices", [info.validation_alias])
    others = dict.fromkeys(one for one in (name, *aliases) if isinstance(one, str) and one not in taken)
    is_derived = not info.is_required() and (not has_default or schema.validates_default)
    return field._replace(other_names=tuple(others), converts=schema.converts, has_derived_default=is_derived)


def _beside(field: Field, fields: list[Field], lookups: list[list[Any]]) -> Field:
    """Consider the other fields of a model, and the nested values, that pydantic can take for this field."""
    taken = {one.argument for one in fields if one is not field}
    for path in lookups:
        if path[0] in taken:
            what = f"pydantic would read `{field.name}` from `{path[0]}`, which is another field"
            raise Refused(what, f'give it `validation_alias=AliasChoices("{field.stored}", ...)`')
        if path == [field.argument]:
            break
    return field._replace(has_derived_default=True) if any(one[1:] or one[0] in taken for one in lookups) else field


def _default(field: Any, missing: object) -> tuple[Any, bool, Any]:
    """Return the `default`, `is_constant` and `makers` of a `Field`."""
    if field.default_factory is not missing:
        return field.default_factory, field.default_factory in _EMPTY, (field.default_factory,)
    has_default = field.default is not missing and field.default is not msgspec.UNSET
    return (lambda: field.default) if has_default else None, has_default, ()


def _distinct(annotations: list[Any]) -> Shape:
    """Return a shape with each annotation once. Otherwise that of a type that contains itself grows at each level."""
    return Shape(*(one for place, one in enumerate(annotations) if one not in annotations[:place]))


def alias_target(annotation: Any) -> Any:
    """Return what an alias or a NewType stands for, with its type arguments. Any other annotation gives None."""
    kind = get_origin(annotation) or annotation
    target = next((getattr(kind, name) or NoneType for name in ALIAS_TARGETS if hasattr(kind, name)), None)
    bound = dict(zip(getattr(kind, "__type_params__", ()), get_args(annotation), strict=False))
    return target and _bound(target, bound)


def _options(annotation: Any) -> Iterator[tuple[Any, tuple[Any, ...]]]:
    kind, arguments = get_origin(annotation) or annotation, get_args(annotation)
    if kind in (Union, UnionType):
        for one in arguments:
            yield from _options(one)
    elif kind is Annotated and arguments[0] is datetime:  # its argument says whether it has a zone
        yield datetime, tuple(one.tz for one in arguments[1:] if isinstance(one, msgspec.Meta))
    elif kind is Annotated or (kind is Final and arguments):
        yield from _options(arguments[0])
    elif target := alias_target(annotation):
        yield from _options(target)
    elif isinstance(kind, TypeVar):
        for one in kind.__constraints__ or [kind.__bound__ or Any]:
            yield from _options(one)
    elif is_root_model(kind):
        yield from fields_in(kind)[0].shape.options
    elif _extends(kind, tuple) and hasattr(kind, "_fields"):
        yield kind, tuple(_bound(one, next(_bindings(kind, arguments))[1]) for one in get_type_hints(kind).values())
    elif getattr(kind, "__module__", "") == "pydantic.types" and kind.__name__ == "Secret" and arguments:
        yield from _options(arguments[0])
    elif getattr(kind, "__module__", "") == "pydantic.types" and kind.__name__ in _MARKERS:
        yield from _options(_MARKERS[kind.__name__])
    elif kind is None:
        yield NoneType, ()
    elif kind is not msgspec.UnsetType:
        is_known = kind is Literal or (isinstance(kind, type) and kind is not Any)
        yield (kind, arguments) if is_known else (object, ())


def _extends(kind: object, base: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, base)


def is_array(kind: object) -> bool:
    """Whether values of this class are stored as arrays."""
    return _extends(kind, Collection) and not _extends(kind, str | bytes | bytearray | Mapping | Enum)
