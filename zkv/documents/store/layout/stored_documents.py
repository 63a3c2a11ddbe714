"""A document that is about to be stored (`NewDocument`), and a document that was read (`Stored`)."""

from operator import attrgetter
from typing import Final, NamedTuple

from zkv.core.shard.key_layout import Row
from zkv.documents import limits
from zkv.documents.meter import tick
from zkv.documents.query import Filter
from zkv.documents.scalars.nesting_depth import check_depth
from zkv.documents.scalars.types import shown
from zkv.documents.store.layout.bson_codec import ARRAY_TYPE, OBJECT_TYPE, Document, decode
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.document_size import require_size
from zkv.documents.store.layout.exact_bson import exact_form
from zkv.documents.store.layout.keys import DOCUMENT
from zkv.documents.store.layout.piece_headers import is_header

_SHORT_BYTES: Final = 1_024  # decoding more needs a tick
_LEVEL_BYTES: Final = 7  # of BSON, at least: a type, an empty name, a length and an end
CONTENT_OF: Final = attrgetter("row.value")  # of a `Stored`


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

    __slots__ = ("_document", "_header", "bucket", "encoded_id", "row")

    def __init__(self, bucket: int, encoded_id: bytes, row: Row, header: bytes = b"") -> None:
        self.bucket = bucket
        self.encoded_id = encoded_id
        self.row = row
        self._header = header
        self._document: Document | None = None

    @property
    def header(self) -> bytes:
        """The header of a large document. It is empty for any other."""
        return self._header or (self.row.value if is_header(self.row.value) else b"")

    @property
    def is_complete(self) -> bool:
        """Whether `row.value` is the document itself, and not just the header of its pieces."""
        return not is_header(self.row.value)

    @property
    def is_decoded(self) -> bool:
        """Whether the document was already decoded, so that `document` costs nothing."""
        return self._document is not None

    @property
    def document(self) -> Document:
        """The decoded document, for filters and indexes. It needs `is_complete`, and must not be changed."""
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


def can_be_too_deep(content: bytes) -> bool:
    """Whether BSON needs `check_depth`. Each level takes several bytes, of which one is its type."""
    if len(content) <= _LEVEL_BYTES * limits.DOCUMENT_LEVELS_MAX:
        return False
    return content.count(OBJECT_TYPE) + content.count(ARRAY_TYPE) >= limits.DOCUMENT_LEVELS_MAX


def changed_document(content: bytes, encoded_id: bytes) -> NewDocument:
    """Check the size and depth of an updated document, and wrap it as a `NewDocument`. Raises DocumentError."""
    document = decode(content)
    if can_be_too_deep(content):
        check_depth(document)
    require_size(content)
    return NewDocument(0, document, content, encoded_id)


def document_name(namespace: Namespace, value: bytes) -> str:
    """Name a document for an error message, with its `_id` if `value`, the content of its row, shows that."""
    if not value or is_header(value):
        return f"a document of {namespace}"
    return f"the document {{ _id: {shown(decode(value)['_id'])} }} of {namespace}"


def document_key(collection: Collection, bucket: int, encoded: bytes) -> bytes:
    """Return the key of the row that holds the document with the encoded `_id` `encoded`, in this bucket."""
    return collection.prefixes[bucket] + DOCUMENT + encoded
