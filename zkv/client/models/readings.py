"""Compares the values that an index has for a document with those that a model reads."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from zkv.client.models.deviations import deviations
from zkv.client.models.form import ModelForm
from zkv.client.models.libraries import schema_of
from zkv.client.models.mapping import ModelMapping
from zkv.client.models.shapes import Refused, fields_in, has_hooks, is_pydantic
from zkv.documents.errors import DocumentError
from zkv.documents.query.used_paths import filter_paths
from zkv.documents.store.catalogue.forms import Cause
from zkv.documents.store.indexes.declared import HOOK, VALIDATOR
from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.errors import CodecError

_UNREADABLE: Final = (CodecError, DocumentError, Refused)


def readings_of(mapping: ModelMapping[Any], key: Iterable[str], filter: Mapping[str, Any] | None) -> list[str]:
    """Name each way in which the model can read another value than is stored, in the fields of an index."""
    paths = {*key, *(filter_paths(filter or {}) or ())} - {"_id"}
    causes = {(path, one.cause) for path in paths for one in deviations(mapping, path)}
    found = {path + VALIDATOR if cause is Cause.SPELLING else f"{path} {cause.name}" for path, cause in causes}
    return sorted(found.union(path + end for path in paths for end in _code_of(mapping.model, path.split("."))))


def _code_of(kind: Any, names: Sequence[str]) -> Iterator[str]:
    if has_hooks(kind):
        yield HOOK
    for field in fields_in(kind):
        if not names or field.stored == names[0]:
            if is_pydantic(kind) and schema_of(kind).field(field.name).may_change:
                yield VALIDATOR
            for inner in (*field.shape.models, *field.shape.items.models) if names else ():
                yield from _code_of(inner, names[1:])


def as_read(form: ModelForm[Any], document: Document) -> Document:
    """Return the document with the values that the model reads, and with its own `_id`. An invalid one is unchanged."""
    try:
        shown = form.lens(None, True).shown(document)  # it leaves out a default that differs at each read
        fields = [one for one in form.mapping.fields if one.stored in shown]
        model = form.mapping.read(document, is_wary=False)
        return document | form.stored_fields(model, fields, document) | {"_id": document["_id"]}
    except _UNREADABLE:
        return document


def escapes(form: ModelForm[Any], index: Index, document: Document) -> bool:
    """Whether the model reads values in the stored document for which the index has no entry."""
    return not entries_of(index, as_read(form, document)).values <= entries_of(index, document).values
