"""Deletes the rows of a range in batches: reads a page of rows, then deletes exactly the versions that it has read.

So a row that is written meanwhile is kept. The deletion as a whole is not atomic.
"""

from collections.abc import Sequence
from typing import cast

from zkv import limits
from zkv.core.client.operations import Bytes
from zkv.core.client.request import WRITE, KeyRequest, ReplyInfo
from zkv.core.client.scan import Scan, ScanPage, ScanRow
from zkv.core.client.steps import Steps
from zkv.core.shard.commands import MAJORITY, OPERATION_BYTES, Delete, Deleted
from zkv.errors import InvalidRequest, ZkvError


class RangeDelete:
    """The progress of one deletion: creates the next request and consumes its result. `deleted`: the rows so far."""

    def __init__(self, table: str, *, start: Bytes | None, end: Bytes | None, prefix: Bytes | None) -> None:
        if not (start or end or prefix):
            what = "delete_range needs a start, an end or a prefix that is not empty"
            raise InvalidRequest(what, advice="to delete all rows, drop the table and create it again")
        self.deleted = 0
        self._table = table
        self._scan = Scan(table, start=start, end=end, prefix=prefix, page_size=limits.DELETED_PAGE_ROWS, headers=True)
        self._rows: tuple[ScanRow, ...] = ()

    def run(self) -> Steps[int]:
        """Delete the rows of the range page by page, and return their number. A row that changes meanwhile is kept."""
        while (request := self.next_request()) is not None:
            try:
                self.add_result((yield request))
            except ZkvError as error:
                raise self.failure(error) from error
        return self.deleted

    def next_request(self) -> KeyRequest[object] | None:
        """Return the deletion of the page that was just read, or else the scan of the next page; None at the end."""
        return delete_versions(self._table, self._rows) if self._rows else self._scan.next_request()

    def add_result(self, result: object) -> None:
        """Take the result of the last request: keep the rows of a page for deletion, or count the deleted rows."""
        if isinstance(result, ScanPage):
            self._scan.add_page(result)
            self._rows = result.rows
        else:
            self.deleted += sum(cast(dict[bytes, bool], result).values())
            self._rows = ()

    def failure(self, error: ZkvError) -> ZkvError:
        """Return the error for the caller: `error` itself if no row can have been deleted.

        Otherwise it is an error of the same type with the effect "unknown", which states how many rows were deleted
        before.
        """
        deleted = self.deleted + sum(result is True for result in error.results.values())
        if not deleted and error.effect == "none":
            return error
        failure = type(error)(f"{deleted} rows were deleted before an error: {error.what}")
        failure.effect = "unknown"
        failure.advice = "repeat the call to delete the other rows"
        return failure


def delete_versions(table: str, rows: Sequence[ScanRow]) -> KeyRequest[object]:
    """Return a request that deletes each row only if it still has the version that the scan has read.

    Its result is key -> whether the row was deleted.
    """
    operations = tuple([Delete(key, version) for key, version, _ in rows])
    size = sum([len(key) + OPERATION_BYTES for key, _, _ in rows])
    return KeyRequest(WRITE, table, MAJORITY, operations, _were_deleted, size, single=False)


def _were_deleted(raws: Sequence[object], reply: ReplyInfo) -> list[object]:
    del reply
    return [isinstance(raw, Deleted) and raw.existed for raw in raws]
