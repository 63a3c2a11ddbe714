"""Tests whether stored values are in their model's form: with its names and types, its defaults, and nothing else.

A test takes the values of a whole page at once, so its time in Python does not grow with the number of documents.
"""

import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from functools import cached_property
from itertools import chain, compress, repeat
from operator import attrgetter
from types import NoneType
from typing import Any, Final, Literal
from uuid import UUID

from bson import Binary, Decimal128, Int64, ObjectId
from bson.binary import UUID_SUBTYPE

from zkv.client.models.dict_keys import changed_keys, read_key
from zkv.client.models.shapes import ANY, Field, Shape, fields_in, has_fields, has_hooks, is_array, is_model
from zkv.client.models.text_forms import changed_texts, is_stored_as_text
from zkv.client.models.values import Values
from zkv.documents.values import MISSING, sort_key

_SUBTYPE: Final = attrgetter("subtype")
_STORED_TYPES: Final[dict[type, tuple[type, ...]]] = {
    **{kind: (kind,) for kind in (str, bool, bytes, ObjectId)},
    **dict.fromkeys((date, datetime), (datetime,)),
    **dict.fromkeys((float, timedelta), (float, int, Int64)),
    int: (int, Int64),
    Decimal: (Decimal128,),
    UUID: (Binary,),
}


def stored_types(shape: Shape, values: Values) -> set[type] | None:
    """Return the classes of the BSON values that a model stores for this shape, or None if it can store any."""
    found = {type(values.store(one, ANY, "an enum")) for one in shape.choices}
    for kind, _ in shape.options:
        if kind is Literal or issubclass(kind, Enum):
            continue
        if has_fields(kind) or issubclass(kind, Mapping):
            found.add(dict)
        elif is_array(kind):
            found.add(list)
        elif kind in _STORED_TYPES:
            found.update(_STORED_TYPES[kind])
        elif is_stored_as_text(kind):
            found.add(str)
        else:
            return None
    return found | {NoneType} if shape.allows_none else found


class FormCheck:
    """Tests values of one shape: only what lies at the stored `path` within them, or everything if that is empty."""

    def __init__(self, values: Values, shape: Shape, path: Sequence[str], *, may_lack: bool = False) -> None:
        self._values, self._shape, self._path = values, shape, path
        types = stored_types(shape, values)
        self._is_free = types is None
        self._types = (types or set()) | ({type(MISSING)} if may_lack else set())
        self._changed_texts = [re.compile(one).search for one in changed_texts(shape)]
        self._changed_keys = [re.compile(one).search for one in changed_keys(shape)]
        self._scalars = self._types - {list, dict, Binary, *([str] if self._changed_texts else [])}
        self._objects: dict[Any, FieldChecks] = {}

    def passes(self, stored: list[Any]) -> bool:
        """Whether all of these values are in the model's form."""
        if self._scalars.issuperset(map(type, stored)):
            return True
        types = set(map(type, stored))
        if type(MISSING) in types - self._types or not (self._is_free or types <= self._types):
            return False
        if self._shape.allows(object):
            return True
        if str in types and self._has_changed_text(_only(str, stored)):
            return False
        if Binary in types and not self._is_free and set(map(_SUBTYPE, _only(Binary, stored))) != {UUID_SUBTYPE}:
            return False
        if list in types and not self._pass_as_arrays(_only(list, stored)):
            return False
        return dict not in types or self._pass_as_objects(_only(dict, stored))

    @cached_property
    def _items(self) -> "FormCheck":
        path = self._path[1:] if self._path and self._path[0].isdecimal() else self._path
        return FormCheck(self._values, self._shape.items if self._shape.items.options else ANY, path)

    @cached_property
    def _entries(self) -> "FormCheck":
        return FormCheck(self._values, self._shape.entries if self._shape.entries.options else ANY, self._path[1:])

    def _has_changed_text(self, stored: list[str]) -> bool:
        return any(any(map(search, stored)) for search in self._changed_texts)

    def _has_changed_key(self, keys: set[str]) -> bool:
        return any(read_key(self._shape, key) != key for search in self._changed_keys for key in filter(search, keys))

    def _pass_as_arrays(self, stored: list[Any]) -> bool:
        if not self._items.passes(list(chain.from_iterable(stored))):
            return False
        return self._shape.only not in (set, frozenset) or not _has_equal_items(stored)

    def _pass_as_objects(self, stored: list[Any]) -> bool:
        if not self._shape.models:
            if self._changed_keys and self._has_changed_key(set(chain.from_iterable(stored))):
                return False
            return self._entries.passes(list(chain.from_iterable(map(dict.values, stored))))
        for kind, alike in self._by_model(stored):
            fields = fields_in(kind)
            if kind not in self._objects:
                paths = [self._path] if self._path else [[one.stored] for one in fields]
                self._objects[kind] = FieldChecks(self._values, kind, fields, paths, is_complete=is_model(kind))
            checks = self._objects[kind]
            if not (self._path or checks.have_own_names(alike)) or not checks.passes(alike):
                return False
        return True

    def _by_model(self, stored: list[Any]) -> list[tuple[Any, list[Any]]]:
        """Group objects by their model of a union. Objects with the same names and tags have the same one."""
        models = self._shape.models
        if len(models) == 1:
            return [(models[0], stored)]
        tags = {one.stored for kind in models for one in fields_in(kind) if one.shape.choices}
        groups = defaultdict(list)
        for one in stored:
            groups[*one, *map(repr, map(one.get, tags))].append(one)
        return [(self._values.model_of(alike[0], self._shape), alike) for alike in groups.values()]


class FieldChecks:
    """Tests objects of one model at some paths. With `null_may_lack`, a field whose default is None can be missing.

    So can a required one, as in an object of another model. `is_complete` forbids that for a nested object, in which a
    validator of an outer model can supply the field.
    """

    def __init__(
        self,
        values: Values,
        kind: Any,
        fields: Sequence[Field],
        paths: Sequence[Sequence[str]],
        *,
        null_may_lack: bool = False,
        is_complete: bool = False,
    ) -> None:
        self._names = tuple(one.stored for one in fields)
        self._has_order = is_model(kind)
        self.checks: list[tuple[Field, FormCheck]] = []
        for field in fields:
            is_plain = null_may_lack and field.is_constant and not field.has_derived_default
            is_null = is_plain and field.default is not None and field.default() is None
            may_lack = (is_null or field.is_required) and not (is_complete or has_hooks(kind))
            rests = [path[1:] for path in paths if path[0] == field.stored]
            self.checks += [(field, FormCheck(values, field.shape, rest, may_lack=may_lack)) for rest in rests]

    def passes(self, stored: Sequence[Any]) -> bool:
        """Whether all of these objects are in the model's form at the paths."""
        for field, check in self.checks:
            if not check.passes(list(map(dict.get, stored, repeat(field.stored), repeat(MISSING)))):
                return False
        return True

    def failing(self, stored: Mapping[str, Any]) -> list[Field]:
        """List the fields that this object has in another form."""
        return [field for field, check in self.checks if not check.passes([stored.get(field.stored, MISSING)])]

    def have_own_names(self, stored: list[Any]) -> bool:
        """Whether the objects have only the model's fields, and in its order, on which their equality depends."""
        if self._has_order:
            return set(map(tuple, stored)) == {self._names}
        return set(self._names).issuperset(chain.from_iterable(stored))


def _has_equal_items(arrays: list[Any]) -> bool:
    try:
        sizes = list(map(len, map(set, arrays)))
    except TypeError:  # an object, an array or a decimal
        sizes = [len(set(map(sort_key, one))) for one in arrays]
    return sizes != list(map(len, arrays))


def _only(kind: type, values: list[Any]) -> list[Any]:
    return list(compress(values, map(isinstance, values, repeat(kind))))
