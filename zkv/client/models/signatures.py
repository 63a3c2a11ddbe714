"""Describes which objects a model can read, so that a process without that model can tell them from others."""

from collections.abc import Sequence
from enum import Enum
from typing import Any, Literal, NamedTuple

from zkv.client.models.shapes import Field, converts_objects
from zkv.documents.store.layout.bson_codec import Document


class Signature(NamedTuple):
    """The objects have the `required` fields. Each of the `tags` is a field's name, followed by its allowed texts."""

    required: tuple[str, ...] = ()
    tags: tuple[tuple[str, ...], ...] = ()

    def fits(self, stored: Document) -> bool:
        """Whether the model may be able to read this object."""
        if not all(name in stored for name in self.required):
            return False
        return all(stored[name] in texts for name, *texts in self.tags if isinstance(stored.get(name), str))


def signature_of(kind: Any, fields: Sequence[Field]) -> Signature:
    """Return the signature of a model with these fields."""
    tested = [] if converts_objects(kind) else [one for one in fields if one.stored != "_id" and not one.other_names]
    required = tuple(sorted(one.stored for one in tested if one.is_required))
    return Signature(required, tuple(sorted((one.stored, *texts) for one in tested if (texts := _tags(one)))))


def _tags(field: Field) -> list[str]:
    """List the texts that a field accepts, if it is a literal or an enum."""
    if field.converts or not all(kind is Literal or isinstance(kind, type(Enum)) for kind, _ in field.shape.options):
        return []
    if any(_reads_any_value(kind) for kind, _ in field.shape.options if kind is not Literal):
        return []
    values = [one.value if isinstance(one, Enum) else one for one in field.shape.choices]
    return [one for one in values if isinstance(one, str)]


def _reads_any_value(enum: Any) -> bool:
    return any("_missing_" in vars(one) for one in enum.__mro__ if one is not Enum)
