"""Converts the types and defaults of a document to those of its model, for a migration.

A validator can take a value from the clock, the host or chance, and no read shows whether it does. So a stored value is
replaced only by what its annotation makes of it without any validator. Wherever a read returns something else, the
stored value is kept. All values here are BSON.
"""

from collections.abc import Sequence
from contextlib import suppress
from enum import Enum
from typing import Any, Final

from zkv.client.models.alignment import aligned
from zkv.client.models.building import build, by_pydantic
from zkv.client.models.dict_keys import with_read_keys
from zkv.client.models.form_checks import FormCheck
from zkv.client.models.mapping import ModelMapping
from zkv.client.models.shapes import Field, Refused, Shape, fields_in, is_pydantic
from zkv.client.models.values import StoredSet, Values
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.values import MISSING, sort_key

_NOT_CONVERTIBLE: Final = (ValueError, TypeError, RuntimeError)  # pydantic raises the last for an unknown class


class ReadChange(Enum):
    """How filters treat a stored value that a read changes."""

    SHOWN = 1  # it has another type than its field, so filters test what the model reads
    MISSED = 2  # filters test it as it is stored


ReadChanges = dict[str, ReadChange]  # by `Model.field`


class Conversion:
    """Converts one document. It adds to `kept` each field whose stored value stays although a read changes it."""

    def __init__(self, mapping: ModelMapping[Any], kept: ReadChanges) -> None:
        self._mapping, self._kept = mapping, kept
        self._values = mapping.values()
        self._build = build

    def document(self, stored: Document, model: Any, failing: Sequence[Field]) -> Document:
        """Convert a document that was read as `model`, and has the `failing` fields in another form. Raises Refused."""
        mapping, name = self._mapping, type(model).__name__
        fields = [one for one in mapping.fields if one.stored != "_id"]
        read = self._as_stored(model)
        if not failing and encode({name: stored.get(name) for name in read}) == encode(read):
            return stored
        for one in mapping.fields:
            if one.stored == "_id" and one not in failing:  # no write changes an `_id`, so this only adds to `kept`
                self._value(stored["_id"], read.get("_id", MISSING), one.shape, f"{name}.{one.name}")
        read |= self._values.store_fields(model, [one for one in fields if one in failing], name)
        fields = [one for one in fields if one in failing or not _is_same(stored.get(one.stored), read.get(one.stored))]
        if not fields:
            return stored
        content = encode(self._fields(stored, read, mapping.model, fields))
        if content == encode(stored):
            return stored
        self._require_same_read(stored, model, mapping.load(decode(content)))
        return decode(content)

    def _require_same_read(self, stored: Document, model: Any, converted: Any) -> None:
        """Raise Refused if the two models differ, unless a further read of the stored document differs there too."""
        try:
            self._values.require_equal(model, converted, type(model).__name__)
        except Refused:
            again = self._mapping.load(stored)
            if again == model or not _agrees(*map(self._as_stored, (model, converted, again))):
                raise

    def _as_stored(self, model: Any) -> Document:
        return Values(self._mapping.read_times).store_fields(model, self._mapping.fields, type(model).__name__)

    def _fields(self, stored: Document, read: Document, kind: Any, fields: Sequence[Field]) -> Document:
        if is_pydantic(kind):  # it accepts more types than msgspec does
            self._build = by_pydantic
        for field in fields:
            if field.stored in read:
                old, place = stored.get(field.stored, MISSING), f"{kind.__name__}.{field.name}"
                stored = stored | {field.stored: self._value(old, read[field.stored], field.shape, place)}
        return stored

    def _value(self, stored: Any, read: Any, shape: Shape, place: str) -> Any:
        if stored is MISSING:
            return read
        if isinstance(stored, dict) and isinstance(read, dict):
            return self._object(stored, read, shape, place)
        if isinstance(stored, list) and isinstance(read, list):
            return self._items(stored, read, shape, place)
        if read is not MISSING and (_is_same(stored, read) or sort_key(read) in self._forms(stored, shape)):
            return read
        self._keep(stored, shape, place)
        return stored

    def _keep(self, stored: Any, shape: Shape, place: str) -> None:
        if FormCheck(self._values, shape, ()).passes([stored]):
            self._kept[place] = ReadChange.MISSED
        else:
            self._kept.setdefault(place, ReadChange.SHOWN)

    def _object(self, stored: Document, read: Document, shape: Shape, place: str) -> Document:
        if shape.models and not shape.allows(object):
            kind = self._values.model_of(read, shape)
            if not shape.may_be_dict or all(one.stored in read for one in fields_in(kind)):  # else it is a dict
                new = self._fields(stored, read, kind, fields_in(kind))
                return {name: new[name] for name in read} if new.keys() == read.keys() else new
        if stored.keys() != read.keys() and len(respelled := with_read_keys(shape, stored)) == len(stored):
            stored = respelled
        if stored.keys() != read.keys():
            self._keep(stored, shape, place)
        return {name: self._value(one, read.get(name, MISSING), shape.entries, place) for name, one in stored.items()}

    def _items(self, stored: list[Any], read: list[Any], shape: Shape, place: str) -> list[Any]:
        is_set = isinstance(read, StoredSet)
        if is_set and not shape.items.models:
            by_key = {sort_key(one): one for one in read}
            forms = [self._forms(one, shape.items) for one in stored]
            partners = [next((by_key[key] for key in keys if key in by_key), MISSING) for keys in forms]
        elif (found := self._partners(stored, read, shape)) is not None:
            partners = found
        else:
            self._keep(stored, shape, place)
            return stored
        new = [self._value(one, partners[at], shape.item(at), place) for at, one in enumerate(stored)]
        if is_set:
            new = list({sort_key(one): one for one in new}.values())
        return sorted(new, key=sort_key) if is_set and not _is_same(new, stored) else new

    def _partners(self, stored: list[Any], read: list[Any], shape: Shape) -> list[Any] | None:
        """Return the read version of each stored item, or None if that is unclear."""
        if len(stored) != len(read):
            return None
        if {dict, list}.isdisjoint(map(type, stored)):
            return read
        items, is_sure = aligned(self._mapping.values(of_read=True), stored, read, shape)
        by_item = dict(zip(map(id, items), read, strict=True))
        return [by_item[id(one)] for one in stored] if is_sure else None

    def _forms(self, stored: Any, shape: Shape) -> list[Any]:
        """List the sort keys of a value itself, of its text, and of what each class of the shape makes of it."""
        loaded = self._values.load(stored, shape)
        forms = [stored, str(loaded)]
        for kind, _ in shape.options:
            if kind not in shape.models:
                with suppress(*_NOT_CONVERTIBLE):
                    forms.append(self._values.store(self._build(kind, loaded), shape, "a value"))
        return list(map(sort_key, forms))


def _agrees(first: Any, middle: Any, last: Any) -> bool:
    """Whether the middle one of three reads has each value that the two others share."""
    if _is_same(first, last):
        return _is_same(first, middle)
    if all(isinstance(one, dict) for one in (first, middle, last)):
        return all(_agrees(first.get(name), middle.get(name), last.get(name)) for name in first)
    if all(isinstance(one, list) for one in (first, middle, last)):
        return all(map(_agrees, first, middle, last))
    return True


def _is_same(one: Any, other: Any) -> bool:
    return sort_key(one) == sort_key(other)
