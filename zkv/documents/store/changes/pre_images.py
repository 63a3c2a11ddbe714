"""Keeps a document as it was before a change, for `fullDocumentBeforeChange`, unless it is too large.

A collection asks for that with `changeStreamPreAndPostImages`, which `catalogue.validators` stores with the validator.
"""

from zkv.documents.store.changes.descriptions import with_fields
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import OBJECT_TYPE, element


def with_image(description: bytes, before: bytes) -> bytes:
    """Add the document as it was before the operation to a description, or null if the document is too large."""
    is_kept = len(before) <= limits.EVENT_BEFORE_BYTES_MAX
    return with_fields(description, b"%cbefore\0%b" % (OBJECT_TYPE, before) if is_kept else element("before", None))
