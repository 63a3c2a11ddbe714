"""Runs the checks of pydantic that msgspec skips: those of its dataclasses, and its constraints in annotations.

A check can refuse a stored value, but does not change it. Stored fields are already converted. So no constructor runs,
and no validator that takes raw input.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from copy import copy
from functools import partial
from importlib import import_module
from inspect import signature
from typing import Annotated, Any, Final, NewType, TypeAlias, TypeAliasType, get_args, get_origin, get_type_hints

import msgspec

from zkv.core.client.codecs.extra_items import extra_type
from zkv.core.client.codecs.object_state import CONTAINERS, attributes_of, is_record, items_in

Check: TypeAlias = Callable[[Any], object]
ALIAS_TARGETS: Final = ("__value__", "__supertype__")  # of a `type` statement, and of a NewType
_TAKING_RAW_INPUT: Final = ("BeforeValidator", "WrapValidator", "PlainValidator", "Json", "SkipValidation")


def validator_of(kind: Any) -> Check | None:
    """Return what checks a value that msgspec has decoded as this type, or None if nothing is left to check.

    It raises msgspec.ValidationError. This function raises TypeError for a constraint that it could not check.
    """
    require_checked_constraints(kind)
    classes = [part for part in reachable(kind, declared_parts) if _has_fields(part)]
    checks, whole = {one: list(_checks(one)) for one in classes}, _constraints(kind)
    if whole is None and not any(checks.values()):
        return None

    def objects_in(value: Any) -> Iterable[object]:
        if isinstance(value, CONTAINERS):
            return items_in(value)
        return attributes_of(value).values() if type(value) in checks else ()

    def validate(value: object) -> None:
        try:
            if whole is not None:
                whole(value)
            for part in reachable(value, objects_in):
                for check in checks.get(type(part), ()):
                    check(part)
        except (ValueError, TypeError) as error:
            raise validation_error(error) from error

    return validate


def require_checked_constraints(kind: Any) -> None:
    """Raise TypeError for a constraint in a type argument that is omitted, or that can reach a generic class.

    The checks of fields belong to a class, which does not know its arguments.
    """
    for part in reachable(kind, _written_parts):
        origin = get_origin(part) or part
        in_alias = reachable(origin, arguments_of) if isinstance(origin, TypeAliasType) else ()
        if any(map(_has_constraints, _implied_arguments(origin, len(get_args(part))))):
            what = f"a constraint in the default or bound of a type argument of {origin.__name__} is not checked"
            raise TypeError(f"{what}: give that argument")
        for generic in [origin, *[get_origin(one) for one in in_alias if getattr(one, "__parameters__", ())]]:
            if _has_fields(generic) and any(map(_has_constraints, get_args(part))):
                what = f"a constraint in a type argument of {generic.__name__} is not checked"
                raise TypeError(f"{what}: put it on a field")


def _written_parts(kind: Any) -> list[object]:
    """The arguments, fields and bases of a type. `Box` is no part of `Box[int]`, because it would lack its argument."""
    origin = get_origin(kind) or kind
    return [*get_args(kind), *declared_parts(origin), *getattr(origin, "__orig_bases__", ())]


def _implied_arguments(generic: Any, given: int) -> list[object]:
    """The defaults, bounds and choices of the type parameters after the `given` ones. pydantic checks its own."""
    implied: list[object] = []
    parameters = () if hasattr(generic, "__pydantic_validator__") else getattr(generic, "__parameters__", ())
    for parameter in parameters[given:] if isinstance(parameters, tuple) else ():  # `Union` has a descriptor there
        with suppress(NameError, AttributeError):  # it is only for type checkers, or no TypeVar
            implied += [parameter.__default__, parameter.__bound__, *parameter.__constraints__]
    return implied


def validation_error(error: Any) -> msgspec.ValidationError:
    """Convert the error of a check. The text of pydantic's quotes the value, which can be large or private."""
    if not type(error).__module__.startswith("pydantic_core") or not hasattr(error, "errors"):
        return msgspec.ValidationError(str(error))
    first = error.errors()[0]
    place = ".".join(["$", *map(str, first["loc"])])
    return msgspec.ValidationError(f"{first['msg']} - at `{place}`")


def open_adapter(kind: Any, **config: object) -> Any:
    """Return pydantic's adapter for a type that may contain classes which pydantic does not know."""
    new_type: Any = NewType  # pydantic takes no configuration together with a class
    config["arbitrary_types_allowed"] = True
    return import_module("pydantic").TypeAdapter(new_type("Value", kind), config=config)


def reachable(first: object, parts_of: Callable[[Any], Iterable[object]]) -> Iterator[Any]:
    """Yield `first` and its parts at all depths, each once, also if a type refers to itself."""
    seen, pending = {id(first): first}, [first]
    while pending:
        yield (one := pending.pop())
        new = {id(part): part for part in parts_of(one) if id(part) not in seen}
        seen |= new
        pending += new.values()


def declared_parts(kind: Any) -> Iterable[object]:
    """The types of a class's fields, or the arguments of a form such as `list[int]`."""
    return field_types(kind).values() if _has_fields(kind) else arguments_of(kind)


def arguments_of(kind: Any) -> Iterable[object]:
    """The types that an annotation is made of, also through an alias. The fields of a model are not among them."""
    if get_origin(kind) is not None:
        return get_origin(kind), *get_args(kind)
    if isinstance(kind, type) and issubclass(kind, dict):  # the values of a TypedDict do not know their class
        return *field_types(kind).values(), *filter(None, [extra_type(kind)])
    return [getattr(kind, name) for name in ALIAS_TARGETS if hasattr(kind, name)]


def has_extra_items(kind: Any) -> bool:
    """Whether a type contains a TypedDict with `extra_items`."""
    return any(map(extra_type, reachable(kind, declared_parts)))


def _has_fields(kind: object) -> bool:
    return isinstance(kind, type) and (is_record(kind) or hasattr(kind, "_fields"))


def field_types(kind: type) -> dict[str, Any]:
    """Return the annotations of a class by name, or none if one cannot be evaluated."""
    with suppress(NameError):  # msgspec reports the name if it needs it
        return get_type_hints(kind, include_extras=True)
    return {}


def _checks(kind: Any) -> Iterator[Check]:
    if hasattr(kind, "__dataclass_fields__") and "__pydantic_validator__" in vars(kind):
        yield _dataclass_check(kind)
        return
    for name, hint in field_types(kind).items():
        if check := _constraints(hint):
            yield partial(_check_field, name, check, getattr(signature(kind).parameters.get(name), "default", None))


def _check_field(name: str, check: Check, default: object, value: object) -> None:
    if getattr(value, name) != default:
        check(getattr(value, name))


def _dataclass_check(kind: Any) -> Check:
    """Return the check of a pydantic dataclass. Its own validator would make a new instance from raw input."""
    import_module("pydantic.dataclasses").rebuild_dataclass(kind, raise_errors=False)  # resolves later classes
    pydantic = import_module("pydantic")
    after, decorators = pydantic.AfterValidator, kind.__pydantic_decorators__
    functions, limits, config = dict[str, Any](), dict[str, Any](), getattr(kind, "__pydantic_config__", {})
    fields = {name: field for name, field in kind.__pydantic_fields__.items() if field.init is not False}
    for name, field in fields.items():
        own = [one for one in decorators.field_validators.values() if {name, "*"} & {*one.info.fields}]
        notes = [*field.metadata, *(after(one.func) for one in own if one.info.mode == "after")]
        if any(one.info.mode in ("plain", "wrap") for one in own) or _converts(Annotated[field.annotation, 0, *notes]):
            functions[name] = limits[name] = Any
            continue
        skip = None if field.is_required() else pydantic.WrapValidator(partial(_unless_default, field))
        functions[name] = Annotated[field.annotation, *(one for one in notes if type(one) is after), skip]
        limits[name] = Annotated[field.annotation, *(one for one in notes if type(one) is not after), skip]
    typed_dict = partial(import_module("typing").TypedDict, "Fields", total=False)
    of_fields, of_limits = open_adapter(typed_dict(functions), **config), open_adapter(typed_dict(limits), **config)
    last = [after(one.func) for one in decorators.model_validators.values() if one.info.mode == "after"]
    of_whole = open_adapter(Annotated[Any, None, *last])
    has_validators = last or any(type(note) is after for hint in functions.values() for note in get_args(hint))

    def check(value: Any) -> None:
        stored: dict[str, Any] = {}
        for name, field in fields.items():
            if type(getattr(value, name)) is type(field):  # msgspec takes `Field(...)` itself for the default
                if field.is_required():
                    raise ValueError(f"Object missing required field `{name}`")
                object.__setattr__(value, name, field.get_default(call_default_factory=True, validated_data=stored))
            stored[name] = getattr(value, name)
        if has_validators:
            twin = copy(value)  # a validator may change what it gets
            for name, part in of_fields.validate_python(stored, strict=False, by_alias=False, by_name=True).items():
                object.__setattr__(twin, name, part)
            of_whole.validate_python(twin)
            # If a validator changes a field, the constraints describe its input, which is not stored.
            stored = {name: part for name, part in stored.items() if part == getattr(twin, name)}
        of_limits.validate_python(stored, strict=False, by_alias=False, by_name=True)

    return check


def _unless_default(field: Any, value: object, check: Check) -> object:
    """pydantic validates no default. A factory other than a built-in class must not run again."""
    default = field.default_factory() if field.default_factory in (list, dict, set, tuple, str, int) else field.default
    return copy(value) if value == default else check(value)


def _notes(hint: Any) -> list[object]:
    return [note for part in reachable(hint, arguments_of) if get_origin(part) is Annotated for note in get_args(part)]


def _converts(hint: Any) -> bool:
    """Whether the checks of an annotation are meant for raw input, or would make an instance again."""
    configs = [getattr(part, "__pydantic_config__", {}) for part in reachable(hint, arguments_of)]
    return any(config.get("revalidate_instances") == "always" for config in configs) or any(
        type(note).__name__ in _TAKING_RAW_INPUT or getattr(note, "to_upper", None) or getattr(note, "to_lower", None)
        for note in _notes(hint)
    )


def _has_constraints(hint: Any) -> bool:
    notes = [note for note in _notes(hint) if type(note).__name__ != "FieldInfo" or getattr(note, "metadata", None)]
    return any(type(note).__module__.partition(".")[0] in ("pydantic", "annotated_types") for note in notes)


def _constraints(hint: Any) -> Check | None:
    """Return the check of an annotation such as `list[PositiveInt]`. The classes in it have their own checks."""
    if _converts(hint) or not _has_constraints(hint):
        return None
    # annotated_types alone checks nothing, and pydantic does not know each type.
    with suppress(ImportError), suppress(import_module("pydantic").PydanticUserError):
        return partial(open_adapter(hint).validate_python, by_name=True)
    return None
