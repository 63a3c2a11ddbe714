"""Runs the checks that msgspec skips, because it makes objects without calling their classes.

These are the validators of pydantic's dataclasses, its constraints in annotations, and hand-written constructors.
A check can refuse a stored value, but does not change it.
"""

import dataclasses
import inspect
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Annotated, Any, Final, NewType, TypeAlias, get_args, get_origin, get_type_hints

import msgspec

from zkv.core.client.object_state import attributes_of, is_record

Check: TypeAlias = Callable[[Any], object]
ALIAS_TARGETS: Final = ("__value__", "__supertype__")  # of a `type` statement, and of a NewType


def validator_of(kind: Any) -> Check | None:
    """Return what checks a value that msgspec has decoded as this type, or None if nothing is left to check.

    It raises msgspec.ValidationError.
    """
    classes = [part for part in reachable(kind, declared_parts) if _has_fields(part)]
    return _validator({one: list(_checks(one)) for one in classes}, _constraints(kind))


def constructors_of(kind: Any) -> Check | None:
    """As `validator_of`, for a value from pydantic, which skips only the constructors of plain dataclasses."""
    checks: dict[Any, list[Check]] = {part: [] for part in reachable(kind, _pydantic_parts) if _has_fields(part)}
    for one, own in checks.items():
        if dataclasses.is_dataclass(one) and not hasattr(one, "__pydantic_fields__"):
            own.extend(_constructor_checks(one))
    return _validator(checks, None)


def _pydantic_parts(kind: Any) -> Iterable[object]:
    fields = getattr(kind, "__pydantic_fields__", None)
    return declared_parts(kind) if fields is None else [field.annotation for field in fields.values()]


def _validator(checks: dict[Any, list[Check]], whole: Check | None) -> Check | None:
    if whole is None and not any(checks.values()):
        return None

    def objects_in(value: Any) -> Iterable[object]:
        if isinstance(value, dict):
            return value.values()
        if isinstance(value, list | tuple | set | frozenset):
            return value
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


def validation_error(error: Any) -> msgspec.ValidationError:
    """Convert the error of a check. The text of pydantic's quotes the value, which can be large or private."""
    if not type(error).__module__.startswith("pydantic_core") or not hasattr(error, "errors"):
        return msgspec.ValidationError(str(error))
    first = error.errors()[0]
    place = ".".join(["$", *map(str, first["loc"])])
    return msgspec.ValidationError(f"{first['msg']} - at `{place}`")


def open_adapter(kind: Any) -> Any:
    """Return pydantic's adapter for a type that may contain classes which pydantic does not know."""
    new_type: Any = NewType  # pydantic takes no configuration together with a class
    return import_module("pydantic").TypeAdapter(new_type("Value", kind), config={"arbitrary_types_allowed": True})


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
    return _hints(kind).values() if _has_fields(kind) else _arguments(kind)


def _arguments(kind: Any) -> Iterable[object]:
    if get_origin(kind) is not None:
        return get_origin(kind), *get_args(kind)
    if isinstance(kind, type) and issubclass(kind, dict):  # the values of a TypedDict do not know their class
        return _hints(kind).values()
    return [getattr(kind, name) for name in ALIAS_TARGETS if hasattr(kind, name)]


def _has_fields(kind: object) -> bool:
    return isinstance(kind, type) and (is_record(kind) or hasattr(kind, "_fields"))


def _hints(kind: type) -> dict[str, Any]:
    with suppress(NameError):  # msgspec reports the name if it needs it
        return get_type_hints(kind, include_extras=True)
    return {}


def _checks(kind: Any) -> Iterator[Check]:
    if dataclasses.is_dataclass(kind) and "__pydantic_validator__" in vars(kind):
        yield _check_pydantic_dataclass
        return
    for name, hint in _hints(kind).items():
        if check := _constraints(hint):
            yield partial(_check_field, name, check)
    yield from _constructor_checks(kind)


def _constructor_checks(kind: Any) -> Iterator[Check]:
    hints = _hints(kind)
    if _has_own_constructor(kind) and (names := list(inspect.signature(kind).parameters)) and hints.keys() >= {*names}:
        yield lambda value: type(value)(**{name: getattr(value, name) for name in names})


def _check_field(name: str, check: Check, value: object) -> None:
    check(getattr(value, name))


def _check_pydantic_dataclass(value: Any) -> None:
    fields = {name: getattr(value, name) for name, one in value.__pydantic_fields__.items() if one.init is not False}
    # msgspec takes `Field(...)` itself for the default of an absent field.
    stored = {name: part for name, part in fields.items() if type(part).__module__ != "pydantic.fields"}
    arguments = import_module("pydantic_core").ArgsKwargs((), stored)
    checked = value.__pydantic_validator__.validate_python(arguments, strict=False, by_alias=False, by_name=True)
    for name in fields.keys() - stored.keys():
        object.__setattr__(value, name, getattr(checked, name))


def _has_own_constructor(kind: Any) -> bool:
    """Generated methods are compiled outside a class body, so their code has no class in its name."""
    owners = {one.__qualname__ for one in kind.__mro__}
    methods = filter(inspect.isfunction, (kind.__init__, kind.__new__, kind.__setattr__))
    return any(one.__code__.co_qualname.rpartition(".")[0] in owners for one in methods)


def _constraints(hint: Any) -> Check | None:
    """Return the check of an annotation such as `list[PositiveInt]`. The classes in it have their own checks."""
    notes = [note for part in reachable(hint, _arguments) if get_origin(part) is Annotated for note in get_args(part)]
    if not any(type(note).__module__.partition(".")[0] in ("pydantic", "annotated_types") for note in notes):
        return None
    try:
        pydantic = import_module("pydantic")
    except ImportError:  # annotated_types alone checks nothing
        return None
    try:
        adapter = open_adapter(hint)
    except pydantic.PydanticUserError as error:
        raise TypeError(error.message) from error
    return partial(adapter.validate_python, by_name=True)
