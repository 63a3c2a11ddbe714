"""Tells a model that knows only the old name of a field that another model has renamed it.

An object that began with the new name has no copy and no mark (see `old_names`), so a later old name would look like a
leftover. Therefore the collection records its renames, and such a write is refused. A record has three texts:

- `("alias", "lines.note", "remark")`: at this path, a model reads `note` as an alias of the stored name `remark`.
- `("python", "lines.note", "remark")`: the same, but `note` is the field's name in Python. Most such aliases are no
  renames, so only a migration records them.
- `("same", "gifts.", "lines.")`: the first path has the model of the second. So a model can contain itself.
- `("reader", "lines.", ...)`: the `Signature` of a model at this path, as JSON. The records within an object apply only
  if it fits one of them, because the documents of other models can have the same names.

A path leaves out the positions in arrays, and has `*` for the key of a dict.
"""

import json
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from zkv.client.models.kinds import Signature, signature_of
from zkv.client.models.old_names import has_copy
from zkv.client.models.shapes import Field, Refused, Shape, fields_in
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Rename
from zkv.documents.values import MISSING, sort_key

_ALIAS: Final = "alias"
_PYTHON: Final = "python"
_SAME: Final = "same"
_READER: Final = "reader"
_FieldsOf = Callable[[Any], list[Field]]


def renames_in(kind: Any, fields: Sequence[Field], fields_of: _FieldsOf) -> set[Rename]:
    """Return the records of a model with these fields, and of its nested models."""
    records = {_reader("", kind, fields)}
    for parent, field in _all_fields(fields, fields_of, records):
        records |= {(_PYTHON if old == field.name else _ALIAS, parent + old, field.stored) for old in field.other_names}
    return _if_any_name(records)


def of_writes(records: set[Rename]) -> set[Rename]:
    """Select the records that a model's first write stores."""
    return _if_any_name({one for one in records if one[0] != _PYTHON})


def _if_any_name(records: set[Rename]) -> set[Rename]:
    """Return no records if none names a field. Leave out the readers with no other record at or below their path."""
    paths = [path for kind, path, _ in records if kind != _READER] if new_names(records) else []
    return {one for one in records if any(path.startswith(one[1]) for path in paths)}


def _reader(path: str, kind: Any, fields: Sequence[Field]) -> Rename:
    return _READER, path, json.dumps(signature_of(kind, fields))


def _all_fields(fields: Sequence[Field], fields_of: _FieldsOf, records: set[Rename]) -> Iterator[tuple[str, Field]]:
    """Yield the fields at any depth, each after its object's path. Each nested model adds one of `records`."""
    first_paths: dict[Any, str] = {}
    waiting = deque(("", one) for one in fields if one.stored != "_id")
    while waiting:
        parent, field = waiting.popleft()
        yield parent, field
        for path, kind in _nested_models(field, parent):
            if kind in first_paths:
                records.add((_SAME, path, first_paths[kind]))
            else:
                first_paths[kind] = path
                records.add(_reader(path, kind, fields_of(kind)))
                waiting += [(path, one) for one in fields_of(kind)]


def _nested_models(field: Field, parent: str) -> list[tuple[str, Any]]:
    """List the models with fields that a field can hold, with their paths under each of its names."""
    with suppress(Refused, NameError):  # an annotation that cannot be resolved matters only if it has a value
        found = [one for name in field.names for one in _models_in(field.shape, f"{parent}{name}.")]
        return [(path, kind) for path, kind in found if fields_in(kind)]
    return []


def _models_in(shape: Shape, path: str, outer: Sequence[Any] = ()) -> list[tuple[str, Any]]:
    """List the models of a shape with their paths, also those within its arrays and dicts."""
    if not shape.options or shape.allows(object) or all(one in outer for one in shape.annotations):
        return []
    outer = [*outer, *shape.annotations]
    inner = _models_in(shape.items, path, outer) + _models_in(shape.entries, f"{path}*.", outer)
    return [(path, kind) for kind in shape.models] + inner


def new_names(records: Collection[Rename]) -> frozenset[str]:
    """Return the names to which fields were renamed, at any path."""
    return frozenset([new for kind, _, new in records if kind in (_ALIAS, _PYTHON)])


class Renames(NamedTuple):
    """The records of a collection, and the `paths` by which they name one object of a document."""

    records: Collection[Rename]
    paths: Collection[str] = ("",)

    def within(self, name: str) -> "Renames":
        """Return the renames for the value of a field or key of the object."""
        paths = {f"{path}{step}." for path in self.paths for step in (name, "*")}
        paths |= {first for kind, path, first in self.records if kind == _SAME and path in paths}
        return Renames(self.records, [one for one in paths if any(path.startswith(one) for _, path, _ in self.records)])

    def of_object(self, *versions: Document) -> "Renames":
        """Leave out the paths at which no recorded model can read any of these versions of the object."""
        unfit: set[str] = set()
        fit: set[str] = set()
        for kind, path, signature in self.records:
            if kind == _READER and path in self.paths:
                (fit if any(map(Signature(*json.loads(signature)).fits, versions)) else unfit).add(path)
        return Renames(self.records, [one for one in self.paths if one in fit or one not in unfit])

    def old_names(self, new: str) -> list[str]:
        """List the names that other models read if the object lacks `new`."""
        found = [path for kind, path, name in self.records if kind in (_ALIAS, _PYTHON) and name == new]
        return [path.rpartition(".")[2] for path in found if path[: path.rfind(".") + 1] in self.paths]

    def hiding(self, stored: Document, old: str) -> list[str]:
        """List the names in the object that other models read in place of `old`.

        Many aliases are no renames. So if the object has a Python name that is no copy, that is a field of its own.
        """
        kinds = (_ALIAS,) if old in stored and not has_copy(stored, old) else (_ALIAS, _PYTHON)
        paths = [path + old for path in self.paths]
        return sorted(new for kind, path, new in self.records if kind in kinds and path in paths and new in stored)


def require_noticed(stored: Document, old: str, new: str, value: Any) -> None:
    """Raise Refused if a model that reads `new` would miss that `old` gets this value, or MISSING."""
    if value is MISSING or not (has_copy(stored, old) or (old in stored and sort_key(value) == sort_key(stored[new]))):
        what = f"another model has renamed `{old}` to `{new}`, and would miss this change of `{old}`"
        rollback = f"after a rollback, `$rename` `{new}` to `{old}` through `raw`"
        raise Refused(what, f"write with that model; {rollback}; if they are two fields, declare both in this model")
