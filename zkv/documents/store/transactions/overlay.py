"""The rows that a transaction has read, with its own writes over them."""

from collections.abc import Iterable, Sequence
from typing import Final

from zkv.core.client.scan import ScanPage, ScanRow, ScanWindow
from zkv.core.shard.atomic_batch import ANY_VERSION, AtomicOperation, CheckRange, CheckVersion, PutWithTtl
from zkv.core.shard.commands import (
    ConditionError,
    Delete,
    Deleted,
    Failed,
    Increment,
    Incremented,
    Put,
    PutIf,
    Result,
)
from zkv.core.shard.key_layout import Row
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.change_streams.records import only_of, shortened
from zkv.documents.store.keys import DESCRIPTION, DOCUMENT, group_of, kind_of
from zkv.documents.store.stored_documents import encoded_id
from zkv.documents.store.writing.changes import DESCRIPTION_BYTES_MAX
from zkv.limits import BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX

_OWN_VERSIONS: Final = 2**62  # the versions of rows that only this transaction sees
ROW_OVERHEAD_BYTES: Final = 400  # of the Python objects for a row or a range that a transaction keeps
_NOT_APPLIED: Final = Failed(ConditionError.NOT_APPLIED, 0)

Rows = dict[bytes, Row | None]


class Overlay:
    """What a transaction sees and writes. `commit_operations` has the conditions and the writes."""

    def __init__(self) -> None:
        self._read: Rows = {}  # as the store has them
        self._written: Rows = {}
        self._increments: dict[bytes, int] = {}
        self._ttls: dict[bytes, int] = {}  # of the written rows that expire
        self._version = _OWN_VERSIONS
        self._read_bytes = self._written_bytes = 0

    @property
    def size(self) -> int:
        """The bytes of memory that the rows need."""
        return self._read_bytes + self._written_bytes

    @property
    def has_writes(self) -> bool:
        """Whether the transaction has written a row."""
        return bool(self._written)

    def unknown(self, keys: Iterable[bytes]) -> list[bytes]:
        """The keys whose rows must still be read."""
        return [key for key in keys if key not in self._read]

    def add_rows(self, rows: Rows) -> None:
        """Rows that were read by their keys."""
        self._read.update(rows)
        self._read_bytes += _size(rows)

    def unwritten(self, keys: Iterable[bytes]) -> Rows:
        """Those of these known rows that the transaction has not replaced, as the store has them."""
        return {key: self._read[key] for key in keys if key not in self._written}

    def row(self, key: bytes) -> Row | None:
        """The row as the transaction sees it."""
        row = self._written[key] if key in self._written else self._read[key]
        added = self._increments.get(key)
        if added is None:
            return row
        total = int(row.value if row is not None else b"0") + added
        return Row(row.version if row is not None else _OWN_VERSIONS, b"%d" % total)

    def merge(self, page: ScanPage, covered: CheckRange, *, reverse: bool) -> ScanPage:
        """A page of a scan with the transaction's writes."""
        low, high = covered.start, covered.end
        rows: dict[bytes, ScanRow] = {row[0]: row for row in page.rows}
        for key, row in self._written.items():
            if low <= key < high and row is not None:
                rows[key] = (key, row.version, row.value)
            elif low <= key < high:
                rows.pop(key, None)
        merged = [rows[key] for key in sorted(rows, reverse=reverse)]
        return page._replace(rows=tuple(merged))

    def write(self, operations: Sequence[AtomicOperation]) -> list[Result]:
        """Apply operations to what the transaction sees: all or none. All rows with a condition are known."""
        before = dict(self._written), dict(self._increments)
        results: list[Result] = []
        for place, operation in enumerate(operations):
            result = self._apply(operation)
            if isinstance(result, Failed):
                self._written, self._increments = before
                return [result if other == place else _NOT_APPLIED for other in range(len(operations))]
            results.append(result)
        if self._is_too_large():
            self._written, self._increments = before
            what = f"a transaction writes at most {BATCH_OPERATIONS_MAX} rows and {BATCH_BYTES_MAX} bytes"
            raise DocumentError(what, Code.OperationNotSupportedInTransaction)
        self._written_bytes = _size(self._written)
        return results

    def _is_too_large(self) -> bool:
        """Whether no commit can have the writes. They are refused before they fill the memory."""
        size = sum([len(row.value) for row in self._written.values() if row is not None])
        return len(self._written) > BATCH_OPERATIONS_MAX or size > BATCH_BYTES_MAX

    def commit_operations(self, ranges: Iterable[CheckRange]) -> list[AtomicOperation]:
        """The conditions on all that was read, then the writes. Without writes, the check of the reads was enough."""
        if not self._written:
            return []
        checks: list[AtomicOperation] = list(ranges)
        writes: list[AtomicOperation] = [Increment(key, by) for key, by in self._increments.items() if by]
        for key, read in self._read.items():
            version = read.version if read is not None else 0
            written = self._written.get(key)
            if key not in self._written or (written is None and read is None):
                checks.append(CheckVersion(key, version))
            elif written is not None and key in self._ttls:
                writes.append(PutWithTtl(key, written.value, self._ttls[key], version))
            else:
                writes.append(Delete(key, version) if written is None else PutIf(key, written.value, version))
        for key, written in self._written.items():
            if key not in self._read and written is not None and kind_of(key) == DESCRIPTION:
                writes.insert(0, Put(key, self._description(key, written.value)))
            elif key not in self._read:
                writes.append(Delete(key) if written is None else Put(key, written.value))
        return [*checks, *writes]

    def _description(self, key: bytes, value: bytes) -> bytes:
        """What change streams get. A document that is new with the transaction has no history."""
        prefix = group_of(key) + b"/" + DOCUMENT
        found = only_of(value, lambda identity: self._read.get(prefix + encoded_id(identity)) is not None)
        return found if len(found) <= DESCRIPTION_BYTES_MAX else shortened(found)

    def _apply(self, operation: AtomicOperation) -> Result:
        if isinstance(operation, Increment):
            self._increments[operation.key] = self._increments.get(operation.key, 0) + operation.by
            return Incremented(0, _OWN_VERSIONS)
        if not isinstance(operation, Put | PutIf | PutWithTtl | Delete | CheckVersion):
            what = "the operation is not supported in a transaction"
            raise DocumentError(what, Code.OperationNotSupportedInTransaction)
        key = operation.key
        if isinstance(operation, PutWithTtl):
            self._ttls[key] = operation.ttl_ms
        expected = ANY_VERSION if isinstance(operation, Put) else operation.version
        if expected != ANY_VERSION:
            row = self.row(key)
            version = row.version if row is not None else 0
            if version != expected:
                return Failed(ConditionError.VERSION, version)
        if isinstance(operation, CheckVersion):
            return expected
        self._version += 1
        if isinstance(operation, Put) and kind_of(key) == DESCRIPTION:
            earlier = self._written.get(key)
            operation = Put(key, (earlier.value if earlier is not None else b"") + operation.value)
        if isinstance(operation, Delete):
            self._written[key] = None
            return Deleted(True, self._version)
        self._written[key] = Row(self._version, operation.value)
        return self._version


def _size(rows: Rows) -> int:
    return sum([len(key) + len(row.value if row else b"") for key, row in rows.items()]) + ROW_OVERHEAD_BYTES * len(
        rows
    )


def range_check(window: ScanWindow, page: ScanPage) -> CheckRange:
    """The condition that the range of keys which a page covers has not changed."""
    if window.reverse:
        low, high = page.position or window.start, window.position or window.end
    else:
        low, high = window.position or window.start, page.position or window.end
    return CheckRange(low, high, len(page.rows), max((version for _, version, _ in page.rows), default=0))
