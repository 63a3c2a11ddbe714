"""Deletes the rows of dropped collections and indexes. The catalogue has their prefixes until that is done."""

from typing import Any, Final

from zkv.core.client import operations as ops
from zkv.core.client.range_delete import RangeDelete
from zkv.core.client.request import Request
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store import limits, requests
from zkv.documents.store.keys import CATALOGUE_DROPPED, CATALOGUE_GARBAGE, KEEP_CHANGES_S, SLASH, TABLE
from zkv.documents.store.requests import Steps
from zkv.errors import NoSuchTable

_END: Final = after_prefix(CATALOGUE_GARBAGE)


def collect_garbage(requests_max: int = 2**62) -> Steps[bool]:
    """Delete rows of what was dropped, with about `requests_max` requests. The result: whether all are deleted."""
    while True:
        try:
            page = yield requests.scan_page(CATALOGUE_GARBAGE, _END, limit=limits.GARBAGE_PAGE_ROWS)
        except NoSuchTable:
            return True
        if not page.rows:
            return True
        for key, _, _ in page.rows:
            requests_max -= yield from delete_rows(key.removeprefix(CATALOGUE_GARBAGE), requests_max)
            if requests_max <= 0:
                return False


def delete_rows(prefix: bytes, requests_max: int) -> Steps[int]:
    """Delete all rows with a dropped prefix. Returns the number of requests; `requests_max`: there may be more rows."""
    progress = RangeDelete(TABLE, start=None, end=None, prefix=prefix)
    for count in range(requests_max):
        request: Request[Any] | None = progress.next_request()
        if request is None:
            if SLASH not in prefix:  # a collection, not an index
                yield ops.expire(CATALOGUE_DROPPED + prefix, KEEP_CHANGES_S, table=TABLE)
            yield ops.delete(CATALOGUE_GARBAGE + prefix, table=TABLE)
            return count
        progress.add_result((yield request))
    return requests_max
