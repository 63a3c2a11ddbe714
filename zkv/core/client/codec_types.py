"""Types as codecs: pydantic converts those that contain one of its models, and msgspec all others.

pydantic is no dependency. It is imported only for a type that the program has made with it.
"""

import dataclasses
import inspect
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Annotated, Any, Final, TypeAlias, get_args, get_origin, get_type_hints

import msgspec
import msgspec.inspect

Functions: TypeAlias = tuple[Callable[[Any], bytes], Callable[[bytes], Any]]  # encode, decode
_JSON_CLASSES: Final = (dict, list, str, int, float)
_ALIAS_TARGETS: Final = ("__value__", "__supertype__")  # of a `type` statement, and of a NewType


def is_type(codec: object) -> bool:
    """Whether this is a class, a form such as `list[int]`, or an alias of one."""
    is_alias = any(hasattr(codec, name) for name in _ALIAS_TARGETS)
    return isinstance(codec, type) or get_origin(codec) is not None or is_alias


def json_functions(kind: Any) -> Functions:
    """Return the conversions of a type to JSON and back. Raises TypeError or NameError if there are none."""
    if any(hasattr(part, "__get_pydantic_core_schema__") for part in _reachable(kind, _inner_types)):
        return _pydantic_functions(kind)
    for part in _reachable(msgspec.inspect.type_info(kind), _required_parts):
        if isinstance(part, msgspec.inspect.CustomType) and not any(issubclass(one, part.cls) for one in _JSON_CLASSES):
            raise TypeError(f"JSON cannot be decoded as {part.cls.__name__}")
    return msgspec.json.encode, msgspec.json.Decoder(kind).decode


def _pydantic_functions(kind: Any) -> Functions:
    """Fields are stored under their names, because a field's aliases for writing and reading can differ."""
    pydantic = import_module("pydantic")
    if "by_name" not in inspect.signature(pydantic.TypeAdapter.validate_json).parameters:
        raise TypeError(f"it needs pydantic 2.11 or later, not {pydantic.VERSION}")
    if pydantic.BaseModel in _reachable(kind, _inner_types):
        raise TypeError("BaseModel itself has no fields")
    try:
        adapter = pydantic.TypeAdapter(kind)
        adapter.rebuild()  # otherwise an undefined name fails only at the first value
    except pydantic.PydanticUserError as error:
        raise TypeError(error.message) from error

    def decode(data: bytes) -> Any:
        try:
            return adapter.validate_json(data, by_name=True)
        except pydantic.ValidationError as error:  # its text quotes the value, which can be large or private
            first = error.errors()[0]
            place = ".".join(["$", *map(str, first["loc"])])
            raise msgspec.ValidationError(f"{first['msg']} - at `{place}`") from error

    return partial(adapter.dump_json, by_alias=False, round_trip=True, warnings=False), decode


def _reachable(first: object, parts_of: Callable[[Any], Iterable[object]]) -> Iterator[object]:
    """Yield `first` and its parts at all depths, each once, also if a type refers to itself."""
    seen, pending = {id(first): first}, [first]
    while pending:
        yield (one := pending.pop())
        new = {id(part): part for part in parts_of(one) if id(part) not in seen}
        seen |= new
        pending += new.values()


def _inner_types(kind: Any) -> Iterable[object]:
    if get_origin(kind) is Annotated:
        return get_args(kind)[:1]
    if get_origin(kind) is not None:
        return get_origin(kind), *get_args(kind)
    if isinstance(kind, type) and (dataclasses.is_dataclass(kind) or issubclass(kind, dict | tuple)):
        with suppress(NameError):  # msgspec reports the name if it needs it
            return get_type_hints(kind).values()
    return [getattr(kind, name) for name in _ALIAS_TARGETS if hasattr(kind, name)]


def _required_parts(info: object) -> Iterable[object]:
    """The parts of msgspec's description of a type. A field with a default is left out: values can do without it."""
    if isinstance(info, msgspec.inspect.Field):
        return [info.type] if info.required else []
    if isinstance(info, msgspec.inspect.Type):
        return msgspec.structs.astuple(info)
    return info if isinstance(info, tuple) else ()
