"""Deletes the rows of dropped collections and indexes.

A drop only writes a mark with their key prefix into the catalogue. The mark stays until all of these rows are deleted.

After each page of documents or entries, their shard is asked to delete all further ones at once. It can decline, for
example while it keeps changes. The next scan then finds them.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from zkv.core.client import operations as ops
from zkv.core.client.range_delete import RangeDelete
from zkv.core.client.request import SCAN, KeyRequest
from zkv.core.client.scan import ScanPage
from zkv.core.shard.atomic_batch import DeleteOnward
from zkv.core.shard.commands import Delete, Put
from zkv.documents.store.catalogue.catalogue import EARLIER_NAME_TTL_MS, read_rows, rows_with_prefix
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.keys import (
    CATALOGUE_DROPPED,
    CATALOGUE_GARBAGE,
    CATALOGUE_PIECES,
    DOCUMENT,
    ENTRY,
    HAS_ROOT,
    RENAMED,
    SLASH,
    TABLE,
    UNIQUE_ENTRY,
    key_group_of,
    kind_of,
)
from zkv.documents.store.layout.large_values import is_of_session
from zkv.documents.store.layout.parallel import each
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import KEEP_CHANGES_S
from zkv.errors import ZkvError

ALL_REQUESTS: Final = 2**62


def collect_garbage(within: bytes = b"") -> Steps[None]:
    """Delete the rows under the marked prefixes that begin with `within`, except rows that a TTL will remove."""
    marks = yield from rows_with_prefix(CATALOGUE_GARBAGE + within, limits.GARBAGE_PAGE_ROWS)
    yield from each([_collect(key.removeprefix(CATALOGUE_GARBAGE), ALL_REQUESTS) for key, _, _ in marks])


def discard_abandoned_pieces(state: StoreState) -> Steps[None]:
    """Mark the pieces as garbage that an earlier release has written for a large document, and has never committed.

    Such a commit deletes the row that names its pieces, on condition of its version. So a late commit fails.
    """
    for key, version, since_ms in (yield from rows_with_prefix(CATALOGUE_PIECES, limits.GARBAGE_PAGE_ROWS)):
        if abs(state.environment().now_ms - int(since_ms)) >= limits.LEASE_MS:
            garbage = Put(CATALOGUE_GARBAGE + key.removeprefix(CATALOGUE_PIECES), b"")
            yield requests.write([Delete(key, version), garbage])


def collect_own_garbage(state: StoreState) -> Steps[None]:
    """Delete the rest of what this client has dropped. Unlike `collect_garbage`, it reads no marks of others."""
    prefixes = state.client.garbage.copy()
    state.client.garbage.clear()
    yield from each([_collect(prefix, ALL_REQUESTS) for prefix in prefixes])


def delete_some(state: StoreState, prefixes: Sequence[bytes]) -> Steps[None]:
    """Delete some rows that a command has just dropped, with at most DROP_REQUESTS scans and deletes.

    In a transaction, nothing is deleted. The command has already succeeded, so an error is ignored. `collect_garbage`
    deletes the rest.
    """
    state.client.garbage.extend(prefixes)
    left = 0 if state.transaction is not None else limits.DROP_REQUESTS
    with suppress(ZkvError):
        for prefix in prefixes:
            if left > 0:
                left -= yield from _collect(prefix, left)


def _collect(prefix: bytes, requests_max: int) -> Steps[int]:
    """Delete the rows with a dropped prefix in up to `requests_max` scans and deletes, and return how many it used.

    After the last row, the garbage mark of the prefix is deleted. Without that mark, nothing is deleted.
    """
    key = CATALOGUE_GARBAGE + prefix
    mark = (yield from read_rows([key]))[key]
    if mark is None:
        return 1

    def is_marked() -> Steps[bool]:  # after a restore, the prefix can be in use again
        return (yield from read_rows([key]))[key] == mark

    count, is_done = yield from delete_rows(prefix, is_marked, requests_max)
    if is_done:
        if SLASH not in prefix:  # a collection, not an index or pieces
            yield ops.expire(CATALOGUE_DROPPED + prefix, KEEP_CHANGES_S, table=TABLE)
        yield requests.write([Delete(key, mark.version)])  # a newer mark stands for newer rows
    return count


def delete_rows(prefix: bytes, is_marked: Callable[[], Steps[bool]], requests_max: int) -> Steps[tuple[int, bool]]:
    """Delete the rows with a prefix in up to `requests_max` scans and deletes. Returns these, and whether all are gone.

    Rows for which `_expires` holds are left to a TTL. A page is deleted only if `is_marked` holds after its scan.
    """
    progress = RangeDelete(TABLE, start=None, end=None, prefix=prefix)
    onward: DeleteOnward | None = None
    for count in range(requests_max):
        request: KeyRequest[Any] | None = progress.next_request()
        if request is None:
            return count, True
        if request.kind != SCAN and not (yield from is_marked()):
            return count, False
        if request.kind != SCAN and onward is not None:
            yield requests.write([onward])
        result = yield request
        if request.kind == SCAN:
            onward = _rest_of_kind(prefix, result)
            for marker in [row[0] for row in result.rows if kind_of(row[0]) == HAS_ROOT]:
                yield ops.expire(marker, EARLIER_NAME_TTL_MS / 1_000, table=TABLE)
            result = result._replace(rows=tuple([row for row in result.rows if not _expires(row[0])]))
        progress.add_result(result)
    return requests_max, False


def _rest_of_kind(prefix: bytes, page: ScanPage) -> DeleteOnward | None:
    """Return the deletion of the documents or entries with the dropped prefix that follow the page, if any can.

    It requires the version of the page's last row. So a late request spares the rows that a restore has written since.
    """
    if not page.rows or page.position is None:
        return None
    key, version, _ = page.rows[-1]
    if kind_of(key) not in (DOCUMENT, ENTRY, UNIQUE_ENTRY):
        return None
    return DeleteOnward(key, version, max(len(prefix), len(key_group_of(key) + SLASH + kind_of(key))))


def _expires(key: bytes) -> bool:
    """Whether this row of a dropped collection is left to its TTL instead of being deleted.

    Repeated writes still need session rows. Change streams need the marks of a rename and of a bucket root.
    """
    return is_of_session(key) or kind_of(key) in (RENAMED, HAS_ROOT)
