"""Decides whether a stored object is of a model's kind. No other module does.

An object of another kind is filtered as it is stored, and replaced whole. Only the fields that its own model declares
alike keep their defaults. There are two ways to know such an object:

- It lacks the model's marks: a required field, or the value of a tag. That needs no other model, so the marks also
  serve hidden indexes as `conditions`, and other processes as a `Signature`.
- The app declares another kind of model for the collection, and that fits the document better.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from enum import Enum
from typing import Any, Literal, NamedTuple, Protocol, TypeVar

from zkv.client.models.old_names import held_names
from zkv.client.models.shapes import Field, Shape, converts_objects, fields_in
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
    """Return the marks of a model with these fields, for a process that does not have the model."""
    tested = [] if converts_objects(kind) else [one for one in fields if one.stored != "_id" and not one.other_names]
    required = tuple(sorted(one.stored for one in tested if one.is_required))
    return Signature(required, tuple(sorted((one.stored, *texts) for one in tested if (texts := _texts(one)))))


def conditions(kind: Any, fields: Sequence[Field], prefix: str) -> Iterator[Document]:
    """Yield the marks of a model as filters, which each valid object at the path `prefix` matches."""
    for field in fields:
        if field.stored == "_id" or any("." in name or name.startswith("$") for name in field.names):
            continue
        if field.is_required and not converts_objects(kind):
            yield has_one_of(field.names, prefix)
        if _has_one_value(field) and type(field.shape.choices[0]) is str and _texts(field):
            yield {prefix + field.stored: {"$in": [*_texts(field), None]}}


def has_one_of(names: Sequence[str], prefix: str) -> Document:
    """Build the filter for an object at the path `prefix` that has one of these names."""
    return {"$or": [{prefix + name: {"$exists": True}} for name in names]}


def lacks_marks(stored: Document, fields: Sequence[Field], load: Callable[[Any, Shape], Any], read: Any) -> bool:
    """Whether the object has another tag, or lacks a required field that no validator supplies at a `read`."""
    for field in filter(_has_one_value, fields):
        if load(stored.get(field.stored), field.shape) not in (None, *field.shape.choices):
            return True
    if any(field.is_required and stored.keys().isdisjoint(field.names) for field in fields):
        try:
            read(stored)
        except (ValueError, TypeError, LookupError):
            return True
    return False


def is_same_kind(first: Sequence[Field], second: Sequence[Field]) -> bool:
    """Whether one of two models only adds fields with defaults to the other, and none of these is a tag."""
    return _only_adds(first, second, set()) or _only_adds(second, first, set())


class Reader(Protocol):
    """A model that an app declares for a collection."""

    @property
    def fields(self) -> Sequence[Field]:
        """The top-level fields."""
        ...

    def differing(self, document: Document) -> Sequence[Field]:
        """List the fields that the document lacks, or has in another form than the model stores."""
        ...

    def reads(self, document: Document) -> bool:
        """Whether the document is valid."""
        ...


R = TypeVar("R", bound=Reader)


def rival_of(document: Document, own: Sequence[R], rivals: Sequence[R]) -> R | None:
    """Return the model that reads the document and fits it best, if that is a rival. In a tie, it is none."""
    readers = [*own, *rivals]
    claims = [_claimed_tags(document, one) for one in readers]
    tags = set().union(*claims)
    ranked = sorted(zip(readers, claims, strict=True), key=lambda pair: _misfit(document, pair[0], tags - pair[1]))
    best = next((reader for reader, _ in ranked if reader.reads(document)), None)
    return best if best in rivals else None


def shared_names(own: Sequence[Field], other: Sequence[Field]) -> frozenset[str]:
    """Return the names of the fields that two models declare alike. Nothing shows that two factories are alike."""
    theirs = {one.stored: one for one in other if not one.has_factory}
    return frozenset(one.stored for one in own if one.stored in theirs and is_same_kind([one], [theirs[one.stored]]))


def stored_by_others(model: Any, others: Sequence[Any]) -> dict[Any, set[str]]:
    """Return, for a model and its nested ones, the names that the other models store in the same objects."""
    found: dict[Any, set[str]] = defaultdict(set)
    pairs = [(model, other) for other in others]
    for own, other in pairs:
        theirs = {one.stored: one for one in fields_in(other)}
        found[own].update(theirs)
        for field in fields_in(own):
            nested = _models_in(theirs[field.stored].shape) if field.stored in theirs else []
            pairs += [(one, two) for one in _models_in(field.shape) for two in nested if (one, two) not in pairs]
    return dict(found)


def _models_in(shape: Shape) -> list[Any]:
    return [kind for one in (shape, shape.items, shape.entries, shape.entries.items) for kind in one.models]


def _claimed_tags(document: Document, reader: Reader) -> set[str]:
    """Return the names of the model's tags that have their default in the document."""
    tags = [one for one in reader.fields if _is_tag(one) and one.stored in document and one.is_constant]
    return {one.stored for one in tags if one.default is not None and document[one.stored] == _value(one.default())}


def _misfit(document: Document, reader: Reader, claimed_by_others: set[str]) -> tuple[int, int, int]:
    """Rank a model by its tags that have another model's default, by the names that it lacks, and by other forms."""
    tags = [one for one in reader.fields if one.stored in claimed_by_others and one.is_constant]
    surplus = document.keys() - {"_id", *(name for one in reader.fields for name in held_names(document, one))}
    return len(tags), len(surplus), len(reader.differing(document))


def _only_adds(few: Sequence[Field], many: Sequence[Field], seen: set[tuple[Any, Any]]) -> bool:
    added = {one.stored: one for one in many}
    for field in few:
        other = added.pop(field.stored, None)
        if other is None or _default(field) != _default(other) or not _extends(field.shape, other.shape, seen):
            return False
    return not any(one.is_required or _is_tag(one) for one in added.values())


def _default(field: Field) -> tuple[Any, ...]:
    value = field.default() if field.is_constant and field.default else None
    is_number = type(value) in (int, float, Decimal)
    return field.is_required, field.is_constant, Decimal(str(value)) if is_number else repr(value)


def _extends(old: Shape, new: Shape, seen: set[tuple[Any, Any]]) -> bool:
    """Whether two annotations are equal, apart from the fields that their nested models add.

    `float` and `Decimal` count as equal, because no filter can tell kinds of documents apart by the type of a number.
    """
    if old.annotations == new.annotations:
        return True
    if len(old.options) != len(new.options) or old.allows_none != new.allows_none:
        return False
    for (first, arguments), (second, others) in zip(old.options, new.options, strict=True):
        if first in old.models and second in new.models:
            is_known = (first, second) in seen
            seen.add((first, second))
            is_equal = is_known or _only_adds(fields_in(first), fields_in(second), seen)
        elif first is not second or first is Literal or len(arguments) != len(others):
            is_equal = (first, arguments) == (second, others) or {first, second} == {float, Decimal}
        else:
            is_equal = all(_extends(Shape(a), Shape(b), seen) for a, b in zip(arguments, others, strict=True))
        if not is_equal:
            return False
    return True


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
