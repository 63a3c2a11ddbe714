"""Converts decoded BSON to the input from which `build` makes a model, in one pass.

A value is loaded by the shape of its field, because BSON has one type for dates and datetimes, and one for all models.
What a value needs follows from its shape and its class, so that is decided once for each class. What its name needs is
decided once for each list of names that objects of a model have.
"""

import dataclasses
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from enum import Enum
from functools import lru_cache, partial
from typing import Any, Final, TypeAlias
from uuid import UUID

import msgspec
from bson import Binary, Decimal128, Int64
from bson.binary import UUID_SUBTYPE

from zkv.client.models.building import build
from zkv.client.models.factories import varies
from zkv.client.models.shapes import ANY, Refused, Shape, class_of, converts_objects, fields_in, is_pydantic
from zkv.core.client.codecs.extra_items import extra_type
from zkv.documents.values.decimals import as_decimal
from zkv.documents.values.order import sort_key

Convert: TypeAlias = Callable[[Any], Any] | None  # None: the value is taken as it is stored
_PLANS_MAX: Final = 1_024  # of one model; optional and extra fields can make any number
_MIDNIGHT: Final = time()


class Unsteady(Exception):
    """An object lacks the named field, whose default factory may give another value at each read.

    The second argument says whether a validator or an alias can supply the value. A read then tells.
    """


class Loader:
    """Loads the values of all collections with equal options. `store` gives the BSON value of an enum or a literal.

    `is_wary`: it raises Unsteady where that applies. `in_pydantic`: it loads the values within a class of pydantic.
    """

    def __init__(
        self, is_naive: bool, store: Callable[[Any], Any], is_wary: bool = False, in_pydantic: bool = False
    ) -> None:
        self._is_naive, self._store, self.is_wary, self._in_pydantic = is_naive, store, is_wary, in_pydantic
        self.of_model: Callable[[Any], ObjectLoader] = lru_cache(1_024)(partial(ObjectLoader, self))
        self.of_documents: Callable[[Any, str], ObjectLoader] = lru_cache(1_024)(partial(ObjectLoader, self))

    def wary(self) -> "Loader":
        """Return the loader for the models that a caller gets."""
        return _variant(self._is_naive, self._store, True, False)

    def within(self, kind: Any) -> "Loader":
        """Return the loader for the fields of a model."""
        in_pydantic = is_pydantic(kind) or (self._in_pydantic and not issubclass(class_of(kind), msgspec.Struct))
        return _variant(self._is_naive, self._store, self.is_wary, in_pydantic)

    def load(self, stored: Any, shape: Shape) -> Any:
        """Load a single value."""
        convert = self.converter(shape, type(stored))
        return stored if convert is None else convert(stored)

    def converter(self, shape: Shape, kind: type) -> Convert:
        """Decide what the stored values of this class need."""
        convert = self._by_class(shape, kind)
        if not shape.choices or shape.allows(kind):
            return convert
        choices = []
        for one in shape.choices:
            with suppress(Refused):  # no document has it
                choices.append((self._store(one), one))
        return _Choices(choices, convert).load

    def model_of(self, stored: Mapping[str, Any], shape: Shape) -> Any:
        """Return the model of a shape that fits an object best."""
        return min(shape.models, key=lambda one: self._misfit(stored, one)) if shape.models[1:] else shape.models[0]

    def _by_class(self, shape: Shape, kind: type) -> Convert:
        if issubclass(kind, dict):
            return self._of_objects(shape)
        if issubclass(kind, list):
            if shape.item(0) is not shape.items:  # a tuple
                return lambda stored: [self.load(one, shape.item(at)) for at, one in enumerate(stored)]
            return _ByClass(self, shape.items).load_items
        if issubclass(kind, datetime):
            as_time = None if shape.is_naive(self._is_naive) else _in_utc
            return partial(_as_date, as_time) if shape.allows(date) and not shape.allows(datetime) else as_time
        if issubclass(kind, Decimal128):
            return None if shape.allows(Decimal128) else as_decimal
        if issubclass(kind, Binary):
            return None if shape.allows(Binary) else _as_uuid
        if shape.only is timedelta and issubclass(kind, int | float):
            return partial(timedelta, 0)
        return int if issubclass(kind, Int64) and not shape.allows(Int64) else None

    def _of_objects(self, shape: Shape) -> Callable[[Any], Any]:
        if not shape.models:
            return _ByClass(self, shape.entries).load_entries
        if shape.models[1:]:
            return lambda stored: self._of_nested(self.model_of(stored, shape))(stored)
        return self._of_nested(shape.models[0])

    def _of_nested(self, kind: Any) -> Callable[[Any], Any]:
        load = self.of_model(kind).load
        # The library of the enclosing model may not know these classes, or not run their validators.
        is_for_pydantic = is_pydantic(kind) and dataclasses.is_dataclass(class_of(kind))
        if issubclass(class_of(kind), msgspec.Struct) or (is_for_pydantic and not self._in_pydantic):
            return lambda stored: build(kind, load(stored))
        return load

    def _misfit(self, stored: Mapping[str, Any], kind: Any) -> tuple[int, int]:
        """Rank a model of a union by its wrong tags, and then by its missing and surplus fields."""
        fields, load = fields_in(kind), self.of_model(kind).load_field
        tags = [one for one in fields if one.shape.choices and stored.get(one.stored) is not None]
        wrong = sum(load(one.stored, stored[one.stored]) not in one.shape.choices for one in tags)
        return wrong, len(stored.keys() ^ {one.stored for one in fields})


_variant: Final = lru_cache(256)(Loader)


# For each value of an object that is loaded: its stored name, its name in the input, and its converters.
_Plan: TypeAlias = list[tuple[str, str, "_ByClass"]]


class ObjectLoader:
    """Loads the objects of one model. Unknown fields stay, so that the class decides about them.

    For whole documents, `id_name` is the stored name of the field that takes `_id`, or "" if there is none.
    """

    def __init__(self, loader: Loader, kind: Any, id_name: str | None = None) -> None:
        self._name, self._id_name, loader = kind.__name__, id_name, loader.within(kind)
        self._factories = [one for one in fields_in(kind) if loader.is_wary and varies(one)]
        self._has_validator, self._tells_given = converts_objects(kind), hasattr(kind, "model_fields_set")
        self._fields = {one.stored: one for one in fields_in(kind)}
        self._converters = {name: _ByClass(loader, one.shape) for name, one in self._fields.items()}
        self._of_inputs = dict(self._converters)
        for one in fields_in(kind):
            is_seen = (one.converts or self._has_validator) and issubclass(one.shape.only, Enum)
            if is_seen and all(type(member.value) is str for member in one.shape.choices):
                self._of_inputs[one.stored] = _ByClass(loader, one.shape)
                self._of_inputs[one.stored][str] = None  # a validator gets the text, and pydantic then finds the member
        self._of_unknown = _ByClass(loader, Shape(kind).entries if extra_type(class_of(kind)) else ANY)
        self._own_names = {
            old: one.stored for one in fields_in(kind) if one.stored != id_name for old in one.other_names
        }
        self._plans: dict[tuple[str, ...], _Plan] = {}

    def load(self, stored: Any) -> dict[Any, Any]:
        """Return the input for the model. Raises Refused."""
        loaded = {}
        for name, argument, converters in self._plans.get(tuple(stored)) or self._plan(stored):
            value = stored[name]
            convert = converters[type(value)]
            loaded[argument] = value if convert is None else convert(value)
        return loaded

    def load_field(self, name: str, stored: Any) -> Any:
        """Load the value of one field."""
        convert = self._converters[name][type(stored)]
        return stored if convert is None else convert(stored)

    def _plan(self, stored: Mapping[str, Any]) -> _Plan:
        for old in sorted(self._own_names.keys() & stored.keys()):
            what = f"it has `{old}`, but {self._name} stores that field as `{self._own_names[old]}`"
            raise Refused(what, "stop the programs that write that name, and run `zkv migrate --old-release-stopped`")
        own: dict[str, str | None] = {name: name for name in stored}  # the field's stored name, for each stored one
        if self._id_name is not None and "_id" in own:
            own = {name: None if name == self._id_name else name for name in stored} | {"_id": self._id_name or None}
        for one in self._factories:
            if one.stored not in own.values():
                may_be_supplied = self._tells_given and (one.has_derived_default or self._has_validator)
                raise Unsteady(f"{self._name}.{one.name}", may_be_supplied)
        arguments = {self._fields[one].argument for one in own.values() if one in self._fields}
        plan: _Plan = []
        for name in stored:
            if field := self._fields.get(own[name] or ""):
                plan.append((name, field.argument, self._of_inputs[field.stored]))
            elif name not in arguments and (unknown := own[name]) is not None:
                plan.append((name, unknown, self._of_unknown))
        if len(self._plans) >= _PLANS_MAX:
            self._plans.clear()
        self._plans[tuple(stored)] = plan
        return plan


class _ByClass(dict[type, Convert]):
    """The converter for each class of the stored values of one shape."""

    def __init__(self, loader: Loader, shape: Shape) -> None:
        self._loader, self._shape = loader, shape

    def __missing__(self, kind: type) -> Convert:
        return self.setdefault(kind, self._loader.converter(self._shape, kind))

    def load_items(self, stored: list[Any]) -> list[Any]:
        return [one if (convert := self[type(one)]) is None else convert(one) for one in stored]

    def load_entries(self, stored: dict[str, Any]) -> dict[str, Any]:
        return {name: one if (convert := self[type(one)]) is None else convert(one) for name, one in stored.items()}


class _Choices:
    """Finds the enum member or literal of a stored value. `otherwise` converts any other value."""

    def __init__(self, choices: list[tuple[Any, Any]], otherwise: Convert) -> None:
        self._otherwise = otherwise
        self._by_key = {sort_key(stored): choice for stored, choice in reversed(choices)}
        self._by_text = {stored: choice for stored, choice in reversed(choices) if type(stored) is str}

    def load(self, stored: Any) -> Any:
        if type(stored) is str:
            return self._by_text.get(stored, stored)
        if (key := sort_key(stored)) in self._by_key:
            return self._by_key[key]
        return stored if self._otherwise is None else self._otherwise(stored)


def _in_utc(stored: datetime) -> datetime:
    return datetime.combine(stored, stored.time(), UTC)  # `replace` takes three times as long


def _as_date(otherwise: Convert, stored: datetime) -> Any:
    if stored.time() == _MIDNIGHT:
        return stored.date()
    return stored if otherwise is None else otherwise(stored)


def _as_uuid(stored: Binary) -> Any:
    return UUID(int=int.from_bytes(stored)) if stored.subtype == UUID_SUBTYPE else stored
