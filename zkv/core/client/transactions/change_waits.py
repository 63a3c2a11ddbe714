"""Requests that wait until a row or a range differs from what the client has read."""

from collections.abc import Sequence

from zkv.core.client.large_values.reads import get_header
from zkv.core.client.operations import Bytes, key_bytes
from zkv.core.client.request import LINEARIZABLE, WAIT, AtomicRequest, ReplyInfo
from zkv.core.client.scan import Scan, VersionedRow
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions.transaction import scan_range
from zkv.core.shard.atomic_batch import CheckRange, CheckVersion
from zkv.errors import InvalidRequest


def wait(key: Bytes | None, prefix: Bytes | None, version: int | None, table: str) -> Steps[bool]:
    """Wait until the row `key`, or any row with `prefix`, changes. Returns False if none has changed in time.

    The row is compared with `version`, or with its present version if that is None.
    """
    if (key is None) == (prefix is None):
        raise InvalidRequest("wait needs either a key or a prefix")
    if key is None:
        if version is not None:
            raise InvalidRequest("a prefix has no version", advice="wait for a key, or leave out `version`")
        pages = yield from Scan(table, prefix=prefix, headers=True).pages()
        rows = [VersionedRow(row[0], row[2], row[1]) for page in pages for row in page.rows]
        return (yield from result_of(wait_for_range(table, *scan_range(None, None, prefix), rows)))
    if version is None:
        entry = yield from result_of(get_header(key, table=table))
        version = entry.version if entry is not None else 0
    return (yield from result_of(wait_for_row(table, key_bytes(key), version)))


def wait_for_row(table: str, key: bytes, version: int) -> AtomicRequest[bool]:
    """Return a request that waits until the row's version is not `version` (0: no row).

    Its result is False if that has not happened by its deadline.
    """
    return wait_for_any(table, CheckVersion(key, version))


def wait_for_range(table: str, start: bytes, end: bytes, rows: Sequence[VersionedRow]) -> AtomicRequest[bool]:
    """Return a request that waits until [start, end) has other rows or versions than `rows`.

    Its result is False if that has not happened by its deadline.
    """
    return wait_for_any(table, CheckRange(start, end, len(rows), max((row.version for row in rows), default=0)))


def wait_for_any(table: str, *conditions: CheckVersion | CheckRange) -> AtomicRequest[bool]:
    """Return a request that waits until one of these conditions on one key group does not hold."""

    def convert(results: Sequence[bool], reply: ReplyInfo) -> bool:
        return any(results)

    return AtomicRequest(WAIT, table, LINEARIZABLE, conditions, convert, 64 * len(conditions), single=False)
