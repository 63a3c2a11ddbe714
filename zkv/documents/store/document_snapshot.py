"""Runs reads of documents on one snapshot, so that all of them show the same moment, across collections.

The operations run as usual, but a snapshot of the table answers their requests, also those for the catalogue. So they
need no consistency check. If the snapshot cannot answer, the operation fails.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, cast

from zkv.core.client.request import AdminRequest, Request
from zkv.core.client.steps import Together
from zkv.core.client.transactions.snapshot_requests import SnapshotRequest
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.keys import TABLE
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.snapshot_rows import SnapshotRows, is_read
from zkv.errors import NoSuchTable, SnapshotGone, ZkvError

if TYPE_CHECKING:
    from zkv.documents.store.document_store import DocumentStore


class DocumentSnapshot:
    """A snapshot of all documents, which is taken at its first operation.

    The caller gets operations from `store`, runs them through `within` one after the other, and ends with `close`.
    """

    def __init__(self, store: "DocumentStore") -> None:
        self.store = store
        self._is_taken = False
        self._rows: SnapshotRows | None = None  # it stays None if there was no table at the moment of the snapshot

    def within[T](self, steps: Steps[T]) -> Steps[T]:
        """Run a read on the snapshot. Raises DocumentError (SnapshotTooOld) if the nodes no longer have its rows.

        Errors of the snapshot bypass the operation, so that it cannot mistake one for an absent collection.
        """
        try:
            yield from self._take()
            answer: Any = None
            while True:
                try:
                    request = steps.throw(answer) if isinstance(answer, ZkvError) else steps.send(answer)
                except StopIteration as end:
                    return cast(T, end.value)
                answer = yield from self._answer(request)
        finally:
            steps.close()

    def close(self) -> Steps[None]:
        """Release the snapshot on the nodes. No read may follow.

        Without this call, the nodes release it a few seconds after this object is gone.
        """
        if self._rows is not None:
            yield from self._rows.close()

    def _take(self) -> Steps[None]:
        if not self._is_taken:
            with suppress(NoSuchTable):
                self._rows = SnapshotRows((yield SnapshotRequest([TABLE])))
            self._is_taken = True

    def _answer(self, request: Request[Any]) -> Steps[Any]:
        if isinstance(request, AdminRequest):
            return (yield request)
        if isinstance(request, Together):
            return (yield from self._answer_all(request.requests))
        return (yield from self._answer_all([request]))[0]

    def _answer_all(self, batch: Sequence[Request[Any]]) -> Steps[list[Any]]:
        if not all(map(is_read, batch)):
            raise DocumentError("a snapshot serves only queries of documents", Code.InvalidOptions)
        if self._rows is None:
            return [NoSuchTable(f"there was no table {TABLE!r}") for _ in batch]
        try:
            return (yield from self._rows.answer(batch))
        except (SnapshotGone, NoSuchTable) as error:
            raise too_old(error.what) from error


def too_old(reason: str) -> DocumentError:
    """Build the error SnapshotTooOld, for a read whose snapshot is no longer available."""
    return DocumentError(f"the snapshot is no longer available: {reason}; begin a new snapshot", Code.SnapshotTooOld)
