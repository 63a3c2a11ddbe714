"""The marks by which a model tells its own objects: its required fields, and the values of its literals."""

from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from typing import Any, Literal

from zkv.client.models.shapes import Field, Shape, converts_objects
from zkv.documents.store.layout.bson_codec import Document


def fixed_texts(kind: Any, fields: Sequence[Field]) -> tuple[tuple[str, ...], ...]:
    """List the stored name and the text of each field that accepts only one text, for a `TextReader`."""
    tested = [] if converts_objects(kind) else [one for one in fields if one.stored != "_id"]
    return tuple(sorted((one.stored, *texts) for one in tested if len(texts := _texts(one)) == 1))


def conditions(kind: Any, fields: Sequence[Field], prefix: str) -> Iterator[Document]:
    """Yield the marks of a model as filters, which each valid object at the path `prefix` matches.

    The name of a stored guard index is a hash of these filters, so any change of them needs a migration.
    """
    for field in fields:
        if field.stored == "_id" or any("." in name or name.startswith("$") for name in field.names):
            continue
        if field.is_required and not converts_objects(kind):
            yield {"$or": [{prefix + name: {"$exists": True}} for name in field.names]}
        if _has_one_value(field) and type(field.shape.choices[0]) is str and _texts(field):
            yield {prefix + field.stored: {"$in": [*_texts(field), None]}}


def has_other_literal(stored: Document, fields: Sequence[Field], load: Callable[[Any, Shape], Any]) -> bool:
    """Whether the object has another value in a field that allows only one."""
    fixed = filter(_has_one_value, fields)
    return any(load(stored.get(one.stored), one.shape) not in (None, *one.shape.choices) for one in fixed)


def lacks_required(stored: Document, fields: Sequence[Field], read: Callable[[Document], Any]) -> bool:
    """Whether the object lacks a required field that no validator supplies at a `read`."""
    if any(field.is_required and field.stored not in stored for field in fields):
        try:
            read(stored)
        except ValueError, TypeError, LookupError:
            return True
    return False


def _is_tag(field: Field) -> bool:
    """Whether the field is a literal or an enum."""
    kinds = [kind for kind, _ in field.shape.options]
    return bool(kinds) and all(kind is Literal or isinstance(kind, type(Enum)) for kind in kinds)


def _has_one_value(field: Field) -> bool:
    return _is_tag(field) and len(field.shape.choices) == 1


def _texts(field: Field) -> list[str]:
    """List the texts that a tag accepts, unless users' code can accept others."""
    if field.converts or not _is_tag(field) or any(reads_any_value(kind) for kind, _ in field.shape.options):
        return []
    return [one for one in map(_value, field.shape.choices) if isinstance(one, str)]


def reads_any_value(kind: Any) -> bool:
    """Whether this is an enum that decides itself about unknown values."""
    return isinstance(kind, type(Enum)) and any("_missing_" in vars(one) for one in kind.__mro__ if one is not Enum)


def _value(choice: Any) -> Any:
    return choice.value if isinstance(choice, Enum) else choice
