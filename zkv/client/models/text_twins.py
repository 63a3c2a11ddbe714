"""Lets a model that stores text meet its twin: the value that another model reads from that text, as 7 from "007".

A migration records those models as `TextReader`s. `text_duplicates` has the opposite direction.
"""

from collections.abc import Iterator, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from functools import partial
from operator import not_
from typing import Any, Final
from uuid import UUID

from bson import ObjectId

from zkv.client.models.form import ModelForm
from zkv.client.models.kinds import Signature, signature_of
from zkv.client.models.spellings import IN_ANY_DOCUMENT, parse_text, with_parsed
from zkv.documents.store.catalogue.forms import TextSearch
from zkv.documents.store.indexes.entries import has_same_entries
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, TextReader
from zkv.documents.store.layout.placement import bucket_of_document, locator_key
from zkv.documents.store.layout.stored_documents import document_key
from zkv.documents.store.writing.row_operations import stored_entries
from zkv.documents.values import encode_key

_KINDS: Final = {one.__name__: one for one in (UUID, ObjectId, int, float, Decimal, date, datetime, timedelta)}


def readers_of(form: ModelForm[Any], collection: Collection) -> list[TextReader]:
    """Describe how the model reads text in `_id` and in the fields of unique indexes."""
    mapping, readers = form.mapping, []
    unique = [path for index in collection.indexes if index.is_unique for path, _ in index.fields]
    for path in dict.fromkeys(["_id", *unique]):
        if field := form.text_field(path):
            is_in_any = field.shape.only in IN_ANY_DOCUMENT
            signature = Signature() if is_in_any else signature_of(mapping.model, mapping.fields)
            readers.append(TextReader(path, field.shape.only.__name__, *signature))
    return readers


def common_readers(forms: Sequence[ModelForm[Any]], collection: Collection) -> list[TextReader]:
    """List the readers of these models, except at the paths where one of them may store text of its own."""
    readers = [one for form in forms for one in readers_of(form, collection)]
    for form in forms:
        names = {one.stored for one in form.mapping.fields}
        readers = [one for one in readers if form.text_field(one.path) or one.path.partition(".")[0] not in names]
    return readers


def twin_searches(
    model: type, readers: Sequence[TextReader], collection: Collection, before: Document | None, after: Document
) -> Iterator[TextSearch]:
    """Yield a search for each key that the write of this model adds, as the readers see it."""
    new: dict[bytes, bytes] = {}  # the `TextSearch.entry` of each key
    for twin in _versions(model, readers, ["_id"], after)[1:] if before is None else ():
        id = encode_key(twin["_id"])
        own = document_key(collection, collection.bucket(id), id)
        new[locator_key(collection, id) if collection.placement else own] = b""
    for index in collection.indexes:
        if not index.is_unique or (before is not None and has_same_entries(index, before, after)):
            continue
        versions = partial(_versions, model, readers, [path for path, _ in index.fields])
        known = [after] if before is None else [after, *versions(before)]
        for twin in versions(after)[1:]:
            prefix = collection.entry_prefix(bucket_of_document(collection, twin, b""), index)
            for entry in sorted(stored_entries(index, twin).difference(*[stored_entries(index, one) for one in known])):
                new[prefix + entry] = prefix + entry
    for key, entry in new.items():
        yield TextSearch([key], not_, partial(_is_other, after), entry, is_for_twin=True)


def _is_other(written: Document, stored: Document) -> bool:
    return encode_key(stored["_id"]) != encode_key(written["_id"])


def _versions(model: type, readers: Sequence[TextReader], paths: Sequence[str], document: Document) -> list[Document]:
    """List the document, and its copies in which any of these paths have values for their texts."""
    versions = [document]
    for path, kind in sorted({(one.path, one.kind) for one in readers if one.path in paths and _reads(one, document)}):
        parsed = [with_parsed(one, path.split("."), partial(parse_text, model, _KINDS[kind])) for one in versions]
        versions += [one for one in parsed if one not in versions]
    return versions


def _reads(reader: TextReader, document: Document) -> bool:
    return reader.kind in _KINDS and Signature(reader.required, reader.tags).fits(document)
