"""Keeps a model's naive times out of the TTL indexes that it does not declare, which would take them for UTC."""

from contextlib import suppress
from typing import Any

from zkv.client.models.mapping import ModelMapping
from zkv.client.models.queries import Translation
from zkv.client.models.shapes import Refused
from zkv.documents.errors import Code, DocumentError
from zkv.documents.query import compile_filter
from zkv.documents.store.catalogue.due_records import dates_prefix, is_ttl
from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Index


def naive_expiry(mapping: ModelMapping[Any], index: Index) -> Refused | None:
    """Return the refusal of an index by which the model's documents would expire at a naive time."""
    of_tag = {name: test for name, test in (index.partial_filter or {}).items() if name == mapping.tag}
    kinds = [{str(mapping.tag): one} for one in mapping.kinds]
    if not is_ttl(index) or (kinds and not any(map(compile_filter(of_tag).matches, kinds))):
        return None
    with suppress(Refused):  # the model lacks the field
        _, shape = Translation(mapping).path(index.fields[0][0])
        try:
            mapping.values().require_zone(shape, f"the TTL index {index.name}")
        except Refused as error:
            return Refused(str(error), f"{error.advice}; or call `raw.drop_index({index.name!r})`")
    return None


class NaiveExpiries:
    """The check of one model's writes."""

    def __init__(self, mapping: ModelMapping[Any]) -> None:
        self._mapping = mapping
        self._known: tuple[object, list[tuple[Index, Refused]]] = None, []  # for the last indexes

    def check(self, collection: Collection, before: Document | None, after: Document) -> None:
        """Raise DocumentError if a write gives such an index a new time. Other writes can still repair a document."""
        indexes, refused = self._known
        if indexes != collection.indexes:
            refused = [(one, error) for one in collection.indexes if (error := naive_expiry(self._mapping, one))]
            self._known = collection.indexes, refused
        for index, error in refused:
            added = entries_of(index, after).values - (entries_of(index, before).values if before else frozenset())
            if any(one.startswith(dates_prefix(b"", index)) for one in added):
                raise DocumentError(f"in {collection.namespace}, {error}; {error.advice}", Code.CannotCreateIndex)
