"""Builds and validates a model from plain values. pydantic does that for its classes, and msgspec for all others."""

import sys
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial
from importlib import import_module
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import PurePath
from typing import Any, Final, get_origin

import msgspec

from zkv.client.models.libraries import CoreSchema, schema_of
from zkv.client.models.shapes import Refused, fields_in, is_pydantic
from zkv.core.client.codecs.diagnosis import changed_part
from zkv.core.client.codecs.extra_items import add_extra_items
from zkv.core.client.codecs.types import require_new_pydantic
from zkv.core.client.codecs.validation import (
    Check,
    declared_parts,
    has_extra_items,
    reachable,
    require_checked_constraints,
    validation_error,
    validator_of,
)
from zkv.errors import InvalidRequest

STORED_AS_TEXT: Final = (PurePath, IPv4Address, IPv6Address, IPv4Network, IPv6Network)


def build(kind: Any, plain: Any) -> Any:
    """Return `plain` as a value of this type. Raises ValueError or TypeError, or any error of a validator."""
    try:
        if is_pydantic(kind):
            return by_pydantic(kind, plain)
        value = msgspec.convert(plain, kind, str_keys=True, dec_hook=_unknown_to_msgspec)
        if _has_extra_items(kind):
            add_extra_items(kind, value, plain, build)
        if validate := _validator(kind):
            validate(value)
    except msgspec.ValidationError as error:
        raise ValueError(str(error)) from error
    return value


def builder(kind: Any) -> Callable[[Any], Any]:
    """Return `build` for this type."""
    return _pydantic_builder(kind) if is_pydantic(kind) else partial(build, kind)


def _unknown_to_msgspec(kind: Any, plain: Any) -> Any:
    own = get_origin(kind) or kind
    if hasattr(own, "__get_pydantic_core_schema__"):
        return by_pydantic(kind, plain)
    if isinstance(plain, str) and issubclass(own, (str, *STORED_AS_TEXT)):
        return own(plain)
    return plain  # msgspec checks its class


def by_pydantic(kind: Any, plain: Any) -> Any:
    """Validate a value. The mode is never strict, because BSON has arrays for sets and tuples, and text for URLs."""
    return _pydantic_builder(kind)(plain)


@lru_cache(256)
def _pydantic_builder(kind: Any) -> Callable[[Any], Any]:
    require_new_pydantic()
    adapter = import_module("pydantic").TypeAdapter(kind)
    adapter.rebuild()  # it is not built yet if its configuration defers that
    by_name = list(CoreSchema(adapter.core_schema).fields_by_name())
    for name in (name for name, is_reached in by_name if not is_reached):
        what = f"pydantic would miss the stored `{name}`, which has an alias below an `__init__` or a wrap validator"
        raise Refused(what, "set `validate_by_name=True` in the configuration of the field's class")
    return partial(_validated, adapter.validator, True if by_name else None)


@lru_cache(1_024)
def field_validator(kind: Any, path: str) -> Callable[[Any], Any] | None:
    """Return the function with which a pydantic model validates the values at a path on their own, if it has one."""
    found = schema_of(kind).schema_at(path) if is_pydantic(kind) else None
    validator = found and import_module("pydantic_core").SchemaValidator(*found)
    return validator and partial(validator.validate_python, by_name=any(schema_of(kind).fields_by_name()) or None)


def serialized_at(kind: Any, path: str, value: Any) -> Any:
    """Return what a pydantic model writes in JSON for a value at a path, if it reads that back. Else return `value`."""
    with suppress(Exception):  # any error of a serializer or a validator
        if (validate := field_validator(kind, path)) and (found := schema_of(kind).schema_at(path)):
            serializer = import_module("pydantic_core").SchemaSerializer(*found)
            plain = serializer.to_python(value, mode="json", by_alias=False, round_trip=True, warnings=False)
            return value if changed_part(value, validate(plain)) else plain
    return value


def _require_loadable(model: Any) -> None:
    """Raise InvalidRequest if a read could differ from the library's own. A forward reference waits for its use."""
    try:
        for part in filter(is_pydantic, reachable(model, declared_parts)):
            require_new_pydantic()
            if getattr(part, "__pydantic_complete__", False):
                fields_in(part)
                _pydantic_builder(part)
        if not is_pydantic(model):
            _require_checked(model)
    except Refused as error:
        raise InvalidRequest(f"{model.__name__} cannot be a model: {error}", advice=error.advice) from None


def _require_checked(model: Any) -> None:
    try:
        require_checked_constraints(model)
    except TypeError as error:
        raise InvalidRequest(f"{model.__name__} cannot be a model: {error}") from None


def _validated(validator: Any, by_name: bool | None, plain: Any) -> Any:
    try:
        return validator.validate_python(plain, strict=False, by_name=by_name)
    except import_module("pydantic").ValidationError as error:  # its text quotes the value, which can be private
        raise ValueError(str(validation_error(error))) from None


def by_either_library(kind: Any, plain: Any) -> Any:
    """Build a part of a model whose library is unknown. pydantic accepts more than msgspec does."""
    try:
        return build(kind, plain)
    except ValueError:
        if "pydantic" not in sys.modules:
            raise
    return by_pydantic(kind, plain)


require_loadable: Final[Callable[[Any], None]] = lru_cache(256)(_require_loadable)
_has_extra_items: Final[Callable[[Any], bool]] = lru_cache(256)(has_extra_items)
_validator: Final[Callable[[Any], Check | None]] = lru_cache(256)(validator_of)
