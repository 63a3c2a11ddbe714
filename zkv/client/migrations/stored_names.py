"""Gives each field of a document the one name under which its model stores it, and loses no value by that.

A stored object can have an old name such as `note` beside the mark `_zkv_copy_note`. The mark is a digest of the value
that both names had when the model last wrote them. So it shows which of the two was written later.
"""

from hashlib import blake2b
from typing import Any, Final, NamedTuple

from zkv.client.models.mapping import ModelMapping
from zkv.client.models.records import KEEP_NAME, STOP_OLD_RELEASE
from zkv.client.models.shapes import Field, Shape, fields_in
from zkv.client.models.values import Values
from zkv.documents.migrations import Rejected
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.documents.values import sort_key

_MARK: Final = "_zkv_copy_"


def with_own_names(mapping: ModelMapping[Any], document: Document, *, moves: bool, may_change: bool) -> Document:
    """Return the document without the other names of its fields, or the same object if it has none. Raises Rejected.

    Without `moves`, a value that has only an old name keeps it, so that a migration function can still convert it.
    """
    settled = _Settling(mapping.values(), moves, may_change).of_object(document, mapping.fields)
    return document if encode(settled) == encode(document) else settled


class _Settling(NamedTuple):
    values: Values
    moves: bool
    may_change: bool

    def of_object(self, stored: Document, fields: list[Field]) -> Document:
        for field in fields:
            olds = [name for name in field.other_names if name in stored or _MARK + name in stored]
            if olds and (self.moves or field.stored in stored):
                stored = self._with_one_name(stored, field, olds)
            if field.stored in stored:
                stored = stored | {field.stored: self._of_value(stored[field.stored], field.shape)}
        return stored

    def _of_value(self, stored: Any, shape: Shape) -> Any:
        if isinstance(stored, list):
            return [self._of_value(one, shape.item(at)) for at, one in enumerate(stored)]
        if not isinstance(stored, dict):
            return stored
        if shape.models:
            return self.of_object(stored, fields_in(self.values.model_of(stored, shape)))
        return {name: self._of_value(one, shape.entries) for name, one in stored.items()}

    def _with_one_name(self, stored: Document, field: Field, olds: list[str]) -> Document:
        present = [name for name in field.names if name in stored]
        latest = {field.stored: _latest(stored, present, olds)} if present else {}
        if not self.may_change:
            what = f"{STOP_OLD_RELEASE}; {KEEP_NAME.format(olds[0])}"
            raise Rejected(f"`{olds[0]}` must become `{field.stored}`, which the old release would miss", what)
        renamed = {field.stored if name in present else name: one for name, one in stored.items()}
        return {name: one for name, one in renamed.items() if name.removeprefix(_MARK) not in olds} | latest


def _latest(stored: Document, present: list[str], olds: list[str]) -> Any:
    """Return the value that was written last under one of the `present` names. Raises Rejected if nothing shows it."""
    first, *others = present
    digest = _digest(stored[first])
    for old in olds:
        if old not in stored and stored[_MARK + old] == digest:
            what = f"through `raw`, unset `{_MARK}{old}`, and also `{first}` if the old release has removed the value"
            raise Rejected(f"`{first}` has a value, but its old name `{old}` was unset", what)
    changed = [name for name in others if stored.get(_MARK + name) != _digest(stored[name])]
    if not changed or any(stored.get(_MARK + name) != digest for name in changed):
        changed.insert(0, first)
    for name in changed:
        if sort_key(stored[name]) != sort_key(stored[changed[0]]):
            what = "nothing shows which is newer; through `raw`, give both names the right value"
            raise Rejected(f"`{changed[0]}` differs from its old name `{name}`", what)
    return stored[changed[0]]


def _digest(value: Any) -> str:
    return blake2b(encode({"": value}), digest_size=8).hexdigest()
