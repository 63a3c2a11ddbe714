"""The source of a copy that serves many reports. It loads the collections from a new snapshot for each of them."""

from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.following.batches import Batch, Scope
from zkv.documents.store.following.snapshot_source import SnapshotSource
from zkv.documents.store.layout.requests import Steps


class Follower(SnapshotSource):
    """A `Source` for many reports."""

    def __init__(self, store: DocumentStore, scope: Scope) -> None:
        super().__init__(store, scope)
        self._store = store
        self._is_outdated = False

    def begin(self) -> None:
        """See `Source`."""
        self._contents.outbox.withdraw_moment()
        self._is_outdated = True

    def next_batch(self) -> Steps[Batch]:
        """See `Source`."""
        if self._is_outdated:
            yield from self.close()
            self._snapshot, self._now_ms, self._is_checked = self._store.begin_snapshot(), None, False
            self._contents.restart()
            self._is_outdated = False
        return (yield from super().next_batch())
