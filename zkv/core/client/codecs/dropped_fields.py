"""Finds a field of a job's argument or of a row that its type does not read, such as one that another release added.

Nearly every value is encoded again to the stored bytes, and so has lost nothing. Otherwise, a name that the new
encoding lacks counts only if it is a field of the producer's type, and not of this one. Such a field can still have
been read, by an alias or a validator. It is dropped only if the JSON is decoded to the same value without the
field and with another value in it, and no validator looks up its name.
"""

import json
import sys
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import cached_property, partial
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec

from zkv.core.client.codecs.declared_fields import DeclaredFields, declared_fields, foreign_names
from zkv.core.client.codecs.diagnosis import changed_part
from zkv.core.client.codecs.hooks import ID_MARK
from zkv.core.client.codecs.object_state import as_json, parts_of
from zkv.core.client.codecs.types import json_functions, needs_pydantic
from zkv.core.client.codecs.validation import open_adapter
from zkv.core.client.codecs.value_codec import ValueCodec
from zkv.core.formats import apps
from zkv.errors import CodecError, InvalidRequest

_Path: TypeAlias = tuple[Any, ...]  # keys and indexes
_Edit: TypeAlias = Callable[[Any], object]  # changes an object or an array of JSON in place
WITHOUT_FIELDS: Final = (Any, object, str, int, float, bool, bytes, dict, list)
_UNKNOWN_NAME: Final = "zkv_unknown_field"
_PARSED_ID_MARK: Final = b'{"zkv_object_id":'  # a parser cannot tell ID_MARK from a user's key "$oid"
_ALONE_MAX: Final = 8  # more similar objects than this share one test, because each test decodes the whole value
_FIELDS_MAX: Final = 100  # a larger dict is no TypedDict
_DESCRIPTION_BYTES_MAX: Final = 1_000  # each job stores it, and a type can reach hundreds of classes


class _Functions(NamedTuple):
    encode: Callable[[Any], bytes]
    decode: Callable[[bytes], Any]


class _Gap(NamedTuple):
    """The foreign fields of a stored object or array that its new encoding lacks, and the names that it has."""

    depth: int
    missing: _Path
    kept: _Path


def names_to_drop(given: Any) -> frozenset[str]:
    """Return the names in the option `may_drop`. Raises InvalidRequest."""
    names = [given] if isinstance(given, str) else given
    if not isinstance(names, Collection) or not all(isinstance(name, str) for name in names):
        raise InvalidRequest(f"may_drop must be a list of the names of parameters or fields, not {given!r}")
    return frozenset(names)


class DroppedFields:
    """The test for the values of one type. It passes over the fields whose names are in `may_drop`."""

    def __init__(self, kind: Any, may_drop: Collection[str]) -> None:
        self._kind = kind
        self._may_drop = may_drop

    @cached_property
    def description(self) -> bytes:
        """The declared fields of the type as a job stores them, or nothing if they are too many."""
        stored = msgspec.json.encode(self._declared)
        return stored if len(stored) <= _DESCRIPTION_BYTES_MAX else b""

    def first(self, data: bytes, value: object, description: bytes) -> str | None:
        """Return the name of a field that was dropped when `data` was decoded to `value`, or None.

        `description` is that of the producer. It is empty for a row, and for a job that was stored without one.
        """
        if self._has_iterators:  # encoding consumes them
            value = self._codec.decode(b"", data)
        try:
            again = self._codec.encode(b"", value)
        except CodecError:  # a default or the result of a validator need not be storable
            again = b"null"
        if again == data:
            return None
        stored = _parsed(data)
        discarded: set[_Path] = set()  # on purpose, with all that they contain
        for gap, group in _grouped(self._foreign_gaps(stored, _parsed(again), description), value):
            paths = [path for path in group if discarded.isdisjoint(path[: n + 1] for n in range(gap.depth))]
            for name in self._unread(data, paths, gap.missing):
                is_computed = all(_is_computed(stored, value, path, name) for path in paths)
                if not (is_computed or str(name) in self._may_drop or self._is_looked_up(data, paths, name)):
                    return str(name)
                discarded.update((*path, name) for path in paths)
        return None

    def first_replaced(self, data: bytes, new: bytes) -> str | None:
        """Return the name of a field of `data` that the type does not read and that `new` lacks, or None."""
        try:
            return self.first(data, self._codec.decode(b"", data), b"")
        except CodecError:  # the type reads nothing, so only the names can tell
            pass
        with suppress(ValueError, RecursionError):  # what is no JSON has no fields
            for _, gap in self._foreign_gaps(_parsed(data), _parsed(new), b""):
                if names := [name for name in map(str, gap.missing) if name not in self._may_drop]:
                    return names[0]
        return None

    def _foreign_gaps(self, stored: Any, again: Any, description: bytes) -> Iterator[tuple[_Path, _Gap]]:
        producers = msgspec.json.decode(description, type=DeclaredFields) if description else None
        for path, gap in _gaps(stored, again, ()):
            if names := foreign_names(self._declared, producers, path, gap.missing):
                yield path, gap._replace(missing=names)

    @cached_property
    def _declared(self) -> DeclaredFields:
        return declared_fields(self._kind)

    @cached_property
    def _codec(self) -> ValueCodec[Any]:
        """Unlike the codec of the type, this one does not read back what it encodes."""
        functions: Any = _Functions(*json_functions(self._kind))
        return ValueCodec(apps.TABLE, functions)

    @cached_property
    def _adapter(self) -> Any:
        return open_adapter(self._kind) if needs_pydantic(self._kind) else None

    @cached_property
    def _has_iterators(self) -> bool:
        return self._adapter is not None and "'type': 'generator'" in repr(self._adapter.core_schema)

    def _unread(self, data: bytes, paths: list[_Path], names: _Path) -> Iterator[str | int]:
        """Yield those of the names whose fields have no effect on the decoded value."""
        if not paths or self._has_effect(data, paths, _add_unknown):  # as in a dict, which takes any name
            return
        for name in names:
            edits: list[_Edit] = [partial(_remove, name), partial(_alter, name)]
            if not any(self._has_effect(data, paths, edit) for edit in edits):
                yield name

    def _is_looked_up(self, data: bytes, paths: list[_Path], name: str | int) -> bool:
        """Whether a validator asks for the field, if only to discard it, and does not ask for every name."""
        if self._adapter is None or isinstance(name, int):
            return False
        is_looked_up_as = partial(self._is_looked_up_as, data, paths, name)
        return is_looked_up_as(name) and not is_looked_up_as(f"{name}zkv")

    def _is_looked_up_as(self, data: bytes, paths: list[_Path], name: str, new_name: str) -> bool:
        key = _WatchedKey(new_name)
        watched = _edited(data, paths, lambda owner: owner.update({key: owner.pop(name)}))
        with suppress(Exception):  # validators are the user's code, and only their lookups count here
            self._adapter.validate_python(watched, strict=False, by_name=True)
        return key.is_looked_up

    def _has_effect(self, data: bytes, paths: list[_Path], edit: _Edit) -> bool:
        """Whether an edit changes the decoded value, apart from defaults that differ each time, such as a new id."""
        same = _written(_edited(data, paths, lambda _: None))  # a type that keeps raw JSON also sees its spacing
        edited = _written(_edited(data, paths, edit))
        try:
            before, changed, after = (dict(_leaves(self._codec.decode(b"", one))) for one in (same, edited, same))
        except CodecError:
            return True
        stable = (path for path in before if not changed_part(before[path], after.get(path, ...)))
        return len(changed) != len(before) or any(changed_part(before[path], changed.get(path, ...)) for path in stable)


class _WatchedKey(str):
    """Notes its lookups, also in copies of its dict. pydantic's do not count, as it tries each variant of a union."""

    is_looked_up = False
    __hash__ = str.__hash__

    def __eq__(self, other: object) -> bool:
        return self._equals(other)

    def __ne__(self, other: object) -> bool:
        return not self._equals(other)

    def _equals(self, other: object) -> bool:
        is_equal = str(self) == other
        if is_equal and sys._getframe(2).f_globals.get("__package__") != "pydantic":
            self.is_looked_up = True
        return is_equal


def _grouped(gaps: Iterator[tuple[_Path, _Gap]], value: object) -> Iterator[tuple[_Gap, list[_Path]]]:
    """Yield each gap with the paths that one test covers, the outer ones first."""
    alike: dict[tuple[_Gap, tuple[type, ...]], list[_Path]] = {}
    for path, gap in gaps:
        alike.setdefault((gap, _possible_types(value, path)), []).append(path)
    for (gap, _), paths in sorted(alike.items(), key=lambda item: item[0][0].depth):
        groups = [paths] if len(paths) > _ALONE_MAX else [[path] for path in paths]
        for group in groups:
            yield gap, group


def _gaps(stored: Any, again: Any, path: _Path) -> Iterator[tuple[_Path, _Gap]]:
    """Yield each part of `stored` that has names which `again` lacks."""
    if stored == again:
        return
    if again is None or isinstance(again, str):
        stored, again = _opened(stored), _opened(again)
    if not isinstance(stored, dict | list):
        return
    own, kept = dict(parts_of(stored)), dict(parts_of(again))
    if names := tuple(name for name in own if name not in kept):
        yield path, _Gap(len(path), names, tuple(kept))
    for name, part in own.items():
        yield from _gaps(part, kept.get(name), (*path, name))


def _is_computed(stored: Any, value: Any, path: _Path, name: Any) -> bool:
    """Whether the model at this path computes the value that the job has stored."""
    model = _decoded_part(value, path)
    if name not in getattr(type(model), "model_computed_fields", ()):
        return False
    for step in (*path, name):
        stored = _opened(stored)[step]
    return bool(as_json(getattr(model, name)) == stored)


def _decoded_part(value: Any, path: _Path) -> Any:
    """Return None if the part has got another name or place."""
    for step in path:
        is_item = isinstance(value, list | tuple) and step in range(len(value))
        value = value[step] if is_item else (value if isinstance(value, dict) else dict(parts_of(value))).get(step)
    return value


def _possible_types(value: Any, path: _Path) -> tuple[type, ...]:
    """List the types that the part at a stored path can have. A renamed field can be any field of its owner."""
    if not path:
        return (type(value),)
    parts = [_decoded_part(value, path[:1])]
    if parts[0] is None and not (isinstance(value, Collection) and len(value) > _FIELDS_MAX):
        parts = [part for _, part in parts_of(value)]
    return tuple(kind for part in parts for kind in _possible_types(part, path[1:]))


def _leaves(value: object, path: _Path = (), owners: tuple[int, ...] = ()) -> Iterator[tuple[_Path, object]]:
    parts = list(parts_of(value))
    yield path, type(value).__name__ if parts else value
    for step, part in parts:
        if id(part) not in owners:  # an excluded field can refer to its owner
            yield from _leaves(part, (*path, step), (*owners, id(value)))


def _parsed(data: bytes) -> Any:
    return json.loads(data.replace(ID_MARK, _PARSED_ID_MARK))


def _written(stored: Any) -> bytes:
    return json.dumps(stored).encode().replace(_PARSED_ID_MARK, ID_MARK)


def _opened(part: Any) -> Any:
    """Parse a text that holds an object or an array, as a field of the type `pydantic.Json` does."""
    if isinstance(part, str) and part.startswith(("{", "[")):
        with suppress(ValueError, RecursionError):
            return json.loads(part)
    return part


def _edited(data: bytes, paths: list[_Path], edit: _Edit) -> Any:
    return _edited_part(_parsed(data), paths, edit)


def _edited_part(part: Any, paths: list[_Path], edit: _Edit) -> Any:
    owner, inner = _opened(part), dict[Any, list[_Path]]()
    for path in paths:
        if path:
            inner.setdefault(path[0], []).append(path[1:])
        else:
            edit(owner)
    for step, rests in inner.items():
        owner[step] = _edited_part(owner[step], rests, edit)
    return owner if owner is part else json.dumps(owner)


def _remove(name: str | int, owner: Any) -> None:
    """A Struct that is stored as an array drops all items from one on."""
    del owner[name if isinstance(name, str) else slice(name, None)]


def _add_unknown(owner: Any) -> None:
    if isinstance(owner, dict):
        owner[_UNKNOWN_NAME] = next(iter(owner.values()))
    else:
        owner.append({_UNKNOWN_NAME: 1})


def _alter(name: str | int, owner: Any) -> None:
    """Text stays text, and a number a number, because a validator may treat all values of an object alike."""
    value = owner[name]
    owner[name] = type(value)(not value) if isinstance(value, int | float) else f"{value}1"
