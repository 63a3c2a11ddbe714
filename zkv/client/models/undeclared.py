"""Keeps what a model does not declare when it writes a document: the fields of other programs.

A write has three versions of a value: the `stored` one, the one that was `shown` to the write in the model's form, and
the `new` one that the write has made of that. All are BSON.

A saved object keeps its undeclared fields if it is certainly the stored one: it is the document, is unchanged, or has
the same id. If it is certainly another one, they go with the old object. In all other cases the write is refused,
unless they are None, which describes no value.
"""

from collections import defaultdict
from collections.abc import Callable, Container, Hashable, Iterator, Sequence
from functools import partial
from typing import Any, Final

from zkv.client.models.alignment import aligned
from zkv.client.models.building import build
from zkv.client.models.dict_keys import with_read_keys
from zkv.client.models.kinds import has_other_literal, lacks_required
from zkv.client.models.shapes import Field, Refused, Shape, converts_objects, extra_of, fields_in
from zkv.client.models.values import Values
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.values import MISSING, sort_key

# What a write has done to a value. A dict in their place says that for each part that it has changed.
SAVED: Final = "saved"  # it has replaced the value
RESIZED: Final = "resized"  # it has added or removed items, and changed none
MOVED: Final = "moved"  # it has put another stored value there, with the undeclared parts of that one
OTHER_KIND: Final = "change single fields with `update_one`, or replace it whole through `raw`"


def declared(values: Values, stored: Any, shape: Shape) -> Any:
    """Return a value without the fields that no model of its shape declares."""
    if isinstance(stored, list):
        return [declared(values, one, shape.item(at)) for at, one in enumerate(stored)]
    if not isinstance(stored, dict) or shape.allows(object):
        return stored
    if not shape.models:
        return {name: declared(values, one, shape.entries) for name, one in stored.items()}
    return declared_fields(values, stored, shape, fields_in(values.model_of(stored, shape)))


def declared_fields(values: Values, stored: Document, shape: Shape, fields: Sequence[Field]) -> Document:
    """Do what `declared` does, for an object with these fields."""
    found = {one.stored: declared(values, stored[one.stored], one.shape) for one in fields if one.stored in stored}
    of_union = {one.stored for kind in shape.models for one in fields_in(kind)} if shape.models[1:] else ()
    rest = {name: one for name, one in stored.items() if name not in found}
    return found | {name: one for name, one in rest.items() if shape.entries.options or name in of_union}


def unsavable_fields(values: Values, stored: Document, fields: Sequence[Field]) -> Iterator[tuple[Any, str]]:
    """Yield the model and an undeclared field of each nested object that `Merge` refuses to save once it is changed."""
    for field in fields:
        yield from _unsavable(values, stored.get(field.stored), field.shape)


def _unsavable(values: Values, stored: Any, shape: Shape) -> Iterator[tuple[Any, str]]:
    if isinstance(stored, list):
        for at, item in enumerate(stored):
            yield from _unsavable(values, item, shape.item(at))
    elif isinstance(stored, dict) and not shape.models:
        for entry in stored.values() if shape.entries.options else ():
            yield from _unsavable(values, entry, shape.entries)
    elif isinstance(stored, dict) and not shape.allows(object) and not shape.entries.options:
        fields = fields_in(kind := values.model_of(stored, shape))
        shown = {one.stored: stored[one.stored] for one in fields if one.stored in stored}
        others = [name for name in stored if name not in shown and stored[name] is not None]
        if others and extra_of(kind) == "ignore" and not converts_objects(kind) and not _has_id(stored, shown):
            yield kind, min(others)
        yield from unsavable_fields(values, stored, fields)


class Merge:
    """Puts the undeclared parts of a stored value into the new one. Its methods raise Refused."""

    def __init__(self, values: Values) -> None:
        self._values = values

    def fields(
        self,
        versions: tuple[Document, Document, Document],
        kind: Any,
        fields: Sequence[Field],
        written: Any,
        read: Callable[[Document], Any],
        *,
        is_same: bool = True,
        extras: Container[str] = (),
    ) -> Document:
        """Merge the stored, shown and new version of an object. `read` builds its model.

        `is_same` says that the new version is certainly the stored object, and not another one in its place.
        If the model allows extras, only these `extras` stay although the new version lacks them.
        """
        stored, shown, new = versions
        names = {field.stored for field in fields}
        others = [name for name in stored if name not in names and (name != "_id" or name not in shown)]
        if written is SAVED and others:
            is_foreign = has_other_literal(stored, fields, self._values.load) or lacks_required(stored, fields, read)
            if is_foreign or extra_of(kind) == "forbid":
                raise Refused(f"the stored object is no {kind.__name__}, and would lose `{others[0]}`", OTHER_KIND)
        if extra_of(kind) == "allow":
            others = [name for name in others if name in extras]
        if converts_objects(kind):
            others = [name for name in others if not _undoes(read, stored, new, name, written)]
        if written is SAVED and not is_same and (filled := [name for name in others if stored[name] is not None]):
            what = f"a changed {kind.__name__} has the undeclared field `{filled[0]}`, which may be outdated"
            raise Refused(what, "set its fields by their paths with `update_one`, give it a field `id`, or use `raw`")
        merged = {name: one for name, one in stored.items() if name in names or name in others or name in new}
        for field in fields:
            name, part = field.stored, _part(written, field.stored)
            if part is not None and name in new:
                merged[name] = self._value(stored.get(name, MISSING), shown.get(name), new[name], field.shape, part)
            elif part is not None and name in shown:
                merged.pop(name, None)
        merged |= {name: one for name, one in new.items() if name not in names}
        return {name: merged[name] for name in new} if merged.keys() == new.keys() else merged

    def _value(self, stored: Any, shown: Any, new: Any, shape: Shape, written: Any) -> Any:
        if written is None:
            return new if stored is MISSING else stored
        if written is MOVED:
            return new
        if all(isinstance(one, list) for one in (stored, shown, new)):
            return self._items(self._aligned(stored, shown, shape), shown, new, shape, written)
        if not all(isinstance(one, dict) for one in (stored, shown, new)) or shape.allows(object):
            return new
        if not shape.models:
            return self._entries(_by_shown_keys(stored, shown, shape), shown, new, shape.entries, written)
        kind = self._values.model_of(new, shape)
        is_free = shape.may_be_dict and not {one.stored for one in fields_in(kind)} <= new.keys() & shown.keys()
        has_other_id = written is SAVED and _has_id(stored, shown) and _id_of(shown) != _id_of(new)
        if kind is not self._values.model_of(shown, shape) or is_free or has_other_id:
            return new
        is_same = _has_id(stored, shown) or shown == new or sort_key(shown) == sort_key(new)
        read = partial(self._read, kind)
        return self.fields((stored, shown, new), kind, fields_in(kind), written, read, is_same=is_same)

    def _aligned(self, stored: list[Any], shown: list[Any], shape: Shape) -> list[Any]:
        """Return the stored item of each shown one. Raises Refused if a wrong guess would matter."""
        items, is_sure = aligned(self._values, stored, shown, shape)
        if is_sure:
            return items
        if names := sorted(self._undeclared(stored, shown, shape)):
            what = f"list items with the undeclared field `{names[0]}` cannot be matched, as a validator changes them"
            raise Refused(what, "store the items in the model's form by a migration, or through `raw`")
        return shown

    def _read(self, kind: Any, stored: Document) -> Any:
        return build(kind, self._values.load_fields(stored, kind))

    def _entries(self, stored: Document, shown: Document, new: Document, shape: Shape, written: Any) -> Document:
        """Merge the values of a dict by their keys. An unchanged value can also move to a new key."""
        removed = {sort_key(one): name for name, one in shown.items() if name not in new}
        merged = {}
        for name, one in new.items():
            old = name if name in shown else removed.pop(sort_key(one), name)
            merged[name] = self._value(stored.get(old, MISSING), shown.get(old), one, shape, _part(written, name))
        return merged

    def _items(self, stored: list[Any], shown: list[Any], new: list[Any], shape: Shape, written: Any) -> list[Any]:
        pairs = {at: at for at in range(min(len(shown), len(new)))}
        if not isinstance(written, dict) and shape.item(0) is shape.items:  # a place in a fixed tuple is like a name
            pairs = self._pairs(stored, shown, new, shape.items, written)
        merged = list(new)
        for at, old in pairs.items():
            merged[at] = self._value(stored[old], shown[old], new[at], shape.item(at), _part(written, str(at)))
        return merged

    def _pairs(self, stored: list[Any], shown: list[Any], new: list[Any], shape: Shape, written: Any) -> dict[int, int]:
        """Return the old position of each new item that has one. Raises Refused if a wrong guess would matter."""
        pairs: dict[int, int] = {}
        old_left, new_left = dict(enumerate(shown)), dict(enumerate(new))
        unclear: list[int] = []
        # The surest way to recognize an item comes first. An operator such as `$pop` keeps the other items' objects.
        identities: list[Callable[[Any], Hashable]] = [id, sort_key, _id_of]
        for identity in identities:
            new_groups = _grouped(new_left, identity)
            for key, olds in _grouped(old_left, identity).items():
                news = new_groups.get(key, [])
                is_guess = 0 < len(news) < len(olds) or (identity is _id_of and news and len(olds + news) > 2)
                if is_guess and len({sort_key(stored[at]) for at in olds}) > 1:
                    unclear += olds
                for at, old in zip(news, olds, strict=False):
                    pairs[at] = old
                    del new_left[at], old_left[old]
        if written is SAVED:  # each remaining item was removed, or changed into a new one
            kinds = {self._kind(one, shape) for one in new_left.values()}
            unclear += [
                at for at, one in old_left.items() if not _has_id(stored[at], one) and self._kind(one, shape) in kinds
            ]
        for at in unclear:
            if names := sorted(self._undeclared(stored[at], shown[at], shape)):
                what = f"list item {at} has the undeclared field `{names[0]}`, but no clear match in the new list"
                raise Refused(what, "change its items by `$pull`, `$push` or their paths, or give them a field `id`")
        return pairs

    def _kind(self, value: Any, shape: Shape) -> Any:
        return self._values.model_of(value, shape) if shape.models and isinstance(value, dict) else type(value)

    def _undeclared(self, stored: Any, shown: Any, shape: Shape) -> set[str]:
        """Return the names of the undeclared fields at any depth."""
        parts: list[tuple[Any, Any, Shape]] = []
        names: set[str] = set()
        if isinstance(stored, list) and isinstance(shown, list):
            items = aligned(self._values, stored, shown, shape).items
            parts = [(*pair, shape.items) for pair in zip(items, shown, strict=True)]
        elif isinstance(stored, dict) and isinstance(shown, dict):
            fields = fields_in(self._values.model_of(shown, shape)) if shape.models else []
            known = {name: (one, shape.entries) for name, one in shown.items()}
            known |= {one.stored: (shown.get(one.stored), one.shape) for one in fields}
            parts = [(one, *known[name]) for name, one in stored.items() if name in known]
            names = {name for name in stored if name not in known and stored[name] is not None}
        return names.union(*(self._undeclared(*part) for part in parts))


def _by_shown_keys(stored: Document, shown: Document, shape: Shape) -> Document:
    """Return a stored dict under the keys that the write has seen. Raises Refused if it has seen two as one."""
    if stored.keys() == shown.keys():
        return stored
    read = with_read_keys(shape, stored)
    if len(read) < len(stored):
        raise Refused("a dict has two keys that the model reads as one", "remove one in a migration, or through `raw`")
    return read


def _part(written: Any, name: str) -> Any:
    """Return what a write has done to a part of a value, or None if it has left that part alone."""
    if not isinstance(written, dict):
        return SAVED
    return written.get(name)


def _undoes(read: Callable[[Document], Any], stored: Document, new: Document, name: str, written: Any) -> bool:
    """Whether a validator reads this undeclared field in place of the written values, so that it must go.

    An update removes it only if the document was read the same without it.
    """
    more = {name: stored[name]}
    if not _changes_model(read, new, more):
        return False
    rest = {other: one for other, one in stored.items() if other != name}
    try:
        return written is SAVED or (read(rest) is not None and not _changes_model(read, rest, more))
    except ValueError, TypeError, LookupError:
        return False


def _changes_model(read: Callable[[Document], Any], new: Document, more: Document) -> bool:
    try:
        first, with_more, last = read(new), read(new | more), read(new)  # in this order, a clock is no difference
        return bool(first == last != with_more)
    except ValueError, TypeError, LookupError:  # the check of the write reports it
        return False


def _grouped(items: dict[int, Any], identity: Callable[[Any], Hashable]) -> dict[Hashable, list[int]]:
    groups = defaultdict(list)
    for at, one in items.items():
        if (key := identity(one)) is not None:
            groups[key].append(at)
    return groups


def _has_id(stored: Any, shown: Any) -> bool:
    """Whether an object stores an id, and its model declares that."""
    return _id_of(stored) is not None and _id_of(shown) is not None


def _id_of(item: Any) -> Hashable:
    found = item.get("id", item.get("_id")) if isinstance(item, dict) else None
    return None if found is None else sort_key(found)
