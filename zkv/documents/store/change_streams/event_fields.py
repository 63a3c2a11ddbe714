"""Builds the fields of MongoDB's change events, such as `fullDocument` and `updateDescription`."""

from collections.abc import Mapping, Sequence
from hashlib import sha256
from typing import Any, Final

from bson import DBRef, Int64
from bson.binary import UUID_SUBTYPE, Binary

from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.formats.tenant_spellings import shown
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.store.change_streams.options import FINAL, REQUIRED, StreamOptions
from zkv.documents.store.change_streams.row_events import Event
from zkv.documents.store.changes.descriptions import (
    DELETE,
    DROP,
    DROP_DATABASE,
    INSERT,
    RENAME,
    REPLACE,
    UPDATE,
    dotted,
)
from zkv.documents.store.changes.pieces_of_large_events import kept_content
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.exact_bson import exact_document
from zkv.documents.store.layout.keys import is_in_root
from zkv.documents.store.layout.large_values import complete_content, read_pieces
from zkv.documents.store.layout.piece_headers import is_header
from zkv.documents.store.layout.requests import Steps

_LOOKUP: Final = "updateLookup"


def transaction_fields(event: Event) -> Document:
    """Return the event's `txnNumber` and `lsid`, or no fields outside a transaction. `uid` hashes the user."""
    record = event.record
    if "lsid" not in record:
        return {}
    lsid = {"id": Binary(record["lsid"], UUID_SUBTYPE), "uid": sha256(record.get("user", "").encode()).digest()}
    return {"txnNumber": Int64(record["txn"]), "lsid": lsid}


def collection_fields(event: Event, namespace: Namespace, options: StreamOptions) -> Document:
    """The fields of an event about a collection or a database, such as a drop or a rename."""
    record = event.record
    if event.type == DROP_DATABASE:
        return {"ns": {"db": shown(record["database"])}}
    fields: Document = {"ns": name_fields(namespace)}
    if event.type == RENAME:
        fields["to"] = name_fields(Namespace(**record["to"]))
    return fields | record.get("fields", {}) if options.is_expanded and event.type != DROP else fields


def name_fields(namespace: Namespace) -> Document:
    """Return the namespace as the document `{db, coll}` that change events show."""
    return {"db": shown(namespace.database), "coll": namespace.collection}


def document_fields(
    event: Event, change: Change, namespace: Namespace, options: StreamOptions
) -> Steps[tuple[str, Document]]:
    """Return the operation type and the fields of an event about one document.

    Raises DocumentError if a state of the document that the event needs, or that the options require, is not available.
    """
    record = event.record
    needs_state = event.type != DELETE and "updated" not in record
    shows_state = event.type != DELETE and (
        options.after == _LOOKUP or (options.after != "default" and "before" in record)
    )
    state = _decoded((yield from content_after(event, change))) if needs_state or shows_state else None
    if state is None and (needs_state or (shows_state and options.after == REQUIRED)):
        raise _document_gone(namespace, Code.ChangeStreamHistoryLost if needs_state else Code.NoMatchingDocument)
    identity = record if "_id" in record else state
    key = {**record.get("key", {}), "_id": identity["_id"]} if identity else {}
    fields: Document = {"ns": name_fields(namespace), "documentKey": key}
    if "updated" in record or "places" in record:
        kind = UPDATE
        fields["updateDescription"] = _update_description(record, state, is_expanded=options.is_expanded)
        if options.after == _LOOKUP:
            fields["fullDocument"] = state or _decoded((yield from complete_content(event.key, event.value)))
        elif options.after != "default":
            image = state if "before" in record else None
            fields["fullDocument"] = _image(image, options.after, "post", namespace)
    else:
        kind = event.type
        fields = {"fullDocument": state, **fields} if kind in (INSERT, REPLACE) else fields
    if kind != INSERT and options.before != "off":
        fields["fullDocumentBeforeChange"] = _image(record.get("before"), options.before, "pre", namespace)
    return kind, fields


def content_after(event: Event, change: Change) -> Steps[bytes | None]:
    """The document right after the event, or None if it was deleted, or if it is large and its pieces are gone."""
    key, value = event.key, event.value
    if value is None or not is_header(value):
        return value
    version = None if is_in_root(change.key) else change.version
    return (yield from read_pieces(key, value)) or (yield from kept_content(key, value, version))


def _decoded(content: bytes | None) -> Document | None:
    return exact_document(content) if content is not None else None


def _document_gone(namespace: Namespace, code: Code) -> DocumentError:
    what = (
        f"an event of {namespace} needs a document above 960 KiB that has changed again, and whose content is not among"
        " the kept changes: open a new change stream, copy the collection again, and read the events sooner"
    )
    return DocumentError(what, code, details=FINAL)


def _update_description(record: Mapping[str, Any], state: Document | None, *, is_expanded: bool) -> Document:
    updated = record.get("updated")
    if updated is None:
        updated = {dotted(place): _value_at(state, place) for place in each(record["places"])}
    fields = {
        "updatedFields": updated,
        "removedFields": record["removed"],
        "truncatedArrays": record.get("truncated", []),
    }
    return fields | {"disambiguatedPaths": record.get("ambiguous", {})} if is_expanded else fields


def _value_at(value: Any, place: Sequence[str | int]) -> Any:
    for part in place:
        value = value.as_doc()[str(part)] if isinstance(value, DBRef) else value[part]
    return value


def _image(image: Document | None, option: str, which: str, namespace: Namespace) -> Document | None:
    if image is None and option == REQUIRED:
        what = f"Change stream was configured to require a {which}-image, but it was not found for an event of"
        raise DocumentError(f"{what} {namespace}", Code.NoMatchingDocument, details=FINAL)
    return image
