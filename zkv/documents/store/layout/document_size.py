"""Refuses a document that is too large to store. `large_values` splits one that is only too large for a row."""

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_pieces import ARRAY_TYPE as ARRAY_TYPE
from zkv.documents.store.layout.bson_pieces import OBJECT_TYPE as OBJECT_TYPE
from zkv.documents.store.layout.bson_pieces import enclosed as enclosed


def require_size(content: bytes) -> None:
    """Raise DocumentError if the document is too large to store."""
    if len(content) > limits.DOCUMENT_BYTES_MAX:
        what = f"the document has {len(content)} bytes; the maximum is {limits.DOCUMENT_BYTES_MAX}"
        raise DocumentError(what, Code.BSONObjectTooLarge)
