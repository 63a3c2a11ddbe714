"""The shapes of the values that a pipeline computes. As those of a model, they know each field's two names."""

from collections.abc import Mapping, Sequence
from decimal import Decimal
from typing import Any, Final, TypeAlias

from zkv.client.models.mapping import ModelMapping
from zkv.client.models.queries import USE_RAW
from zkv.client.models.shapes import ANY, Refused, Shape, fields_in, is_array

Fields: TypeAlias = dict[str, tuple[str, Shape]]  # by its name in Python, the stored name and the shape of a field
NOTHING: Final = Shape()  # of None, and of a missing value
DECIMAL: Final = Shape(Decimal)
NUMBER: Final = Shape(Any)  # a computed one. It is like ANY, except that a text beside it becomes a number.


class ArrayShape(Shape):
    """An array of these `items`."""

    def __init__(self, items: Shape) -> None:
        super().__init__(list)
        self.items = items


class ObjectShape(Shape):
    """An object with these `fields`, and with `entries` under free keys. `aliases` has further names of the fields."""

    def __init__(self, fields: Fields, entries: Shape = NOTHING, aliases: Mapping[str, str] | None = None) -> None:
        super().__init__(dict)
        self.fields, self.entries, self.aliases = fields, entries, aliases or {}
        self.models = [dict]  # so that `Values` translates the keys of a dict
        self.names = {stored: name for name, (stored, _) in fields.items()}
        if len(self.names) < len(fields):
            raise Refused("two fields of an object would have one stored name", USE_RAW)

    def own_name(self, name: str) -> str:
        """Return the name in Python for any name of a field."""
        return name if name in self.fields else self.names.get(name) or self.aliases.get(name, name)

    def field(self, name: str) -> tuple[str, Shape] | None:
        """Return the stored name and shape of a field or key, or None."""
        return self.fields.get(self.own_name(name)) or ((name, self.entries) if self.entries.options else None)


class DocumentShape(ObjectShape):
    """The documents of a model, which no stage has changed."""


def new_object(shapes: Mapping[str, Shape]) -> ObjectShape:
    """Return the shape of an object whose fields are stored under their own names."""
    return ObjectShape({name: (name, shape) for name, shape in shapes.items()})


def document_shape(mapping: ModelMapping[Any]) -> ObjectShape:
    """Return the shape of the documents of a model."""
    fields = {one.name: (one.stored, one.shape) for one in mapping.fields}
    if mapping.id is None:
        return DocumentShape({"_id": ("_id", ANY), **fields}, mapping.shape.entries)
    return DocumentShape(fields, mapping.shape.entries, {mapping.id.stored: mapping.id.name})


def as_object(shape: Shape) -> ObjectShape:
    """List the fields of the objects that a shape allows."""
    if isinstance(shape, ObjectShape):
        return shape
    names = [one.name for kind in shape.models for one in fields_in(kind)]
    return ObjectShape({name: found for name in names if (found := shape.field(name))}, shape.entries)


def item_of(shape: Shape) -> Shape:
    """Return the shape of the items of an array. As for `$unwind`, any other value is its own item."""
    if is_array(shape.only):
        return shape.items
    has_items = shape.items.options and shape not in (ANY, NUMBER)
    return Shape(*shape.items.annotations, *shape.models) if has_items else shape


def is_number(shape: Shape) -> bool:
    """Whether each value of a shape is a number or None."""
    return shape is NUMBER or {kind for kind, _ in shape.options} <= {int, float, Decimal}


def step(shape: Shape, name: str) -> tuple[str, Shape] | None:
    """Return the stored name and the shape of a field in an expression. Of an array, that is an array of the values."""
    if (found := shape.field(name)) or not shape.items.options:
        return found
    found = step(shape.items, name)
    return found and (found[0], ArrayShape(found[1]))


def has_objects(shape: Shape) -> bool:
    """Whether a value can be an object."""
    return bool(shape.models or shape.entries.options)


def has_renames(shape: Shape, seen: list[Any] | None = None) -> bool:
    """Whether a field, at any depth, is stored under another name than its own."""
    seen = [] if seen is None else seen
    if type(shape) is Shape:
        if shape.annotations in seen:
            return False
        seen.append(shape.annotations)
    if isinstance(shape, ObjectShape):
        fields = [(name, *found) for name, found in shape.fields.items()]
    else:
        fields = [(one.name, one.stored, one.shape) for kind in shape.models for one in fields_in(kind)]
    if any(name != stored or has_renames(inner, seen) for name, stored, inner in fields):
        return True
    return has_renames(shape.items, seen) or has_renames(shape.entries, seen)


def have_same_names(shapes: Sequence[Shape]) -> bool:
    """Whether the objects among these values, also within arrays, surely have one shape."""
    found = [one for one in map(_innermost, shapes) if has_objects(one) or one.items.options]
    return all(_is_same(one, found[0]) for one in found)


def joined(shapes: Sequence[Shape]) -> Shape:
    """Return the shape of a value that has one of these. They have the same names, or else no renames."""
    if NUMBER in shapes:
        return NUMBER if all(map(is_number, shapes)) else joined([ANY if one is NUMBER else one for one in shapes])
    shapes = [one for one in shapes if one.options]
    if all(_is_same(one, shapes[0]) for one in shapes):
        return shapes[0] if shapes else NOTHING
    if {one.only for one in shapes} == {Decimal, int}:
        return DECIMAL
    if any(one.allows(object) for one in shapes) and not any(map(has_renames, shapes)):
        return ANY
    if all(type(one) is Shape for one in shapes):
        return Shape(*(annotation for one in shapes for annotation in one.annotations))
    objects, arrays = [one for one in shapes if has_objects(one)], [one for one in shapes if is_array(one.only)]
    if not objects:
        return ArrayShape(joined([one.items for one in arrays]))
    if arrays:
        return joined([*objects, *(one.items for one in arrays)]) if any(map(has_renames, shapes)) else ANY
    return _joined_objects(list(map(as_object, objects)))


def _joined_objects(objects: list[ObjectShape]) -> ObjectShape:
    fields: Fields = {}
    for name, (stored, _) in [field for one in objects for field in one.fields.items()]:
        fields[name] = stored, joined([one.fields[name][1] if name in one.fields else one.entries for one in objects])
    aliases = {alias: name for one in objects for alias, name in one.aliases.items()}
    return ObjectShape(fields, joined([one.entries for one in objects]), aliases)


def _innermost(shape: Shape) -> Shape:
    return _innermost(shape.items) if is_array(shape.only) else shape


def _is_same(one: Shape, other: Shape) -> bool:
    return one is other or (type(one) is type(other) is Shape and one.options == other.options)
