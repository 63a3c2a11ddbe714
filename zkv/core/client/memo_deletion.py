"""Invalidates cached results that share no generation: scans their keys, and deletes each page with one request.

A computation that began before has a claim or a result under its key throughout, or else can store nothing. So the scan
finds it. The deletion has no condition, unlike that of `delete_range`, because a claim can become a result meanwhile.
"""

from collections.abc import Callable

from zkv import limits
from zkv.core.client import operations as ops
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import apps


def drop_results(table: str, prefix: bytes, is_wanted: Callable[[bytes], bool]) -> Steps[None]:
    """Delete the wanted results, claims and generations with this prefix. After an error, some of them are left."""
    scan = Scan(table, prefix=prefix, page_size=limits.DELETED_PAGE_ROWS, headers=True)
    while (request := scan.next_request()) is not None:
        page = yield from result_of(request)
        scan.add_page(page)
        if keys := [key for key, _, _ in page.rows if is_wanted(key)]:
            yield ops.mdelete(keys, table=table)


def drop_results_of_app(app: str) -> Steps[None]:
    """Invalidate all results of an app, also those of functions that this process does not know.

    Meanwhile a memoized function can use an old result of another. So run this once for each level of such calls.
    """
    return drop_results(apps.TABLE, apps.results_prefix(app), lambda _key: True)
