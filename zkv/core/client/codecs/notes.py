"""Finds what JSON or MessagePack has lost of a value, and restores it after a read.

The *notes* of a value are a tree that follows the value, such as `{"/at": {"as": "datetime", "zone": "Asia/Tokyo"}}`:

    as      the type of a value under `Any`, or "nan", "inf" or "-inf"
    offset  the UTC offset of a time in seconds, which MessagePack lacks
    zone    the name of a time's ZoneInfo
    markup  the library whose class marks a text as HTML
    unset   the fields of a pydantic model that no caller has set
    /STEP   the notes of an item, a field or the value of a key
    @STEP   the notes of a key, or of a member of a set

The reader can declare another type than the writer. So a note counts only where it fits the decoded value.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from functools import lru_cache
from importlib import import_module
from math import isfinite
from typing import Any, Final, TypeAlias, TypeVar, get_origin
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec

from zkv.core.client.codecs.diagnosis import changed_part
from zkv.core.client.codecs.object_state import attributes_of, layout_of, parts_of
from zkv.core.client.codecs.shortcuts import SCALARS
from zkv.core.client.codecs.validation import arguments_of, field_types, reachable

Notes: TypeAlias = dict[str, Any]
_TYPES: Final = {kind.__name__: kind for kind in (datetime, date, time, timedelta, UUID, Decimal, bytes)}
_MARKUP: Final = {"django": ("django.utils.safestring", "SafeString"), "markupsafe": ("markupsafe", "Markup")}
_SEQUENCES: Final = (list, tuple, deque)
_CONTAINER_MODULES: Final = ("builtins", "collections", "collections.abc")


class Losses:
    """What `decoded` lacks of `given`: the `notes`, and the places of what no note holds.

    - `attributes`: those that are no fields, and that have another value in `decoded`.
    - `others`: the unnamed zones and unknown markup, each as the end of an error text.
    - `needs_notes`: without the notes, a part would have another type than an equal one of a standard class.
    """

    def __init__(self, given: object, decoded: object, *, keeps_unset: bool) -> None:
        self.attributes: list[str] = []
        self.others: list[str] = []
        self.needs_notes = False
        self._keeps_unset = keeps_unset
        self._owners: set[int] = set()  # an excluded field can refer to its owner
        self.notes = self._find(given, decoded, "value")

    def _find(self, given: Any, decoded: Any, place: str) -> Notes:
        if given is decoded or id(given) in self._owners:
            return {}
        if isinstance(given, str):
            return self._of_text(given, decoded, place)
        if decoded is None or type(decoded) is str:
            return self._of_type(given, place)
        if isinstance(given, datetime | time):
            return self._of_time(given, decoded, place)
        notes = self._of_record(given, decoded, place) if layout_of(type(given)).is_record else {}
        self._owners.add(id(given))
        for step, within, part, other in _pairs(given, decoded):
            is_kept = type(part) is type(other) and type(part) in SCALARS
            if not is_kept and (inner := self._find(part, other, place + within)):
                notes[step] = inner
        self._owners.remove(id(given))
        return notes

    def _of_text(self, given: str, decoded: object, place: str) -> Notes:
        kind = type(given)
        if kind is type(decoded) or not hasattr(kind, "__html__"):
            return {}
        for library, name in _MARKUP.items():
            if name == (kind.__module__, kind.__name__):
                return {"markup": library}
        self.others.append(f"{place} ({kind.__name__}) as str, which is no markup")
        return {}

    def _of_type(self, given: Any, place: str) -> Notes:
        name = next((name for name, kind in _TYPES.items() if isinstance(given, kind)), "")
        if not (name := str(given) if type(given) is float and not isfinite(given) else name):
            return {}
        self.needs_notes = True
        return {"as": name} | (self._of_time(given, None, place) if isinstance(given, datetime | time) else {})

    def _of_time(self, given: Any, decoded: Any, place: str) -> Notes:
        zone, offset, notes = given.tzinfo, given.utcoffset(), {}
        if isinstance(decoded, datetime) and offset is not None and offset != decoded.utcoffset():
            notes["offset"] = offset.total_seconds()
        if isinstance(zone, ZoneInfo) and zone.key:
            return notes | {"zone": zone.key}
        seasons = [given.replace(month=month, day=1) for month in (1, 7)] if isinstance(given, datetime) else []
        if any(one.utcoffset() != offset for one in seasons):
            self.others.append(f"{place} with a fixed offset, because its zone is no ZoneInfo with a name")
        return notes

    def _of_record(self, given: Any, decoded: Any, place: str) -> Notes:
        own, others = _private_attributes(given), _private_attributes(decoded)
        for name, part in own.items():
            # The caller notices a missing attribute, but no default in its place.
            read = others[name] if name in others else getattr(type(decoded), name, part)
            if not hasattr(read, "__get__") and changed_part(part, read):
                self.attributes.append(f"{place}.{name}")
        if self._keeps_unset and hasattr(type(given), "model_fields_set"):
            unset = getattr(decoded, "__pydantic_fields_set__", set()) - given.__pydantic_fields_set__
            return {"unset": sorted(unset)} if unset else {}
        return {}


def _private_attributes(record: object) -> dict[str, Any]:
    attributes, fields = attributes_of(record), layout_of(type(record)).fields
    found = {name: part for name, part in attributes.items() if name not in fields and not name.startswith("__")}
    return found | (attributes.get("__pydantic_private__") or {})


def _pairs(given: Any, decoded: Any) -> Iterator[tuple[str, str, Any, Any]]:
    """Yield the step, the place and both forms of each part."""
    if isinstance(given, _SEQUENCES) and isinstance(decoded, _SEQUENCES):
        for index, (part, other) in enumerate(zip(given, decoded, strict=False)):
            yield f"/{index}", f"[{index}]", part, other
    elif isinstance(given, Mapping) and isinstance(decoded, Mapping):
        for key, other in _twins(given, decoded):
            if type(key) is not str:
                yield "@" + _step(other), " (a key)", key, other
            yield "/" + _step(other), f"[{other!r}]", given[key], decoded[other]
    elif isinstance(given, set | frozenset) and isinstance(decoded, set | frozenset):
        for member, other in _twins(given, decoded):
            yield "@" + _step(other), " (an item)", member, other
    elif layout_of(type(given)).is_record and layout_of(type(decoded)).is_record:
        others = dict(parts_of(decoded))
        for name, part in parts_of(given):
            yield f"/{name}", f".{name}", part, others.get(name, part)


def _twins(given: Collection[Any], decoded: Iterable[Any]) -> Iterator[tuple[Any, Any]]:
    """Pair equal keys or members. By PEP 495, a time in a repeated hour equals none in another zone."""
    own = {one: one for one in given}
    for other in decoded:
        if other in own:
            yield own[other], other
        elif type(other) not in SCALARS:
            yield from [(one, other) for one in given if not changed_part(one, other)][:1]


def _step(key: object) -> str:
    return key if type(key) is str else repr(key)


def restored(value: Any, notes: Notes, is_open: bool) -> Any:
    """Apply notes to a value that was just decoded. `is_open`: its declared type admits parts of any type."""
    has_parts = False
    for name, note in notes.items():
        if name[0] in "/@":
            has_parts = True
        elif name != "as":
            value = _REFINEMENTS[name](value, note)
        elif is_open and (value is None or type(value) is str):
            value = msgspec.convert(value, _TYPES[note]) if note in _TYPES else float(note)
    return _with_parts(value, notes, is_open) if has_parts else value


def _with_parts(value: Any, notes: Notes, is_open: bool) -> Any:
    def part(step: str, one: object, is_open: bool = is_open) -> Any:
        return restored(one, notes[step], is_open) if step in notes else one

    kind: Any = type(value)
    if layout_of(kind).is_record:
        extra, fields = getattr(value, "__pydantic_extra__", None) or {}, _open_fields(kind)
        extra.update({name: part(f"/{name}", one, True) for name, one in extra.items()})
        assign: Any = msgspec.structs.force_setattr if isinstance(value, msgspec.Struct) else object.__setattr__
        for name in [step[1:] for step in notes if step[0] == "/" and step[1:] in fields]:
            assign(value, name, part(f"/{name}", attributes_of(value)[name], fields[name]))
    elif isinstance(value, tuple):
        named = [*_open_fields(kind).values()] or [is_open] * len(value)
        return tuple.__new__(kind, [part(f"/{at}", one, named[at]) for at, one in enumerate(value)])
    elif isinstance(value, list | deque):
        for at, one in enumerate([*value]):
            value[at] = part(f"/{at}", one)
    elif isinstance(value, set | frozenset):
        return kind([part("@" + _step(one), one) for one in value])
    elif isinstance(value, Mapping):
        items = {part("@" + _step(key), key): part("/" + _step(key), one) for key, one in value.items()}
        if kind is dict or not isinstance(value, dict):
            return kind(items)
        value.clear()  # the constructor of a subclass can take other arguments
        value.update(items)
    return value


def _with_offset(value: Any, seconds: float) -> Any:
    return value.astimezone(timezone(timedelta(seconds=seconds))) if isinstance(value, datetime) else value


def _with_zone(value: Any, name: str) -> Any:
    """A time keeps its hour, even a skipped one. If the rules of the zone have changed, it keeps its instant."""
    if not isinstance(value, datetime | time):
        return value
    for fold in (0, 1):
        if (local := value.replace(tzinfo=ZoneInfo(name), fold=fold)).utcoffset() == value.utcoffset():
            return local
    return value.astimezone(ZoneInfo(name)) if isinstance(value, datetime) and value.tzinfo else value


def _with_markup(value: Any, library: str) -> Any:
    module, name = _MARKUP[library]
    return getattr(import_module(module), name)(value) if type(value) is str else value


def _with_unset(value: Any, names: list[str]) -> Any:
    if (fields := getattr(value, "__pydantic_fields_set__", None)) is not None:
        fields.difference_update(names)
    return value


_REFINEMENTS: Final[dict[str, Callable[[Any, Any], Any]]] = {
    "offset": _with_offset,
    "zone": _with_zone,
    "markup": _with_markup,
    "unset": _with_unset,
}


def admits_any(kind: Any) -> bool:
    """Whether an annotation has a place for values of any type, apart from the fields of its classes."""

    def parts(one: Any) -> list[object]:
        return [part for part in arguments_of(one) if not (part is get_origin(one) and _is_container(part))]

    found = reachable(kind, parts)
    return any(one is Any or one is object or isinstance(one, TypeVar) or _is_container(one) for one in found)


def _is_container(kind: object) -> bool:
    is_standard = isinstance(kind, type) and kind.__module__ in _CONTAINER_MODULES and issubclass(kind, Iterable)
    return is_standard and kind not in (str, bytes, bytearray)


def _find_open_fields(kind: Any) -> dict[str, bool]:
    """Apply `admits_any` to each field of a record or a named tuple."""
    if hasattr(kind, "model_fields_set"):
        return {name: admits_any(field.annotation) for name, field in kind.model_fields.items()}
    names, types = getattr(kind, "_fields", None) or layout_of(kind).fields, field_types(kind)
    return {name: admits_any(types.get(name, Any)) for name in names}


_open_fields: Final[Callable[[Any], dict[str, bool]]] = lru_cache(1024)(_find_open_fields)
