"""Converts values to those of BSON, and by `loading` back.

A value is stored by its own class, so it has the same form in a document, a filter and an update.
"""

import re
from collections import deque
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal, DecimalException, InvalidOperation
from enum import Enum
from functools import lru_cache
from types import NoneType
from typing import Any, Final, Literal, TypeAlias
from uuid import UUID

import msgspec
from bson import Binary, Decimal128, ObjectId
from bson.errors import InvalidId

from zkv.client.models.building import STORED_AS_TEXT, build, by_either_library
from zkv.client.models.loading import Loader
from zkv.client.models.shapes import (
    ANY,
    Field,
    Refused,
    Shape,
    class_of,
    fields_in,
    is_model,
    is_root_model,
    is_url,
)
from zkv.client.models.text_forms import is_stored_as_text
from zkv.core.client.codecs.diagnosis import changed_part
from zkv.documents.scalars.numbers import LONG_MAX, LONG_MIN, decimal_context, text_of
from zkv.documents.store.layout.bson_codec import decode, encode
from zkv.documents.values.decimals import as_decimal128
from zkv.documents.values.order import sort_key

Times: TypeAlias = Literal["exact", "utc", "naive"]
WITH_ZONE: Final = 'for times with a zone, use the type `AwareDatetime`, or `datetime` with times="utc"'
_AS_GIVEN: Final = frozenset((NoneType, str, bool, float, bytes))
_FROM_TEXT: Final[dict[type, Any]] = {
    UUID: UUID,
    ObjectId: ObjectId,
    Decimal: lambda text: Decimal(text, decimal_context(1, InvalidOperation)),  # it reads all digits
    date: date.fromisoformat,
    datetime: datetime.fromisoformat,
}


class StoredSet(list[Any]):
    """The sorted items of a set. `$addToSet` can give the stored array another order."""


class NoBsonType(Refused):
    """A value has a class that only its model can serialize."""


class Values:
    """Converts the values of one operation.

    `adjusted` has, by the `id` of a given datetime, the one that a read will return instead. With `respells`, a text
    such as an email address is stored as its class spells it. The values of a model have that spelling already.
    """

    def __init__(self, times: Times, *, respells: bool = False) -> None:
        self.times = times
        self.respells = respells
        self.adjusted: dict[int, Any] = {}

    def store(self, value: Any, shape: Shape, place: str) -> Any:
        """Return the BSON value of `value`. Raises Refused, which names the `place`."""
        kind: Any = type(value)
        if kind is str or kind is float:
            value = parsed(value, shape, place, self.respells)
            kind = type(value)
        if kind in _AS_GIVEN:
            return value
        return _storer_of(kind)(self, value, shape, place)

    def load(self, stored: Any, shape: Shape) -> Any:
        """Return a decoded BSON value as the input from which `build` makes a value of this shape."""
        return self.loader.load(stored, shape)

    def load_fields(self, stored: Mapping[str, Any], kind: Any) -> dict[str, Any]:
        """Return the input for a model of this class. Unknown fields stay, so that the class decides about them."""
        return self.loader.of_model(kind).load(stored)

    def model_of(self, stored: dict[str, Any], shape: Shape) -> Any:
        """Return the model of a shape that fits an object best."""
        return self.loader.model_of(stored, shape) if shape.models[1:] else shape.models[0]

    @property
    def loader(self) -> Loader:
        """What loads the values."""
        return _loader(self.times)

    def require_zone(self, shape: Shape, what: str) -> None:
        """Raise Refused if the values or items of a shape can be naive times. `what` would take them for UTC."""
        for one in (shape, shape.items):
            if (one.allows(datetime) or one.allows(object)) and one.is_naive(self.times == "naive"):
                raise Refused(f"{what} would take a naive time for UTC", WITH_ZONE)

    def require_equal(self, given: Any, read: Any, place: str) -> None:
        """Raise Refused unless a value that was stored is read as it was given, apart from the adjusted times."""
        if change := changed_part(given, read, place, self.adjusted):
            advice = "annotate the field with the class of its value, and let validators keep a valid value"
            raise Refused(f"a read would return {change}", advice)

    def _store_member(self, value: Enum, _: Shape, place: str) -> Any:
        return self.store(value.value, ANY, place)

    def _store_items(self, value: Any, shape: Shape, place: str) -> list[Any]:
        return [self.store(one, shape.item(at), f"{place}.{at}") for at, one in enumerate(value)]

    def _store_set(self, value: Any, shape: Shape, place: str) -> StoredSet:
        return StoredSet(sorted((self.store(one, shape.items, place) for one in value), key=sort_key))

    def _store_other(self, value: Any, shape: Shape, place: str) -> Any:
        if type(value) is shape.only is re.Pattern:  # pydantic reads it from its text
            if re.compile(value.pattern) != value:
                raise Refused(f"the text of {place} lacks its flags", "write them into the pattern, as in `(?i)`")
            return value.pattern
        if hasattr(value, "get_secret_value"):
            return self.store(value.get_secret_value(), ANY, place)
        return _store_scalar(value, place)

    def _store_time(self, value: datetime, shape: Shape, place: str) -> datetime:
        is_naive = shape.is_naive(self.times == "naive")
        if value.tzinfo is UTC and not (is_naive or value.microsecond % 1_000 or value.fold):
            return datetime.combine(value, value.time())
        offset = value.utcoffset()
        if offset is None and not is_naive:
            advice = 'use `datetime.now(UTC)`, or else the type `NaiveDatetime` or a collection with times="naive"'
            raise Refused(f"{place} is a datetime without a time zone", advice)
        if offset is not None and is_naive:
            raise Refused(f"{place} has a time zone, but its times are naive", f"give a naive datetime; {WITH_ZONE}")
        if self.times == "exact" and (offset or value.microsecond % 1_000):
            what = f"{place} {'is not in UTC' if offset else 'has microseconds'}, and BSON keeps milliseconds in UTC"
            raise Refused(what, 'open the collection with times="utc", which converts such times')
        kept = value if offset is None else value.astimezone(UTC)
        kept = kept.replace(microsecond=kept.microsecond // 1_000 * 1_000, fold=0)
        if kept.tzinfo is not value.tzinfo or kept != value or value.fold:
            self.adjusted[id(value)] = kept
            self.adjusted.setdefault(id(self.adjusted), []).append(value)  # so no other object gets its id
        return kept.replace(tzinfo=None)

    def store_fields(self, model: Any, fields: Sequence[Field], place: str) -> dict[str, Any]:
        """Return the BSON values of some fields of a model. Raises Refused."""
        stored, is_struct = {}, isinstance(model, msgspec.Struct)
        for field in fields:
            is_tag = is_struct and field.name not in model.__struct_fields__
            value = model.__struct_config__.tag if is_tag else getattr(model, field.name)
            if type(value) in field.shape.stored_as_given or (type(value) is int and LONG_MIN <= value <= LONG_MAX):
                stored[field.stored] = value
            elif value is not msgspec.UNSET:
                inner = f"{place}.{field.name}"
                try:
                    stored[field.stored] = self.store(value, field.shape, inner)
                except NoBsonType as refused:
                    stored[field.stored] = self.store(_serialized(model, field.name, refused), field.shape, inner)
        return stored

    def _store_model(self, model: Any, _: Shape, place: str) -> Any:
        stored = self.store_fields(model, fields_in(type(model)), place)
        if is_root_model(type(model)):
            return stored["root"]
        extra = getattr(model, "model_extra", None)
        return stored | self._store_entries(extra, ANY, place) if extra else stored

    def _store_entries(self, entries: Mapping[Any, Any], shape: Shape, place: str) -> dict[str, Any]:
        stored = {}
        has_fields = shape.models and not shape.may_be_dict
        for key, value in entries.items():
            name = text_of(key.value if isinstance(key, Enum) else key)
            if has_fields and name in shape.computed:
                continue
            found = shape.field(name) if has_fields else (name, shape.entries)
            if found is None:
                raise Refused(f"{place} has no field `{name}`", "correct the name")
            stored[found[0]] = self.store(value, found[1], f"{place}.{name}")
        return stored


@lru_cache(1_024)
def _storer_of(kind: type) -> Callable[[Values, Any, Shape, str], Any]:
    """Choose how the values of a class are stored."""
    if kind is Decimal:
        return lambda _, value, __, place: _store_decimal(value, place)
    if kind in (int, ObjectId, UUID):
        return lambda _, value, __, place: _store_scalar(value, place)
    if issubclass(kind, Enum):
        return Values._store_member
    if issubclass(kind, datetime):
        return Values._store_time
    if issubclass(kind, list | tuple | deque):
        return Values._store_items
    if issubclass(kind, set | frozenset):
        return Values._store_set
    if is_model(kind):
        return Values._store_model
    return Values._store_entries if issubclass(kind, Mapping) else Values._store_other


class WrittenValues(Values):
    """Converts the values that an update writes, and refuses those whose class or state the BSON value would lose.

    The check of the updated document cannot see that, because it has only BSON.
    """

    def store(self, value: Any, shape: Shape, place: str) -> Any:
        """Return the BSON value of `value`. Raises Refused."""
        is_untyped, is_record = shape.allows(object) and shape is not ANY, is_model(type(value))
        is_ambiguous = len(shape.options) > 1 and isinstance(value, date | timedelta | Enum)
        if not (is_untyped or is_record or is_ambiguous) or is_root_model(type(value)):
            return super().store(value, shape, place)
        values = Values(self.times)
        stored = values.store(value, shape, place)
        decoded = decode(encode({"": stored}))[""]
        if is_record and shape.allows(type(value)):
            kind = next(one for one in shape.models if class_of(one) is type(value))
            read = build(kind, values.load_fields(decoded, kind))
        else:
            read = values.load(decoded, shape)
        values.require_equal(value, read, place)
        return stored


class ShownValues(Values):
    """Converts what a read has returned, and leaves out each default that cannot be stored, such as `datetime.min`.

    A filter would miss such a default. So if the stored name of its field is `compared`, it is refused, unless it is
    the first or last time of any zone, or a number.
    """

    def __init__(self, times: Times, compared: Container[str]) -> None:
        super().__init__(times)
        self._compared = compared

    def store_fields(self, model: Any, fields: Sequence[Field], place: str) -> dict[str, Any]:
        """Return the BSON values of some fields of a model. Raises Refused for a value that is no default."""
        stored: dict[str, Any] = {}
        for field in fields:
            try:
                stored |= super().store_fields(model, [field], place)
            except Refused:
                value = getattr(model, field.name)
                is_default = field.default is not None and not (field.is_constant and field.default() != value)
                is_ordered = type(value) is int or (
                    isinstance(value, datetime) and value in (datetime.min, datetime.max)
                )
                if not is_default or (field.stored in self._compared and not is_ordered):
                    raise
                if field.stored in self._compared:
                    stored[field.stored] = _store_decimal(Decimal(value), place) if type(value) is int else value
        return stored


@lru_cache(64)
def _loader(times: Times) -> Loader:
    return Loader(times == "naive", lambda choice: Values(times).store(choice, ANY, "an enum"))


def parsed(value: Any, shape: Shape, place: str, respells: bool) -> Any:
    """Convert text to the class of its field, and a float to a Decimal. As they are, they would match no document.

    Inserts, filters and updates all use this function. See `Values` for `respells`.
    """
    kind = shape.only
    try:
        if type(value) is float and kind is Decimal:
            return Decimal(repr(value))
        if type(value) is str and kind in _FROM_TEXT:
            return _FROM_TEXT[kind](value)
        if type(value) is str and is_url(kind):
            return kind(value)
    except ValueError, DecimalException, InvalidId:
        raise Refused(f"the text for {place} is not a valid {kind.__name__}", "correct the value") from None
    if respells and type(value) is str and is_stored_as_text(kind):
        with suppress(ValueError):  # an invalid text matches no model, and the check of a write refuses it
            return by_either_library(kind, value)
    return value


def _store_scalar(value: Any, place: str) -> Any:
    if isinstance(value, int) and not LONG_MIN <= value <= LONG_MAX:
        raise Refused(f"{place} is an int of more than 64 bits", "make the field a Decimal or a str")
    if isinstance(value, int | float | str | bytes | re.Pattern) or type(value).__module__.startswith("bson."):
        return value
    if isinstance(value, Decimal):
        return _store_decimal(value, place)
    if isinstance(value, UUID):
        return Binary.from_uuid(value)
    if isinstance(value, date):
        return datetime.combine(value, time())
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, bytearray):
        return bytes(value)
    if isinstance(value, (time, *STORED_AS_TEXT)) or is_url(type(value)):
        return str(value)
    advice = "give a pydantic field a serializer and a validator, and use the serialized value in queries"
    raise NoBsonType(f"BSON has no type for {place} ({type(value).__name__})", advice)


def _store_decimal(value: Decimal, place: str) -> Decimal128:
    try:
        return as_decimal128(value)
    except DecimalException:
        what = f"{place} does not fit a Decimal128, which has 34 digits"
        raise Refused(what, "round it with `quantize`, or make the field a str") from None


def _serialized(model: Any, name: str, refused: Refused) -> Any:
    """Return what a pydantic model writes for a field in JSON. Raises `refused` if it writes nothing."""
    try:
        return model.model_dump(mode="json", include={name}, by_alias=False, round_trip=True, warnings=False)[name]
    except AttributeError, KeyError, TypeError, ValueError:
        raise Refused(str(refused), refused.advice) from None
