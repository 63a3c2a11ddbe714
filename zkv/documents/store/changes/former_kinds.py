"""Records of which kind a document was, when a write deletes it or changes its tag.

A collection with several models has recorded the name of the field that tells them apart. The row of a deleted document
shows no fields. So without the field `kind` of the description, a watcher of one kind could not tell its own deletions.
"""

from typing import Final

from zkv.documents.store.changes.descriptions import with_fields
from zkv.documents.store.layout.bson_codec import Document, element
from zkv.documents.store.layout.collection import ModelRecord

TAG: Final = "tag"
FORMER_KIND: Final = "kind"
_KIND_BYTES_MAX: Final = 4_096


def recorded_tag(records: frozenset[ModelRecord]) -> str | None:
    """Return the tag of a collection, if it has one."""
    return next((name for what, _, name in records if what == TAG), None)


def with_former_kind(description: bytes, tag: str, before: Document, after: Document | None) -> bytes:
    """Add the value of the field `tag` in `before`, unless `after` has it too. A very large one is stored as null."""
    kind = before.get(tag)
    if after is not None and after.get(tag) == kind:
        return description
    field = element(FORMER_KIND, kind)
    return with_fields(description, field if len(field) <= _KIND_BYTES_MAX else element(FORMER_KIND, None))
