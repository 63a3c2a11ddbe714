"""Runs reads of documents on one snapshot, so that all of them show the same moment, across collections.

The operations run as usual, but a snapshot of the table answers their requests, also those for the catalogue. So they
need no consistency check. If the snapshot cannot answer, the operation fails.
"""

from collections.abc import Sequence
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Any, TypeVar, cast

from zkv.core.client.request import PIECE, READ, SCAN, AdminRequest, KeyRequest, Request
from zkv.core.client.scan import ScanWindow
from zkv.core.client.steps import Together, result_of
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import CloseRequest, SnapshotRequest
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import tick
from zkv.documents.spilling.temporary_files import Disk
from zkv.documents.store.layout.keys import TABLE
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.snapshot_file import KeptRows
from zkv.errors import NoSuchTable, SnapshotGone, ValueReplaced, ZkvError

if TYPE_CHECKING:
    from zkv.documents.store.document_store import DocumentStore

T = TypeVar("T")


class DocumentSnapshot:
    """A snapshot of all documents, which is taken at its first operation.

    The caller gets operations from `store`, runs them through `within` one after the other, and ends with `close`.
    `cost_max` limits how much is fetched from the snapshot: see KeptRows.
    """

    def __init__(self, store: "DocumentStore", disk: Disk, cost_max: float = inf) -> None:
        self.store = store
        self._disk = disk
        self._cost_max = cost_max
        self._is_taken = False
        self._snapshot: OpenSnapshot | None = None
        self._rows: KeptRows | None = None  # it stays None if there was no table at the moment of the snapshot

    def within(self, steps: Steps[T]) -> Steps[T]:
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
            if self._rows is not None:
                self._rows.free_memory()

    def close(self) -> Steps[None]:
        """Delete the local copy of the rows, and release the snapshot on the nodes. No read may follow.

        Without this call, the nodes release it a few seconds after this object is gone.
        """
        if self._rows is not None:
            self._rows.close()
        if self._snapshot is not None:
            with suppress(ZkvError):
                yield CloseRequest(self._snapshot.number)

    def _take(self) -> Steps[None]:
        if not self._is_taken:
            with suppress(NoSuchTable):
                snapshot = self._snapshot = yield SnapshotRequest([TABLE])
                self._rows = KeptRows(snapshot, self._disk, self._cost_max)
            self._is_taken = True

    def _answer(self, request: Request[Any]) -> Steps[Any]:
        tick()  # answers from memory must not keep other operations waiting
        if isinstance(request, Together):
            answers = []
            for part in request.requests:
                answers.append((yield from self._answer(part)))
            return answers
        if isinstance(request, AdminRequest):
            return (yield request)
        if not isinstance(request, KeyRequest) or request.kind not in (READ, SCAN, PIECE):
            raise DocumentError("a snapshot serves only queries of documents", Code.InvalidOptions)
        if self._rows is None:
            return NoSuchTable(f"there was no table {TABLE!r}")
        try:
            if request.kind == READ:
                return (yield from self._rows.read(cast(Sequence[bytes], request.items)))
            if request.kind == SCAN:
                return (yield from self._rows.scan(cast(ScanWindow, request.items[0])))
            return (yield from result_of(request))  # nodes keep the pieces of large values while a snapshot is open
        except (SnapshotGone, NoSuchTable, ValueReplaced) as error:
            raise too_old(error.what) from error


def too_old(reason: str) -> DocumentError:
    """Build the error SnapshotTooOld, for a read whose snapshot is no longer available."""
    return DocumentError(f"the snapshot is no longer available: {reason}; begin a new snapshot", Code.SnapshotTooOld)
