"""A document that is about to be stored (`NewDocument`), and a document that was read (`Stored`)."""

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from zkv.core.shard.key_layout import Row
from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import tick
from zkv.documents.query import Filter
from zkv.documents.scalars.nesting_depth import check_depth
from zkv.documents.store.layout.bson_codec import Document, decode, encode, require_size
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.exact_bson import exact_form, with_id, with_id_first
from zkv.documents.store.layout.keys import DOCUMENT
from zkv.documents.store.layout.piece_headers import is_header
from zkv.documents.values import encode_key, is_exact

_SHORT_BYTES: Final = 1_024  # decoding more needs a tick
_SHOWN_CHARACTERS: Final = 200  # of an `_id` in a message
_LEVEL_BYTES: Final = 7  # of BSON, at least: a type, an empty name, a length and an end


class NewDocument(NamedTuple):
    """A checked document to store. `place` is the number of its statement. `content` is its BSON, with `_id` first."""

    place: int
    document: Document
    content: bytes
    encoded_id: bytes

    @property
    def exact(self) -> Document:
        """The document in a form that encodes to exactly `content`: see `exact_bson`."""
        return exact_form(self.document, self.content)


class Stored:
    """A document as it was read, with the version of its row. It is decoded only when a caller needs its fields.

    For a large document, `header` names its pieces. Until the pieces are read, `row.value` is that header too, and
    `is_complete` is False.
    """

    __slots__ = ("_document", "bucket", "encoded_id", "header", "row")

    def __init__(self, bucket: int, encoded_id: bytes, row: Row, header: bytes = b"") -> None:
        self.bucket = bucket
        self.encoded_id = encoded_id
        self.row = row
        self.header = header or (row.value if is_header(row.value) else b"")
        self._document: Document | None = None

    @property
    def is_complete(self) -> bool:
        """Whether `row.value` is the document itself, and not just the header of its pieces."""
        return not self.header or not is_header(self.row.value)

    @property
    def is_decoded(self) -> bool:
        """Whether the document was already decoded, so that `document` costs nothing."""
        return self._document is not None

    @property
    def document(self) -> Document:
        """The decoded document, for filters and indexes. It must not be changed."""
        if self._document is None:
            if len(self.row.value) > _SHORT_BYTES:
                tick()
            self._document = decode(self.row.value)
        return self._document

    @property
    def exact(self) -> Document:
        """The document with the types and bytes of all values, for results. It must not be changed."""
        return exact_form(self.document, self.row.value)

    def seen_by(self, filter: Filter) -> Document:
        """The document for this filter: the exact form if the filter tests types, and else the decoded form."""
        return self.exact if filter.tests_types else self.document

    def forget_document(self) -> None:
        """Keep only the bytes: the decoded document takes several times their memory."""
        self._document = None

    def with_document(self, document: Document) -> "Stored":
        """Keep the `document` that the caller has decoded, and return this object."""
        self._document = document
        return self


def changed_document(content: bytes, encoded_id: bytes) -> NewDocument:
    """Check a document after an update, which keeps its `_id`. Raises DocumentError."""
    document = decode(content)
    if len(content) > _LEVEL_BYTES * limits.DOCUMENT_LEVELS_MAX:
        check_depth(document)
    require_size(content)
    return NewDocument(0, document, content, encoded_id)


def new_document(place: int, given: bytes | Mapping[str, Any], new_id: Callable[[], object]) -> NewDocument:
    """Check a document and put its `_id` first. Without one, it gets a new one. Raises DocumentError."""
    document = decode(given) if isinstance(given, bytes) else dict(given)
    if not isinstance(given, bytes) or len(given) > _LEVEL_BYTES * limits.DOCUMENT_LEVELS_MAX:
        check_depth(document)
    if not isinstance(given, bytes):
        content = encode({"_id": document.pop("_id") if "_id" in document else new_id(), **document})
        document = decode(content)  # the values as they will be read: decoding can change their types
    elif "_id" not in document:
        document = {"_id": new_id(), **document}
        content = with_id(given, document["_id"])
    elif next(iter(document)) != "_id":
        content = with_id_first(given, document)
        document = {"_id": document.pop("_id"), **document}
    else:
        content = given
    require_size(content)
    return NewDocument(place, document, content, encoded_id(document["_id"]))


def encoded_id(value: object) -> bytes:
    """Encode an `_id` as it appears in keys. Raises DocumentError if the value is not allowed as an `_id`."""
    if isinstance(value, list):
        raise DocumentError("The '_id' value cannot be of type array", Code.InvalidIdField)
    if isinstance(value, dict) and any(name.startswith("$") for name in value):
        raise DocumentError("_id fields may not contain '$'-prefixed fields", Code.DollarPrefixedFieldName)
    if type(value).__name__ in ("Regex", "Pattern"):
        raise DocumentError("The '_id' value cannot be of type regex", Code.InvalidIdField)
    encoded = encode_key(value)
    if not is_exact(encoded):
        raise DocumentError("the _id is too long: it needs more than 1,984 bytes in a key", 17280)
    return encoded


def shown(value: object) -> str:
    """Format a value for an error message."""
    return f'"{value}"' if isinstance(value, str) else "null" if value is None else str(value)


def document_name(namespace: Namespace, value: bytes) -> str:
    """Name a document for an error message, with its `_id` if `value`, the content of its row, shows that."""
    if not value or is_header(value):
        return f"a document of {namespace}"
    return f"the document {{ _id: {shown(decode(value)['_id'])[:_SHOWN_CHARACTERS]} }} of {namespace}"


def document_key(collection: Collection, bucket: int, encoded: bytes) -> bytes:
    """The key of a document."""
    return collection.prefixes[bucket] + DOCUMENT + encoded
