"""What nodes know of the table `documents`. Tests compare it with `zkv.documents.store.layout.keys`."""

import re
from typing import Final

from zkv.core.formats import apps, tenants
from zkv.core.formats.collection_ids import ID_PATTERN
from zkv.core.formats.layout import Layout, Weight
from zkv.core.formats.queues import QueueLayout

DOCUMENTS: Final = apps.TABLE
RESTORE_MARK: Final = b"catalogue/e"  # exists while a restore writes collections that have no names yet
# This row never exists. Its read shows whether the user has the whole table, and a refusal is not audited.
RIGHTS_PROBE: Final = b"catalogue/"
# In the root of a bucket, this row never exists. A rename checks that: see `features.UNMARKED_MOVES`.
RECORDED_MOVE: Final = b"qrecorded move"
_ID: Final = re.compile(ID_PATTERN)
# Users' data: documents (d), index entries (i, u) and pieces of large documents (o). A piece whose name begins with
# three bytes 0xff belongs to a session's row, and is bookkeeping.
_DATA: Final = re.compile(ID_PATTERN + rb"[0-9a-f]?/(?:[diu]|o(?!\xff{3}))")
_SESSION: Final = re.compile(ID_PATTERN + rb"!?[0-9a-f]?/s")

_NAME: Final = re.compile(rb"catalogue/n|%b[n%b]" % (tenants.CATALOGUE_PATTERN, tenants.TENANT_ROW))
_COLLECTION_BYTES: Final = 1_024  # about the size of the rows of an empty collection
_OF_APP_QUEUES: Final = QueueLayout()
_OF_OTHER_APP_ROWS: Final = Layout()


def is_of_collection(key: bytes) -> bool:
    """Whether the key begins with the id of a collection."""
    return _ID.match(key) is not None


def is_of_documents(key: bytes) -> bool:
    """Whether the key is no app row, or belongs to a tenant's collection or to the catalogue of a partition."""
    kind = apps.kind_of(key)
    return not kind or _has_documents(kind, key)


def _has_documents(kind: bytes, key: bytes) -> bool:
    return kind == tenants.CATALOGUE or (kind == tenants.DATA and is_of_collection(key))


class DocumentLayout(Layout):
    """The layout of collections and their catalogue. The other key groups of an app have layouts of their own."""

    def __init__(self) -> None:
        super().__init__((b"gateways/",))

    def of_group(self, key: bytes) -> Layout:
        if not key.startswith(b".", apps.DIGITS):
            return self
        kind = apps.kind_of(key)
        if _has_documents(kind, key):
            return self
        return _OF_APP_QUEUES if kind in (apps.QUEUE, apps.LAST_TICK) else _OF_OTHER_APP_ROWS

    def is_bookkeeping(self, key: bytes, value: bytes) -> bool:
        return _DATA.match(key) is None

    def is_large_bookkeeping(self, key: bytes) -> bool:
        return _SESSION.match(key) is not None

    def precedes_deletion(self, key: bytes, value: bytes) -> bool:
        """Whether the row is the placeholder of a session whose commit only deletes documents. It is empty then."""
        return not value and _SESSION.match(key) is not None

    def weight(self, key: bytes, value: bytes) -> Weight:
        """Weigh a document row. Of the bookkeeping, only the names of collections and tenants count.

        The other bookkeeping rows need no limit: they expire, or each collection has only a few.
        """
        if _NAME.match(key):
            return Weight(bookkeeping=_COLLECTION_BYTES)
        return Weight() if self.is_bookkeeping(key, value) else super().weight(key, value)
