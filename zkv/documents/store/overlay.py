"""Buffers the writes of a transaction, and lays them over the rows that it reads."""

from bisect import bisect_left, insort
from collections.abc import Iterable, Sequence
from itertools import chain
from operator import attrgetter
from typing import Any, Final

from zkv.core.client.scan import ScanPage, ScanRow
from zkv.core.client.transactions.size_limit import require_transaction_size
from zkv.core.shard.atomic_batch import ANY_VERSION, AtomicOperation, CheckRange, CheckVersion, PutWithTtl
from zkv.core.shard.commands import (
    OPERATION_BYTES,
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
from zkv.documents.errors import Code, DocumentError, DocumentTooLarge
from zkv.documents.meter import each, ordered
from zkv.documents.store.changes.copies import copy_rows
from zkv.documents.store.changes.journal import Journal
from zkv.documents.store.layout.keys import DESCRIPTION, DOCUMENT, INDEXES, NOTES, SLASH, key_group_of, kind_of
from zkv.documents.store.layout.uploads import Uploads
from zkv.errors import TooLarge

_OWN_VERSIONS: Final = 2**62  # the versions of rows that only this transaction sees
ROW_OVERHEAD_BYTES: Final = 400  # of the Python objects for a row or a range that a transaction keeps
_INSERTED_KEYS_MAX: Final = 100  # more new keys are sorted first
_NOT_APPLIED: Final = Failed(ConditionError.NOT_APPLIED, 0)
_INCREMENTED: Final = Incremented(0, _OWN_VERSIONS)
_OF_ROWS: Final = frozenset((Put, PutIf, PutWithTtl, Delete, CheckVersion))
_VALUE_OF: Final = attrgetter("value")

Rows = dict[bytes, Row | None]


def require_size(count: int, size: int) -> None:
    """Raise TransactionTooLarge if no commit can have so many operations or bytes."""
    try:
        require_transaction_size(count, size)
    except TooLarge as error:
        raise DocumentTooLarge(error.what, Code.TransactionTooLarge) from None


class _Step:
    """The writes of one atomic batch, which are held back until all of its conditions have passed."""

    def __init__(self) -> None:
        self.rows: Rows = {}
        self.ttls: dict[bytes, int] = {}
        self.increments: list[tuple[bytes, int]] = []
        self.records: list[Put | PutWithTtl] = []  # what was done to collections


class Overlay:
    """The rows as one transaction sees them: what it has read from the table, under what it has written.

    Invariants:

    - Nothing reaches the table before the operations of `commit_operations` are committed.
    - A row is read by its key only once. `_read` keeps it, and its version becomes a condition of the commit.
    - Rows in `_written` have versions above _OWN_VERSIONS, so they never equal a stored version.

    `_increments` has the pending changes of counts, which need no read and so cause no conflict. `journal` describes
    the operations for change streams. The writers of documents add to it after each `write` that succeeds.
    """

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._read: Rows = {}  # as the store has them
        self._written: Rows = {}
        self._increments: dict[bytes, int] = {}
        self._ttls: dict[bytes, int] = {}  # of the written rows that expire
        self._notes: dict[bytes, PutWithTtl] = {}  # each row has all notes of its collection
        self._sorted: list[bytes] = []  # this list and the next one together have the keys of `_written`
        self._unsorted: list[bytes] = []
        self._version = _OWN_VERSIONS
        self._read_bytes = 0
        self._written_bytes = 0

    @property
    def size(self) -> int:
        """The bytes of memory that the read rows, the buffered writes and their record for change streams need."""
        return self._read_bytes + self._written_bytes + self._journal.memory

    @property
    def has_writes(self) -> bool:
        """Whether the transaction has written a row."""
        return bool(self._written)

    def written_keys(self) -> Iterable[bytes]:
        """Return the keys that the transaction has put, deleted or incremented."""
        return chain(self._increments, self._written)

    def is_written(self, key: bytes) -> bool:
        """Whether the transaction has put or deleted the row."""
        return key in self._written

    def has_written_in(self, covered: CheckRange) -> bool:
        """Whether the transaction has put or deleted a row in the range."""
        return bool(self._written_keys(covered.start, covered.end))

    def content(self, key: bytes) -> bytes:
        """The value of a row as it was read from the table, even if the transaction has overwritten it since.

        If no stored row was read, this is the written value, or else empty.
        """
        row = self._read.get(key) or self._written.get(key)
        return b"" if row is None else row.value

    def unknown(self, keys: Iterable[bytes]) -> list[bytes]:
        """Return those of `keys` that the transaction has not yet read from the table by key."""
        return [key for key in keys if key not in self._read]

    def has_read(self, key: bytes) -> bool:
        """Whether the transaction has read this key from the table, and has found a row."""
        return self._read.get(key) is not None

    def add_rows(self, rows: Rows) -> None:
        """Record rows that were read from the table by their keys."""
        self._read.update(rows)
        self._read_bytes += _size(rows)

    def row(self, key: bytes) -> Row | None:
        """Return the row with the buffered writes and increments applied, or None if it is absent or deleted.

        The key must have been read or written before.
        """
        row = self._written[key] if key in self._written else self._read[key]
        if key not in self._increments:
            return row
        total = int(row.value if row is not None else b"0") + self._increments[key]
        return Row(row.version if row is not None else _OWN_VERSIONS, b"%d" % total)

    def merge(self, page: ScanPage, covered: CheckRange, *, reverse: bool) -> ScanPage:
        """Apply the transaction's writes to a page from the table, which covers the range `covered`."""
        written = self._written_keys(covered.start, covered.end)
        if not written:
            return page
        rows: dict[bytes, ScanRow] = {row[0]: row for row in page.rows}
        for key in each(written):
            if (row := self._written[key]) is not None:
                rows[key] = (key, row.version, row.value)
            else:
                rows.pop(key, None)
        merged = [rows[key] for key in sorted(rows, reverse=reverse)]
        return page._replace(rows=tuple(merged))

    def write(self, operations: Sequence[AtomicOperation]) -> list[Result]:
        """Apply an atomic batch to the buffer: all operations or none. Returns their results, as a shard would.

        The caller has already read each row that has a condition. A write that would make the commit too large is
        refused at once, before it fills the memory.
        """
        step = _Step()
        results: list[Result] = []
        for operation in each(operations):
            result = self._apply(operation, step)
            if type(result) is Failed:
                return [result if other == len(results) else _NOT_APPLIED for other in range(len(operations))]
            results.append(result)
        new = [key for key in step.rows if key not in self._written]
        count, size = len(self._written) + len(new), self._written_bytes + _size(step.rows)
        if len(new) < len(step.rows):
            size -= _size({key: self._written[key] for key in step.rows if key in self._written})
        sent = size - (ROW_OVERHEAD_BYTES - OPERATION_BYTES) * count
        require_size(count + self._journal.count, sent + self._journal.size)
        self._journal.batches += bool(step.rows or step.increments or step.records)
        self._unsorted += new
        self._written |= step.rows
        self._written_bytes = size
        self._ttls |= step.ttls
        for key, by in step.increments:
            self._increments[key] = self._increments.get(key, 0) + by
        for record in step.records:
            if isinstance(record, Put):
                self._journal.add(key_group_of(record.key) + SLASH, b"", record.value, None)
            else:
                earlier = self._notes[record.key].value if record.key in self._notes else b""
                self._notes[record.key] = PutWithTtl(record.key, earlier + record.value, record.ttl_ms)
        return results

    def conditions(self) -> list[AtomicOperation]:
        """Build the conditions that all rows which were read by their keys are unchanged."""
        return [CheckVersion(key, 0 if row is None else row.version) for key, row in each(self._read.items())]

    def commit_operations(
        self, ranges: Iterable[CheckRange], shared: bytes, uploads: Uploads | None
    ) -> list[AtomicOperation]:
        """Build the commit: the conditions on all that was read, and the writes. `shared` is from `commit_fields`.

        `uploads` has the large documents, if there are any.
        Without writes the result is empty, because the reads were checked after each operation.

        A shard applies the parts of a large transaction in the order of this list. The index rows come last, so that
        their locks delay a rename until all parts are applied. So do the keys of documents that have existed only
        within the transaction, because no other write of them may come between their events.
        """
        if not self._written:
            return []
        checks: list[AtomicOperation] = list(ranges)
        writes: dict[bytes, AtomicOperation] = {}
        last: list[AtomicOperation] = []
        for key, read in each(self._read.items()):
            version = read.version if read is not None else 0
            written = self._written.get(key)
            if key not in self._written or (written is None and read is None):
                is_last = kind_of(key) == INDEXES or (key in self._written and kind_of(key) == DOCUMENT)
                (last if is_last else checks).append(CheckVersion(key, version))
            elif written is not None and key in self._ttls:
                writes[key] = PutWithTtl(key, written.value, self._ttls[key], version)
            elif kind_of(key) == INDEXES:
                last.append(Delete(key, version) if written is None else PutIf(key, written.value, version))
            else:
                writes[key] = Delete(key, version) if written is None else PutIf(key, written.value, version)
        for key, written in each(self._written.items()):
            if key not in self._read and written is not None and key in self._ttls:
                writes[key] = PutWithTtl(key, written.value, self._ttls[key])
            elif key not in self._read:
                writes[key] = Delete(key) if written is None else Put(key, written.value)
        operations: list[AtomicOperation] = [*self._notes.values()]
        operations += [Increment(key, by) for key, by in self._increments.items() if by]
        operations += self._journal.rows(writes, shared)
        operations += [write for key, write in each(writes.items()) if key not in self._journal]
        if uploads is not None:
            operations = uploads.with_headers(operations)
        return checks + operations + copy_rows(operations + last) + last

    def _written_keys(self, low: bytes, high: bytes) -> list[bytes]:
        """The keys of [low, high) that the transaction has written."""
        if len(self._unsorted) > _INSERTED_KEYS_MAX:
            self._sorted = sorted(self._sorted + ordered(self._unsorted))  # one merge of two runs
        else:
            for key in self._unsorted:
                insort(self._sorted, key)
        self._unsorted = []
        return self._sorted[bisect_left(self._sorted, low) : bisect_left(self._sorted, high)]

    def _apply(self, operation: Any, step: _Step) -> Result:
        kind = type(operation)
        if kind is Increment:
            step.increments.append((operation.key, operation.by))
            return _INCREMENTED
        if kind not in _OF_ROWS:
            what = "the operation is not supported in a transaction"
            raise DocumentError(what, Code.OperationNotSupportedInTransaction)
        key = operation.key
        if kind is PutWithTtl:
            step.ttls[key] = operation.ttl_ms
        expected: int = ANY_VERSION if kind is Put else operation.version
        if expected != ANY_VERSION:
            row = step.rows[key] if key in step.rows else self.row(key)
            version = row.version if row is not None else 0
            if version != expected:
                return Failed(ConditionError.VERSION, version)
        if kind is CheckVersion:
            return expected
        self._version += 1
        if kind is Delete:
            step.rows[key] = None
            return Deleted(True, self._version)
        if kind is not PutIf and kind_of(key) in (DESCRIPTION, NOTES):
            step.records.append(operation)
        else:
            step.rows[key] = Row(self._version, operation.value)
        return self._version


def _size(rows: Rows) -> int:
    values = map(_VALUE_OF, filter(None, rows.values()))
    return sum(map(len, chain(rows, values))) + ROW_OVERHEAD_BYTES * len(rows)
