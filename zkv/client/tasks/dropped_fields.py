"""Finds a field of a stored argument that its type does not read, such as one that another release has added.

Nearly every argument is encoded again to the stored bytes, and so has lost nothing. Otherwise, a field that the new
encoding lacks can still have been read, by an alias or a validator. It is dropped only if the argument is decoded to
the same value without the field and with another value in it, and no validator looks up its name.
"""

import json
import sys
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import cached_property, partial, reduce
from operator import getitem, methodcaller
from typing import Any, Final, NamedTuple, TypeAlias

from zkv.client.tasks.unset_fields import as_json, parts_of
from zkv.core.client.codec_diagnosis import changed_part
from zkv.core.client.codec_hooks import ID_MARK
from zkv.core.client.codec_types import json_functions, needs_pydantic
from zkv.core.client.codec_validation import open_adapter
from zkv.core.client.codecs import ValueCodec
from zkv.core.formats import apps
from zkv.errors import CodecError

_Path: TypeAlias = tuple[Any, ...]  # keys and indexes
_Edit: TypeAlias = Callable[[Any], object]  # changes an object or an array of JSON in place
_UNKNOWN_NAME: Final = "zkv_unknown_field"


class _Functions(NamedTuple):
    encode: Callable[[Any], bytes]
    decode: Callable[[bytes], Any]


class _Gap(NamedTuple):
    """The names of a stored object or array that its new encoding lacks, and those that it has."""

    depth: int
    missing: _Path
    kept: _Path


class DroppedFields:
    """The test for the arguments of one type. It passes over the fields whose names are in `may_drop`."""

    def __init__(self, kind: Any, may_drop: Collection[str]) -> None:
        self._kind = kind
        self._may_drop = may_drop

    def first(self, data: bytes, value: object) -> str | None:
        """Return the name of a field that was dropped when `data` was decoded to `value`, or None."""
        try:
            again = self._codec.encode(b"", value)
        except CodecError:  # a default or the result of a validator need not be storable
            again = b"null"
        if again == data:
            return None
        stored = json.loads(data)
        alike: dict[_Gap, list[_Path]] = {}  # the items of a long list are tested together
        for path, gap in _gaps(stored, json.loads(again), ()):
            alike.setdefault(gap, []).append(path)
        discarded: set[_Path] = set()  # on purpose, with all that they contain
        for gap in sorted(alike, key=lambda gap: gap.depth):
            paths = [path for path in alike[gap] if discarded.isdisjoint(path[: n + 1] for n in range(gap.depth))]
            for name in self._unread(data, paths, gap.missing):
                is_computed = all(_is_computed(stored, value, path, name) for path in paths)
                if not (is_computed or str(name) in self._may_drop or self._is_looked_up(data, paths, name)):
                    return str(name)
                discarded.update((*path, name) for path in paths)
        return None

    @cached_property
    def _codec(self) -> ValueCodec[Any]:
        """Unlike the codec of the type, this one does not read back what it encodes."""
        functions: Any = _Functions(*json_functions(self._kind))
        return ValueCodec(apps.TABLE, functions)

    @cached_property
    def _adapter(self) -> Any:
        return open_adapter(self._kind) if needs_pydantic(self._kind) else None

    def _unread(self, data: bytes, paths: list[_Path], names: _Path) -> Iterator[str | int]:
        """Yield those of the names whose fields have no effect on the decoded value."""
        if not paths or self._has_effect(data, paths, _add_unknown):  # as in a dict, which takes any name
            return
        for name in names:
            edits: list[_Edit] = [methodcaller("pop", name), partial(_alter, name)]
            if not any(self._has_effect(data, paths, edit) for edit in edits):
                yield name

    def _is_looked_up(self, data: bytes, paths: list[_Path], name: str | int) -> bool:
        """Whether a validator asks for the field, if only to discard it."""
        if self._adapter is None or isinstance(name, int):
            return False
        key = _WatchedKey(name)
        watched = _edited(data, paths, lambda owner: owner.update({key: owner.pop(name)}))
        with suppress(Exception):  # validators are the user's code, and only their lookups count here
            self._adapter.validate_python(watched, strict=False, by_name=True)
        return key.is_looked_up

    def _has_effect(self, data: bytes, paths: list[_Path], edit: _Edit) -> bool:
        """Whether an edit changes the decoded value, apart from defaults that differ each time, such as a new id."""
        edited = json.dumps(_edited(data, paths, edit)).encode().replace(b'{"$oid":', ID_MARK)
        try:
            before, changed, after = (dict(_leaves(self._codec.decode(b"", one))) for one in (data, edited, data))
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


def _gaps(stored: Any, again: Any, path: _Path) -> Iterator[tuple[_Path, _Gap]]:
    """Yield each part of `stored` that has names which `again` lacks."""
    if not isinstance(stored, dict | list) or stored == again:
        return
    own, kept = dict(parts_of(stored)), dict(parts_of(again))
    if names := tuple(name for name in own if name not in kept):
        # A Struct that is stored as an array drops its last items.
        yield path, _Gap(len(path), names if isinstance(stored, dict) else names[-1:], tuple(kept))
    for name, part in own.items():
        yield from _gaps(part, kept.get(name), (*path, name))


def _is_computed(stored: Any, value: Any, path: _Path, name: Any) -> bool:
    """Whether the model at this path computes the value that the job has stored."""
    for step in path:
        is_item = isinstance(value, list | tuple) and step in range(len(value))
        stored = stored[step]
        value = value[step] if is_item else (value if isinstance(value, dict) else dict(parts_of(value))).get(step)
    return name in getattr(type(value), "model_computed_fields", ()) and as_json(getattr(value, name)) == stored[name]


def _leaves(value: object, path: _Path = (), owners: tuple[int, ...] = ()) -> Iterator[tuple[_Path, object]]:
    parts = list(parts_of(value))
    yield path, type(value).__name__ if parts else value
    for step, part in parts:
        if id(part) not in owners:  # an excluded field can refer to its owner
            yield from _leaves(part, (*path, step), (*owners, id(value)))


def _edited(data: bytes, paths: list[_Path], edit: _Edit) -> Any:
    stored = json.loads(data)
    for path in paths:
        edit(reduce(getitem, path, stored))
    return stored


def _add_unknown(owner: Any) -> None:
    if isinstance(owner, dict):
        owner[_UNKNOWN_NAME] = next(iter(owner.values()))
    else:
        owner.append({_UNKNOWN_NAME: 1})


def _alter(name: str | int, owner: Any) -> None:
    """Text stays text, and a number a number, because a validator may treat all values of an object alike."""
    value = owner[name]
    owner[name] = type(value)(not value) if isinstance(value, int | float) else f"{value}1"
