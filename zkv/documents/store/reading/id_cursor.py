"""Finds the document with an `_id`. That is the most frequent query, so it has as few steps as possible."""

from zkv.core.shard.key_layout import Row
from zkv.documents.store import requests
from zkv.documents.store.collection import Namespace
from zkv.documents.store.headers import is_header
from zkv.documents.store.keys import INDEXES
from zkv.documents.store.reading.cursors import BATCH_BYTES_MAX
from zkv.documents.store.reading.large_documents import complete_some
from zkv.documents.store.reading.open_collection import OpenCollection, read_checked
from zkv.documents.store.requests import Steps
from zkv.documents.store.state import StoreState
from zkv.documents.store.stored_documents import Stored, document_key


class IdCursor:
    """See Cursor. It returns one document at most."""

    def __init__(self, state: StoreState, namespace: Namespace, encoded_id: bytes) -> None:
        self.is_exhausted = False
        self._state = state
        self._namespace = namespace
        self._encoded_id = encoded_id

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX) -> Steps[list[bytes]]:
        """See Cursor."""
        if not count or self.is_exhausted:
            return []
        nothing: list[bytes] = []
        found = yield from read_checked(self._state.catalogue, self._namespace, self._read, nothing)
        self.is_exhausted = True
        return found

    def _read(self, opened: OpenCollection) -> Steps[list[bytes]]:
        """The document, if there is one."""
        collection = opened.collection
        bucket = collection.bucket(self._encoded_id)
        key, index_key = document_key(collection, bucket, self._encoded_id), collection.prefixes[bucket] + INDEXES
        rows = yield requests.read_rows([index_key, key])
        yield from opened.confirm(bucket, rows[index_key])
        row: Row | None = rows[key]
        if row is None:
            return []
        if is_header(row.value):
            found, _ = yield from complete_some(opened, [Stored(bucket, self._encoded_id, row)])
            return [stored.row.value for stored in found]
        self._state.recent.add(key, row)  # an update often follows, and then needs no read
        return [row.value]
