"""What all programs of a collection must agree on: its tag, and the names under which its fields are stored.

The index row has these records, so each read and write confirms them by the check that it makes anyway. A record has
three texts:

- `("tag", "", "role")`: the stored field `role` tells the kinds of documents apart.
- `("name", "lines.note", "remark")`: the field `note` at this path is stored as `remark`, and no document has `note`.
- `("alias", "lines.note", "remark")`: the same, but documents can still have `note`. `"python"` means that too.
- `("union", "lines.note", "remark")`: as `"name"`, but another variant of a union stores `note` there.

A record that concerns one kind has its tag after a colon, as in `"name:'admin'"`. A path leaves out the positions in
arrays, and has `*` for the key of a dict. Records with other first texts mean nothing to a model.
"""

from collections import Counter, deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Any, Final

from zkv.client.models.mapping import ModelMapping
from zkv.client.models.outlines import outline_of
from zkv.client.models.shapes import Field, Refused, Shape, fields_in
from zkv.documents.store.catalogue.outlines import Outline
from zkv.documents.store.changes.former_kinds import TAG, recorded_tag
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import ModelRecord

Records = frozenset[ModelRecord]
UNSETTLED: Final = "alias"
STOP_OLD_RELEASE: Final = "stop the old release, and run `zkv migrate --old-release-stopped`"
KEEP_NAME: Final = "to keep the stored name, declare `Field(alias={!r})`, and give the API's aliases to a subclass"
_NAME: Final = "name"
_PLACES_MAX: Final = 16  # at which the names of one nested model are recorded; a model can contain itself


class ModelRecords:
    """Compares one model with the records of a collection. This needs no request."""

    def __init__(self, mapping: ModelMapping[Any]) -> None:
        self.mapping = mapping

    @cached_property
    def other_names(self) -> list[tuple[str, str]]:
        """The path of each other name of a field, with the name under which that field is stored."""
        found, places = [], Counter[Any]()
        waiting = deque(("", one) for one in self.mapping.fields)
        while waiting:
            parent, field = waiting.popleft()
            found += [(parent + old, field.stored) for old in field.other_names]
            for path, kind in _nested_models(field):
                places[kind] += 1
                waiting += [(parent + path, one) for one in fields_in(kind) if places[kind] <= _PLACES_MAX]
        return found

    @cached_property
    def own(self) -> Records:
        """The records of a collection that this model creates."""
        names = [("union" if self.stores(path) else _NAME, path, new) for path, new in self.other_names]
        tag = [] if self.mapping.tag is None else [(TAG, "", self.mapping.tag)]
        return frozenset([*tag, *((what + kind, path, new) for what, path, new in names for kind in self.kinds)])

    @cached_property
    def outline(self) -> Outline:
        """What an import needs to know of the model."""
        return outline_of(self.mapping)

    @cached_property
    def kinds(self) -> list[str]:
        """What follows the first text in the records of this model."""
        return [f":{one!r}" for one in self.mapping.kinds] or [""]

    def stores(self, path: str) -> bool:
        """Whether the model stores a field at this path."""
        return _has_path(self.mapping.fields, path)

    def missing(self, records: Records) -> Records:
        """Select the own records that a collection lacks. One for all kinds also serves a single kind."""
        return frozenset(one for one in self.own - records if (one[0].partition(":")[0], *one[1:]) not in records)

    def contradicted(self, records: Records) -> list[ModelRecord]:
        """List the records of the names that this model stores, although their fields have other ones."""
        found = []
        for record in sorted(records):
            what, path, new = record
            state, colon, kind = what.partition(":")
            is_related = not colon or self.kinds == [""] or colon + kind in self.kinds
            if is_related and state in (_NAME, UNSETTLED, "python") and self.stores(path):
                found += [record] if state == _NAME or not self.stores(sibling(path, new)) else []
        return found

    def disagreement(self, records: Records) -> str:
        """Say why the model must not use a collection with these records, or return ""."""
        own, stored, name = self.mapping.tag, recorded_tag(records), self.mapping.model.__name__
        if stored is None and own is not None:
            return f"it has not recorded the tag `{own}`; run `zkv migrate`, which checks that the documents have it"
        if stored != own:
            return f"its kinds of documents have the tag `{stored}`; declare each of its models with tag={stored!r}"
        for _, path, new in self.contradicted(records):
            advice = f"declare `Field(alias={new!r})`; to change the stored name, {STOP_OLD_RELEASE}"
            return f"it stores the field `{path}` as `{new}`, so {name} would miss it; {advice}"
        return ""

    def other_names_in(self, document: Document) -> Iterator[tuple[str, str]]:
        """Yield each other name that the document has, with the name under which the model stores that field."""
        return self._in_object(document, self.mapping.fields)

    def _in_object(self, stored: Document, fields: Sequence[Field]) -> Iterator[tuple[str, str]]:
        for field in fields:
            yield from ((old, field.stored) for old in field.other_names if old in stored)
            yield from self._in_value(stored.get(field.stored), field.shape)

    def _in_value(self, stored: Any, shape: Shape) -> Iterator[tuple[str, str]]:
        if isinstance(stored, list):
            for at, item in enumerate(stored):
                yield from self._in_value(item, shape.item(at))
        elif isinstance(stored, dict) and shape.models:
            yield from self._in_object(stored, fields_in(self.mapping.values().model_of(stored, shape)))
        elif isinstance(stored, dict):
            for entry in stored.values():
                yield from self._in_value(entry, shape.entries)


def sibling(path: str, name: str) -> str:
    """Return the path of another name in the same object."""
    return path[: path.rfind(".") + 1] + name


def _has_path(fields: Sequence[Field], path: str) -> bool:
    nested = (one for field in fields if path.startswith(f"{field.stored}.") for one in _nested_models(field))
    return any(one.stored == path for one in fields) or any(
        path.startswith(prefix) and _has_path(fields_in(kind), path.removeprefix(prefix)) for prefix, kind in nested
    )


def _nested_models(field: Field) -> list[tuple[str, Any]]:
    """List the models with fields that a field can hold, each after its path."""
    with suppress(Refused, NameError):  # an annotation that cannot be resolved matters only if it has a value
        return [(path, kind) for path, kind in _models_in(field.shape, f"{field.stored}.") if fields_in(kind)]
    return []


def _models_in(shape: Shape, path: str, outer: Sequence[Any] = ()) -> list[tuple[str, Any]]:
    if not shape.options or shape.allows(object) or all(one in outer for one in shape.annotations):
        return []
    outer = [*outer, *shape.annotations]
    inner = _models_in(shape.items, path, outer) + _models_in(shape.entries, f"{path}*.", outer)
    return [(path, kind) for kind in shape.models] + inner
