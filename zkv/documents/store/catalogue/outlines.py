"""The *outline* of a model: the names and types of its fields, for an import, which does not have the model's code.

The template of a name has the outlines that were declared for it. A shared collection also records that of the model
which has created it. An older release ignores the attributes that it does not know, but rejects each value of an
unknown type. So what an outline says in addition goes into a new attribute.
"""

from typing import Final

import msgspec

from zkv.documents.store.layout.collection import ModelRecord

_RECORD: Final = "outline"
Choice = str | int | bool


class FieldOutline(msgspec.Struct, frozen=True, omit_defaults=True):
    """One field, by its stored name.

    - `types`: text, int, float, decimal, bool, date, day, uuid, objectid, array or object. Without any, all values fit.
    - `choices`: the only values that fit, if there are any.
    - `other_names`: those that the field has in Python, or had earlier.
    - `fields`: those of a nested model.
    - `items`, `keys`, `entries`: what the items of an array are, and free keys and their values. These have no name.
    - `positions`: the items of a tuple with a fixed length.
    - `alternatives`: those of a union, of which one must fit.
    - `class_name`: the class in Python, if the other attributes do not say which values it takes.
    """

    name: str
    types: tuple[str, ...] = ()
    is_required: bool = False
    allows_none: bool = False
    choices: tuple[Choice, ...] = ()
    other_names: tuple[str, ...] = ()
    fields: "tuple[FieldOutline, ...]" = ()
    items: "FieldOutline | None" = None
    entries: "FieldOutline | None" = None
    positions: "tuple[FieldOutline, ...]" = ()
    keys: "FieldOutline | None" = None
    alternatives: "tuple[FieldOutline, ...]" = ()
    class_name: str = ""
    forbids_other_fields: bool = False


class Outline(msgspec.Struct, frozen=True, omit_defaults=True):
    """One model. With `kinds`, it reads only the documents whose `tag` has one of them.

    `has_checks` says that it has validators or constraints, also in a nested model.
    """

    name: str
    fields: tuple[FieldOutline, ...]
    tag: str = ""
    kinds: tuple[Choice, ...] = ()
    forbids_other_fields: bool = False
    has_checks: bool = False

    def encoded(self) -> str:
        """Return the stored text."""
        return msgspec.json.encode(self).decode()

    def as_record(self) -> ModelRecord:
        """Return the record for the index row of a collection."""
        return _RECORD, "", self.encoded()


def decode_outline(text: str) -> Outline:
    """Undo `Outline.encoded`."""
    return msgspec.json.decode(text, type=Outline)


def outlines_in(records: frozenset[ModelRecord]) -> tuple[Outline, ...]:
    """Select the outlines among the records of a collection."""
    return tuple(decode_outline(text) for what, _, text in sorted(records) if what == _RECORD)
