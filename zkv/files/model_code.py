"""Lets the models of an app validate the documents of an import, and stores what they make of them."""

from collections.abc import Sequence
from typing import Any

from bson.errors import BSONError

from zkv.client.models.mapping import ModelMapping
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.bson_codec import decode, encode
from zkv.errors import CodecError
from zkv.files.documents import Document, DocumentLine


def validated(mappings: Sequence[ModelMapping[Any]], line: DocumentLine) -> DocumentLine:
    """Return the line as an insert of its model would store it, but with its undeclared fields, or with a fault.

    Each model of the document's kind must read it. The one with the most fields comes first, and gives the defaults.
    """
    if line.fault:
        return line
    document, name = line.document, "the app"
    readers = [one for one in mappings if not one.kinds or document.get(one.tag or "") in one.kinds]
    if not readers:
        tag = mappings[0].tag or ""
        return DocumentLine(line.number, {}, f"no model of the module has the tag `{tag}` {document.get(tag)!r}")
    try:
        for mapping in sorted(readers, key=lambda one: -len(one.fields)):
            name = mapping.model.__name__
            document = _as_stored(mapping, decode(encode(document)))
    except CodecError as error:
        return DocumentLine(line.number, {}, f"{name} could not read it: {error.__cause__ or error.what}")
    except (DocumentError, BSONError, OverflowError) as error:
        return DocumentLine(line.number, {}, f"no valid document: {error}")
    return line._replace(document=document)


def _as_stored(mapping: ModelMapping[Any], given: Document) -> Document:
    """Raises CodecError."""
    with mapping.refusing("the document is invalid"):
        if "_id" not in given and mapping.id is not None and mapping.id.is_required:
            given = {"_id": mapping.new_id(), **given}
        stored = mapping.inserted(mapping.load(given))
        if mapping.id is None and "_id" in given:
            stored["_id"] = given["_id"]
        given = {"_id": stored["_id"], **given}
        whole: Document = _with_undeclared(stored, given, mapping.declared(given))
        return whole


def _with_undeclared(stored: Any, given: Any, declared: Any) -> Any:
    """Add the fields of `given` that `declared` lacks, at each level."""
    if given == declared:
        return stored
    if all(isinstance(one, dict) for one in (stored, given, declared)):
        own = {name: _with_undeclared(one, given.get(name), declared.get(name)) for name, one in stored.items()}
        return own | {name: one for name, one in given.items() if name not in declared and name not in stored}
    if all(isinstance(one, list) and len(one) == len(given) for one in (given, stored, declared)):
        return list(map(_with_undeclared, stored, given, declared))
    return stored
