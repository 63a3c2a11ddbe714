"""Keeps the old name of a renamed field up to date, for the releases that know only that name.

If a document has a field only under an old name such as `note`, a write stores it under both names. It also stores the
mark `_zkv_copy_note`, which is a digest of the value. The mark tells a copy from a leftover or an unrelated field of
that name, and it shows whether an older release has changed or removed the copy.
"""

from collections.abc import Iterable, Iterator, Mapping
from hashlib import blake2b
from typing import Any, Final

from zkv.client.models.shapes import Field, Refused
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.documents.values import MISSING, sort_key

_MARK: Final = "_zkv_copy_"


def held_names(stored: Mapping[str, Any], field: Field) -> list[str]:
    """List the names that belong to a field in this object: first the one that is read, then copies and marks."""
    present = [name for name in field.names if name in stored]
    marks = [_MARK + name for name in field.other_names if _MARK + name in stored]
    return present[:1] + [name for name in present[1:] if _MARK + name in marks] + marks if present else []


def require_unchanged_copies(stored: Mapping[str, Any], field: Field) -> None:
    """Raise Refused if an older release has given a copy a value that the field's own name lacks."""
    held = held_names(stored, field)
    for name in unread_names(stored, field):
        if name in held:
            what = f"`{held[0]}` and `{name}` are names of one field, but have different values since `{name}` changed"
            raise Refused(what, "make them equal through `raw`; `zkv migrate --check` lists such documents")


def with_field(stored: Document, field: Field, value: Any, *, keeps_copies: bool) -> Document:
    """Return the object with a new value of a field, or without the field if that is MISSING. Raises Refused."""
    require_unchanged_copies(stored, field)
    held = held_names(stored, field)
    if value is MISSING:
        # The value of an old name that is no copy must be neither lost nor read. None under the field's name hides it.
        others = [name for name in field.other_names if name in stored and name not in held]
        if field.name not in others and set(others).isdisjoint(unread_names(stored, field)):
            return {name: one for name, one in stored.items() if name not in (*held, *field.names)}
        if field.name in others or field.default is None or field.default() is not None:
            what = f"`{field.stored}` cannot be removed, because the stored `{others[0]}` would be read in its place"
            raise Refused(what, "set it to its default")
        value = None
    written = stored | {field.stored: value}
    for name in field.other_names:
        if name in held and keeps_copies:
            written |= {name: value, _MARK + name: _digest(value)}
        elif name in held:
            del written[name]
            written.pop(_MARK + name, None)
    return written


def unread_names(stored: Mapping[str, Any], field: Field) -> Iterator[str]:
    """Yield the old names that an older release may have set or removed, without an effect on what is read."""
    present = [name for name in field.names if name in stored]
    for name in field.other_names if present else ():
        value, mark = stored[present[0]], stored.get(_MARK + name)
        if name in stored:
            if sort_key(stored[name]) != sort_key(value) and mark != _digest(stored[name]):
                yield name
        elif mark == _digest(value):
            yield name


def has_copy(stored: Mapping[str, Any], old: str) -> bool:
    """Whether this old name is marked as a copy, so that a read notices a new value of it."""
    return _MARK + old in stored


def without_copies(stored: Document, old_names: Iterable[str]) -> Document:
    """Return the object without those of the old names that are copies, and without their marks."""
    removed = {name for old in old_names if has_copy(stored, old) for name in (old, _MARK + old)}
    return {name: one for name, one in stored.items() if name not in removed}


def without_unused_marks(stored: Document) -> Any:
    """Return a document without the marks whose old name has been removed, at any depth."""
    return _without_unused_marks(stored) if _MARK.encode() in encode(stored) else stored


def _without_unused_marks(stored: Any) -> Any:
    if isinstance(stored, list):
        return list(map(_without_unused_marks, stored))
    if isinstance(stored, dict):
        return {name: _without_unused_marks(one) for name, one in stored.items() if name.removeprefix(_MARK) in stored}
    return stored


def _digest(value: Any) -> str:
    return blake2b(encode({"": value}), digest_size=8).hexdigest()
