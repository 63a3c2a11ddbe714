"""Invalidates cached results that share no generation: scans their keys, and deletes each page with one request.

A computation that began before has a claim or a result under its key throughout, or else can store nothing. So the scan
finds it. The deletion has no condition, unlike that of `delete_range`, because a claim can become a result meanwhile.

During the scan, a computation can use a result that is not yet deleted, and store its own where the scan has been. So
one commit then deletes the rest, on condition that it is complete. Only a range table has such a condition.
"""

from collections.abc import Callable, Container
from typing import Final

from zkv import limits
from zkv.core.apps.memoize.groupings import is_grouping_key
from zkv.core.client import operations as ops
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.client.transactions.reservation import Reservation
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.formats import apps
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange
from zkv.core.shard.commands import Delete
from zkv.core.shard.large_values.messages import StoredValue
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.partitioner import after_prefix
from zkv.errors import Conflict, InvalidRequest, TooLarge

IsWanted = Callable[[bytes, StoredValue], bool]
_ATTEMPTS_MAX: Final = 20
_PAUSE_S: Final = 0.02  # after the first attempt; it grows, because a leader pauses between reservations


def drop_results(table: str, prefix: bytes, is_wanted: IsWanted, attempts: int = _ATTEMPTS_MAX) -> Steps[None]:
    """Delete the wanted results, claims and generations with this prefix. After an error, some of them are left.

    Raises InvalidRequest for a hash table, before it deletes anything.
    """
    for attempt in range(1, attempts + 1):
        yield from _drop_by_pages(table, prefix, is_wanted)
        if (yield from _drop_at_once(table, prefix, is_wanted)):
            return
        yield Pause(attempt * _PAUSE_S)
    what = "stale results may remain, because other callers stored results during each attempt to clear the cache"
    raise Conflict(what, advice="try again", effect="unknown")


def drop_results_of_app(app: str, groupings: Container[bytes] | None = None) -> Steps[None]:
    """Invalidate all results of an app, also those of functions that this process does not know.

    `groupings` has the keys of the groupings that stay. By default, all do.
    """

    def is_wanted(key: bytes, _value: StoredValue) -> bool:
        return not is_grouping_key(key) or (groupings is not None and key not in groupings)

    return drop_results(apps.TABLE, apps.results_prefix(app), is_wanted)


def drop_results_of_tenant(data_prefix: bytes) -> Steps[None]:
    """Invalidate all results of the tenant with this `tenants.data_prefix`."""
    return drop_results(apps.TABLE, data_prefix + apps.RESULT + b".", lambda _key, _value: True)


def _drop_by_pages(table: str, prefix: bytes, is_wanted: IsWanted) -> Steps[None]:
    scan = Scan(table, prefix=prefix, page_size=limits.DELETED_PAGE_ROWS, headers=True)
    while (request := scan.next_request()) is not None:
        page = yield from result_of(request)
        if page.partitioner != Partitioner.RANGE:
            what = f"invalidate_all needs `group` on the hash table {table}, where a scan could miss a stale result"
            raise InvalidRequest(what, advice="give memoize `group=True`, or use an app or a range table")
        scan.add_page(page)
        if keys := [key for key, _, value in page.rows if is_wanted(key, value)]:
            yield ops.mdelete(keys, table=table)


def _drop_at_once(table: str, prefix: bytes, is_wanted: IsWanted) -> Steps[bool]:
    """Try to leave no wanted row at one moment. After an error, the leaders end the reservation in time."""
    reservation, start, end = Reservation(0), prefix, after_prefix(prefix)
    yield from reservation.range(table, start, end)
    checks: list[tuple[str, AtomicOperation]] = []
    deletions: list[tuple[str, AtomicOperation]] = []
    scan = Scan(table, prefix=prefix, page_size=limits.DELETED_PAGE_ROWS, headers=True)
    while (request := scan.next_request()) is not None:
        page = yield from result_of(request)
        scan.add_page(page)
        newest = max([version for _, version, _ in page.rows], default=0)
        checks.append((table, CheckRange(start, page.position or end, len(page.rows), newest)))
        deletions += [(table, Delete(key)) for key, _, value in page.rows if is_wanted(key, value)]
        start = page.position or end
    is_done = True
    try:
        commit = commit_request(checks, deletions)
        commit.reservation = reservation
        yield commit
    except Conflict, TooLarge:
        is_done = False
    yield from reservation.release()
    return is_done
