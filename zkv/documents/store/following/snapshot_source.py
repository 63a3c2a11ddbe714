"""The source of a single report, as `zkv sql` runs it. It reads one snapshot, so no shard begins to keep changes."""

from contextlib import suppress

from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.following.batches import Batch, Moment, Progress, Scope
from zkv.documents.store.following.contents import Contents
from zkv.documents.store.following.loader import Loader
from zkv.documents.store.following.refusals import require_collections, require_placements
from zkv.documents.store.layout.requests import Steps
from zkv.errors import NoSuchTable


class SnapshotSource:
    """A `Source` whose moments are all that of its first request. The caller ends it with `close`.

    Its steps raise DocumentError (SnapshotTooOld) if the nodes have lost the snapshot.
    """

    def __init__(self, store: DocumentStore, scope: Scope) -> None:
        self._state = store.of_app._state
        self._snapshot = store.begin_snapshot()
        self._contents = Contents(scope)
        self._loader = Loader(self._contents)
        self._now_ms: int | None = None
        self._is_checked = False

    @property
    def progress(self) -> Progress:
        """The total is complete before the first document is read."""
        return self._loader.progress

    def need(self, name: str, *, per_tenant: bool) -> None:
        """See `Source`."""
        if name not in self._contents.names:
            self._contents.need(name, per_tenant=per_tenant)
            self._contents.outbox.withdraw_moment()
            self._is_checked = False

    def release(self, name: str) -> None:
        """See `Source`."""
        self._contents.release(name)

    def begin(self) -> None:
        """Do nothing: the first call of `next_batch` takes the snapshot."""

    def next_batch(self) -> Steps[Batch]:
        """See `Source`."""
        outbox = self._contents.outbox
        if self._now_ms is None:
            self._now_ms = yield from self._state.time.read_ms()
        with suppress(NoSuchTable):
            while outbox.batch is None and (yield from self._advance()):
                pass
        if outbox.batch is None:
            require_collections(self._contents, self._loader)
            outbox.close(Moment(self._now_ms, self._contents.tenant_id))
        assert outbox.batch is not None
        return outbox.batch

    def confirm(self) -> None:
        """See `Source`."""
        self._contents.outbox.batch = None

    def close(self) -> Steps[None]:
        """Release the snapshot on the nodes."""
        return self._snapshot.close()

    def _advance(self) -> Steps[bool]:
        """Do the next step, or return False if none is left. A wrong name is refused before documents are read."""
        contents, loader = self._contents, self._loader
        if contents.outbox.is_full:
            contents.outbox.close()
        elif large := loader.next_large():
            yield from self._snapshot.within(loader.read_large(large))
        elif not (self._is_checked or contents.unlisted or contents.unread):
            require_collections(contents, loader)
            shared = [name for name, per_tenant in contents.names.items() if not per_tenant]
            yield from require_placements(self._state, contents, shared)
            self._is_checked = True
        elif contents.is_loaded:
            return False
        else:
            yield from self._snapshot.within(loader.advance())
        return True
