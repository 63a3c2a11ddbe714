"""Builds the zkv requests that the store yields: reads of rows, pages of a scan, and atomic batches.

For a value that is stored in pieces, a read returns only its header: see `piece_headers`.
"""

from collections.abc import Callable, Sequence
from operator import itemgetter
from typing import Any, Final, NamedTuple

from zkv import limits
from zkv.core.apps.start import create_documents_table
from zkv.core.client.large_values.reads import with_headers
from zkv.core.client.request import (
    LINEARIZABLE,
    READ,
    SCAN,
    WRITE,
    AtomicRequest,
    CommitRequest,
    KeyRequest,
    ReplyInfo,
    Request,
)
from zkv.core.client.scan import ScanPage, ScanWindow
from zkv.core.client.several_shards import SeveralShards
from zkv.core.client.steps import Pause
from zkv.core.client.steps import Steps as Steps  # for the modules of the store
from zkv.core.client.transactions.size_limit import operation_bytes, require_transaction_size
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, pieces_bytes
from zkv.core.shard.commands import MAJORITY, OPERATION_BYTES, ConditionError, Failed
from zkv.core.shard.key_layout import Row, unpack_plain_rows, unpack_row
from zkv.core.shard.large_values.rows import has_header, value_of
from zkv.documents.errors import LIMITS_OF_PYTHON, DocumentError, after_writes
from zkv.documents.meter import each
from zkv.documents.store.layout.keys import SLASH, TABLE, key_group_of
from zkv.documents.store.layout.piece_headers import as_bytes
from zkv.errors import NoSuchTable, TooLarge, ZkvError

LOCKED: Final = -1
UNTIL_WOKEN: Final = Pause(0.05)  # `Meter.wake` ends this pause early


class Outcome(NamedTuple):
    """The result of an atomic batch.

    `failed` is None if the batch was applied. Otherwise nothing was written, and it is the position of the operation
    whose condition did not hold, or LOCKED if a transaction holds one of the rows. After LOCKED, the batch can be
    repeated. `results` has the result of each operation, which for a put is the new version.
    """

    failed: int | None
    results: Sequence[object]


def read_rows(keys: Sequence[bytes]) -> KeyRequest[dict[bytes, Row | None]]:
    """Build a request for up to BATCH_OPERATIONS_MAX rows. Its result maps each key to its `Row`, or to None."""
    wanted = tuple(dict.fromkeys(keys))
    size = sum(map(len, wanted)) + OPERATION_BYTES * len(wanted)
    return with_headers(KeyRequest(READ, TABLE, LINEARIZABLE, wanted, _rows, size, single=False))


def scan_page(
    start: bytes, end: bytes, *, limit: int, reverse: bool = False, position: bytes | None = None
) -> KeyRequest[ScanPage]:
    """Build a request for a page of rows with start <= key < end. To continue, pass the last page's `position`."""
    limit = max(1, min(limit, limits.SCAN_PAGE_ROWS_MAX))
    window = ScanWindow(start, end, b"", limit, reverse, position)
    return with_headers(
        KeyRequest(SCAN, TABLE, LINEARIZABLE, (window,), _page, len(start) + len(end) + OPERATION_BYTES)
    )


def first_page(start: bytes, end: bytes, *, limit: int, reverse: bool = False) -> Steps[ScanPage]:
    """Scan until a page has rows, and return that page. If the range is empty, return its last, empty page."""
    page: ScanPage = yield scan_page(start, end, limit=limit, reverse=reverse)
    while not page.rows and page.position is not None:
        page = yield scan_page(start, end, limit=limit, reverse=reverse, position=page.position)
    return page


def write(operations: Sequence[AtomicOperation]) -> Request[Outcome]:
    """Build the request that applies all operations or none. Raises TooLarge.

    If all keys are in one key group, it is an atomic batch, which costs one log entry. Otherwise it is a transaction.
    """
    if len(operations) > limits.BATCH_OPERATIONS_MAX:
        raise TooLarge(f"the write needs {len(operations)} rows; the maximum is {limits.BATCH_OPERATIONS_MAX}")
    return _write(operations, sum(map(operation_bytes, operations)))


def _write(operations: Sequence[Any], size: int) -> Request[Outcome]:
    if size > limits.BATCH_BYTES_MAX:
        raise TooLarge(f"the write has {size} bytes; the maximum is {limits.BATCH_BYTES_MAX}")
    if size > limits.VALUE_BYTES_MAX and any(map(pieces_bytes, operations)):  # only documents and sessions can be large
        raise TooLarge(f"the write has a row of more than {limits.VALUE_BYTES_MAX} bytes")
    if CheckRange in map(type, operations):
        return commit(operations, size)
    keys = [operation.key for operation in operations]
    key_group = key_group_of(keys[0]) + SLASH
    if min(keys).startswith(key_group) and max(keys).startswith(key_group):
        return AtomicRequest(WRITE, TABLE, MAJORITY, tuple(operations), _outcome, size, single=False)
    return CommitRequest(tuple([(TABLE, operation) for operation in operations]), _outcome, size)


def write_in_parts(operations: Sequence[AtomicOperation]) -> Request[Outcome]:
    """Build a request like `write`, but allow the size of a transaction, which a shard applies in several parts.

    Only the results of the first part have versions.
    """
    require_transaction_size(len(operations), 0)
    size = sum(map(operation_bytes, each(operations)))
    if len(operations) <= limits.PART_OPERATIONS_MAX and size <= limits.BATCH_BYTES_MAX:
        return _write(operations, size)
    require_transaction_size(0, size)
    return commit(operations, size)


def commit(operations: Sequence[AtomicOperation], size: int) -> CommitRequest[Outcome]:
    """Build a zkv transaction from any conditions and writes. `size` is the bytes of all operations."""
    return CommitRequest(tuple([(TABLE, operation) for operation in each(operations)]), _outcome, size)


def buffered(operations: Sequence[AtomicOperation]) -> Request[Outcome]:
    """Build a write for the buffer of a transaction. It is never sent, so it has no size and can have any keys."""
    return AtomicRequest(WRITE, TABLE, MAJORITY, tuple(operations), _outcome, 0, single=False)


def written(operations: Sequence[AtomicOperation], *, in_parts: bool = False) -> Steps[Outcome]:
    """Send `write` or `write_in_parts`, and repeat it as a transaction if the bucket turns out to be cut."""
    try:
        outcome: Outcome = yield (write_in_parts if in_parts else write)(operations)
    except SeveralShards as error:
        if error.effect != "none":
            raise
        items = tuple([(TABLE, operation) for operation in operations])
        outcome = yield CommitRequest(items, _outcome, sum(map(operation_bytes, operations)))
    return outcome


def read_many_rows(keys: Sequence[bytes], most: int) -> Steps[dict[bytes, Row | None]]:
    """Read any number of rows, `most` in each request. Returns each key's `Row`, or None if it is absent."""
    rows: dict[bytes, Row | None] = {}
    for start in range(0, len(keys), most):
        rows |= yield read_rows(keys[start : start + most])
    return rows


def if_table[T](steps: Callable[[], Steps[T]], nothing: T) -> Steps[T]:
    """Run a read, and return `nothing` if the table `documents` does not exist."""
    try:
        return (yield from steps())
    except NoSuchTable:
        return nothing


def unfinished[T](steps: Steps[T], advice: str) -> Steps[T]:
    """Run the later steps of a command that has already written something.

    If the cluster fails these steps, the error gets the effect "unknown" and this `advice`. It must not claim that the
    command has had no effect.
    """
    try:
        return (yield from steps)
    except ZkvError as error:
        if isinstance(error, DocumentError):
            raise
        reported = error.with_effect("unknown")
        reported.advice = advice
        raise reported from None
    except LIMITS_OF_PYTHON as error:
        after_writes(error, has_written=True)
        raise


def create_table(random: Callable[[], float]) -> Request[None]:
    """Build the request that creates the table `documents`. It fails with TableExists if the table exists."""
    return create_documents_table(random)


def _rows(raws: Sequence[bytes | None], reply: ReplyInfo) -> Sequence[Row | None]:
    if (rows := unpack_plain_rows(raws)) is not None:
        return rows
    return [None if raw is None else _header_row(raw) if has_header(raw) else unpack_row(raw) for raw in raws]


def _header_row(raw: bytes) -> Row:
    version, value = unpack_row(raw)
    return Row(version, as_bytes(value_of(raw, value)))


def _page(page: ScanPage, reply: ReplyInfo) -> ScanPage:
    if {*map(type, map(itemgetter(2), page.rows))} <= {bytes}:
        return page
    return page._replace(rows=tuple([(key, version, as_bytes(value)) for key, version, value in page.rows]))


def _outcome(results: Sequence[object], reply: ReplyInfo) -> Outcome:
    for place, result in enumerate(results):
        if type(result) is Failed and result.reason != ConditionError.NOT_APPLIED:
            is_lock = result.reason in (ConditionError.LOCKED, ConditionError.ABORTED)
            return Outcome(LOCKED if is_lock else place, results)
    return Outcome(None, results)
