"""Types as codecs: pydantic converts those that contain one of its models, and msgspec all others.

pydantic is no dependency. It is imported only for a type that the program has made with it.
"""

from collections.abc import Callable, Iterable
from functools import partial
from importlib import import_module
from typing import Annotated, Any, Final, TypeAlias, get_args, get_origin

import msgspec
import msgspec.inspect

from zkv.core.client.codecs.extra_items import add_extra_items
from zkv.core.client.codecs.hooks import (
    ID_MARK,
    as_declared,
    as_marked,
    as_text,
    has_marked_ids,
    is_object_id,
    with_object_ids,
)
from zkv.core.client.codecs.validation import (
    ALIAS_TARGETS,
    declared_parts,
    has_extra_items,
    open_adapter,
    reachable,
    validation_error,
    validator_of,
)
from zkv.errors import InvalidRequest

Functions: TypeAlias = tuple[Callable[[Any], bytes], Callable[[bytes], Any]]  # encode, decode
_JSON_CLASSES: Final = (dict, list, str, int, float)


def is_type(codec: object) -> bool:
    """Whether this is a class, a form such as `list[int]`, or an alias of one."""
    is_alias = not {*ALIAS_TARGETS}.isdisjoint(dir(codec))  # `hasattr` would evaluate the alias
    return isinstance(codec, type) or get_origin(codec) is not None or is_alias


def needs_pydantic(kind: Any) -> bool:
    """Whether a type contains a model or another class that only pydantic converts."""
    return any(hasattr(part, "__get_pydantic_core_schema__") for part in reachable(kind, _inner_types))


def require_new_pydantic() -> None:
    """Raise InvalidRequest if the installed pydantic is too old. zkv does not depend on it, so pip checks nothing."""
    version = import_module("pydantic").VERSION
    if tuple(map(int, version.split(".")[:2])) < (2, 11):
        what = f"zkv needs pydantic 2.11 or later, not {version}"
        raise InvalidRequest(what, advice="add `pydantic>=2.11` to your requirements, and install it")


def json_functions(kind: Any, *, names_floats: bool = False) -> Functions:
    """Return the conversions of a type to JSON and back. Raises TypeError or NameError if there are none.

    With `names_floats`, pydantic writes infinity and NaN as texts, and not as null.
    """
    parts = list(reachable(kind, _inner_types))
    if needs_pydantic(kind):
        return _pydantic_functions(kind, parts, names_floats)
    try:
        return _msgspec_functions(kind)
    except TypeError:
        if not any(hasattr(part, "__pydantic_validator__") for part in parts):
            raise
    return _pydantic_functions(kind, parts, names_floats)  # a pydantic dataclass with a field that only pydantic knows


def _msgspec_functions(kind: Any) -> Functions:
    try:
        info = msgspec.inspect.type_info(kind)
    except RecursionError:
        raise TypeError("an alias that refers to itself works only inside a pydantic model") from None
    for part in reachable(info, _required_parts):
        if isinstance(part, msgspec.inspect.CustomType) and not (_is_open(part) or _has_hook(part.cls)):
            raise TypeError(f"JSON cannot be decoded as {part.cls.__name__}")
    has_extras = has_extra_items(kind)  # msgspec does not describe them, so they can be anything
    is_open = has_extras or any(map(_is_open, reachable(info, _all_parts)))
    encode = partial(msgspec.json.encode, enc_hook=as_marked if is_open else as_text)
    parse: Callable[[bytes], Any]
    parse, validate = msgspec.json.Decoder(kind, dec_hook=as_declared).decode, validator_of(kind)
    if has_extras:
        parse = partial(_with_extra_items, kind)

    def decode(data: bytes) -> Any:
        value = with_object_ids(parse(data)) if has_marked_ids(data) else parse(data)
        if validate is not None:
            validate(value)
        return value

    return encode, decode if is_open or validate else parse


def _with_extra_items(kind: Any, data: bytes) -> Any:
    value = msgspec.json.decode(data, type=kind, dec_hook=as_declared)
    add_extra_items(
        kind, value, msgspec.json.decode(data), lambda extra, one: _with_extra_items(extra, msgspec.json.encode(one))
    )
    return value


def _is_open(info: object) -> bool:
    """Whether this part of a type takes values of any class."""
    if isinstance(info, msgspec.inspect.CustomType):
        return any(issubclass(one, info.cls) for one in _JSON_CLASSES)
    return isinstance(info, msgspec.inspect.AnyType)


def _has_hook(kind: object) -> bool:
    return is_object_id(kind) or (isinstance(kind, type) and issubclass(kind, str))


def _pydantic_functions(kind: Any, parts: list[object], names_floats: bool) -> Functions:
    """Fields are stored under their names, because a field's aliases for writing and reading can differ."""
    require_new_pydantic()
    pydantic = import_module("pydantic")
    if pydantic.BaseModel in parts:
        raise TypeError("BaseModel itself has no fields")
    try:
        adapter = open_adapter(kind) if any(map(is_object_id, parts)) else pydantic.TypeAdapter(kind)
        adapter.rebuild()  # otherwise an undefined name fails only at the first value
    except pydantic.PydanticUserError as error:
        raise TypeError(error.message) from error

    def dump_with_names(value: object, **options: Any) -> Any:
        plain = adapter.dump_python(value, mode="json", **options)
        return import_module("pydantic_core").to_json(plain, inf_nan_mode="strings")

    dump = dump_with_names if names_floats else adapter.dump_json

    def encode(value: object) -> bytes:
        ids = []

        def convert(unknown: object) -> object:
            ids.append(unknown)
            return {"$oid": as_text(unknown)}

        data: bytes = dump(value, by_alias=False, round_trip=True, warnings=False, fallback=convert)
        return data.replace(b'{"$oid":', ID_MARK) if ids else data

    def decode(data: bytes) -> Any:
        try:
            if has_marked_ids(data):  # pydantic takes an ObjectId only from Python values
                return adapter.validate_python(with_object_ids(msgspec.json.decode(data)), strict=False, by_name=True)
            return adapter.validate_json(data, by_name=True)
        except pydantic.ValidationError as error:
            raise validation_error(error) from error

    return encode, decode


def _inner_types(kind: Any) -> Iterable[object]:
    if get_origin(kind) is Annotated:
        return get_args(kind)[:1]
    is_for_msgspec = hasattr(kind, "__struct_fields__") or hasattr(kind, "__attrs_attrs__")
    is_closed = isinstance(kind, type) and (is_for_msgspec or hasattr(kind, "model_fields_set"))
    return () if is_closed else declared_parts(kind)


def _required_parts(info: object) -> Iterable[object]:
    """The parts of msgspec's description of a type. A field with a default is left out: values can do without it."""
    return () if isinstance(info, msgspec.inspect.Field) and not info.required else _all_parts(info)


def _all_parts(info: object) -> Iterable[object]:
    if isinstance(info, msgspec.inspect.Field):
        return [info.type]
    if isinstance(info, msgspec.inspect.Type):
        return msgspec.structs.astuple(info)
    return info if isinstance(info, tuple) else ()
