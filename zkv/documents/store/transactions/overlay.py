"""The rows that a transaction has read, with its own writes over them."""

from bisect import bisect_left, insort
from collections.abc import Iterable, Sequence
from typing import Final

from zkv.core.client.scan import ScanPage, ScanRow
from zkv.core.client.transactions.transaction import require_transaction_size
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
from zkv.documents.store.changes.records import only_of, shortened
from zkv.documents.store.layout.keys import DESCRIPTION, DOCUMENT, INDEXES, bucket_prefix_of, kind_of
from zkv.documents.store.layout.stored_documents import encoded_id
from zkv.documents.store.writing.changes import DESCRIPTION_BYTES_MAX
from zkv.errors import TooLarge

_OWN_VERSIONS: Final = 2**62  # the versions of rows that only this transaction sees
ROW_OVERHEAD_BYTES: Final = 400  # of the Python objects for a row or a range that a transaction keeps
_DESCRIPTION_OVERHEAD_BYTES: Final = 48
_FURTHER_ROWS_MS: Final = 1_000
_INSERTED_KEYS_MAX: Final = 100  # more new keys are sorted first
_NOT_APPLIED: Final = Failed(ConditionError.NOT_APPLIED, 0)

Rows = dict[bytes, Row | None]


class _Step:
    """The writes of one atomic batch, until all of its conditions hold."""

    def __init__(self) -> None:
        self.rows: Rows = {}
        self.ttls: dict[bytes, int] = {}
        self.increments: list[tuple[bytes, int]] = []
        self.descriptions: list[tuple[bytes, bytes]] = []


class Overlay:
    """What a transaction sees and writes. `commit_operations` has the conditions and the writes."""

    def __init__(self) -> None:
        self._read: Rows = {}  # as the store has them
        self._written: Rows = {}
        self._increments: dict[bytes, int] = {}
        self._ttls: dict[bytes, int] = {}  # of the written rows that expire
        self._descriptions: dict[bytes, list[bytes]] = {}  # by the key of their row, in order
        self._sorted: list[bytes] = []  # these two have the keys of `_written`
        self._unsorted: list[bytes] = []
        self._version = _OWN_VERSIONS
        self._read_bytes = self._written_bytes = self._described_bytes = 0

    @property
    def size(self) -> int:
        """The bytes of memory that the rows need."""
        return self._read_bytes + self._written_bytes + self._described_bytes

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
        for key in each(self._written_keys(low, high)):
            if (row := self._written[key]) is not None:
                rows[key] = (key, row.version, row.value)
            else:
                rows.pop(key, None)
        merged = [rows[key] for key in sorted(rows, reverse=reverse)]
        return page._replace(rows=tuple(merged))

    def write(self, operations: Sequence[AtomicOperation]) -> list[Result]:
        """Apply operations to what the transaction sees: all or none. All rows with a condition are known.

        Writes that no commit can have are refused before they fill the memory.
        """
        step = _Step()
        results: list[Result] = []
        for place, operation in enumerate(each(operations)):
            result = self._apply(operation, step)
            if isinstance(result, Failed):
                return [result if other == place else _NOT_APPLIED for other in range(len(operations))]
            results.append(result)
        replaced = {key: self._written[key] for key in step.rows if key in self._written}
        count = len(self._written) + len(step.rows) - len(replaced)
        size = self._written_bytes + _size(step.rows) - _size(replaced)
        require_size(count, size - (ROW_OVERHEAD_BYTES - OPERATION_BYTES) * count)
        self._unsorted += [key for key in step.rows if key not in replaced]
        self._written |= step.rows
        self._written_bytes = size
        self._ttls |= step.ttls
        for key, by in step.increments:
            self._increments[key] = self._increments.get(key, 0) + by
        for key, value in step.descriptions:
            self._descriptions.setdefault(key, []).append(value)
            self._described_bytes += len(value) + _DESCRIPTION_OVERHEAD_BYTES
        return results

    def commit_operations(self, ranges: Iterable[CheckRange]) -> list[AtomicOperation]:
        """The conditions on all that was read, and the writes. Without writes, the check of the reads was enough.

        A shard applies the parts of a large transaction in this order. Change streams need the descriptions before
        their documents. The rows of the indexes come last, so that their locks delay a rename until all are applied.
        """
        if not self._written:
            return []
        checks: list[AtomicOperation] = list(ranges)
        operations: list[AtomicOperation] = []
        for key, described in self._descriptions.items():
            operations += self._description_rows(key, described)
        operations += [Increment(key, by) for key, by in self._increments.items() if by]
        last: list[AtomicOperation] = []
        for key, read in each(self._read.items()):
            version = read.version if read is not None else 0
            written = self._written.get(key)
            found = last if kind_of(key) == INDEXES else operations
            if key not in self._written or (written is None and read is None):
                (last if found is last else checks).append(CheckVersion(key, version))
            elif written is not None and key in self._ttls:
                found.append(PutWithTtl(key, written.value, self._ttls[key], version))
            else:
                found.append(Delete(key, version) if written is None else PutIf(key, written.value, version))
        for key, written in each(self._written.items()):
            if key not in self._read:
                operations.append(Delete(key) if written is None else Put(key, written.value))
        return checks + operations + copy_rows(operations + last) + last

    def _description_rows(self, key: bytes, described: Sequence[bytes]) -> list[AtomicOperation]:
        """What change streams get. A document that is new with the transaction has no history.

        What one row cannot hold continues in further ones. Only the changefeed needs those, so they expire.
        """
        prefix = bucket_prefix_of(key) + DOCUMENT

        def existed(identity: object) -> bool:
            return self._read.get(prefix + encoded_id(identity)) is not None

        values = [only_of(value, existed) for value in each(described)]
        if sum(map(len, values)) > DESCRIPTION_BYTES_MAX:
            values = [shortened(value) for value in each(values)]
        rows = [bytearray()]
        for value in values:
            if rows[-1] and len(rows[-1]) + len(value) > DESCRIPTION_BYTES_MAX:
                rows.append(bytearray())
            rows[-1] += value
        further = [PutWithTtl(b"%b%d" % (key, n), bytes(row), _FURTHER_ROWS_MS) for n, row in enumerate(rows[1:])]
        return [Put(key, bytes(rows[0])), *further]

    def _written_keys(self, low: bytes, high: bytes) -> list[bytes]:
        """The keys of [low, high) that the transaction has written."""
        if len(self._unsorted) > _INSERTED_KEYS_MAX:
            self._sorted = sorted(self._sorted + ordered(self._unsorted))  # one merge of two runs
        else:
            for key in self._unsorted:
                insort(self._sorted, key)
        self._unsorted = []
        return self._sorted[bisect_left(self._sorted, low) : bisect_left(self._sorted, high)]

    def _apply(self, operation: AtomicOperation, step: _Step) -> Result:
        if isinstance(operation, Increment):
            step.increments.append((operation.key, operation.by))
            return Incremented(0, _OWN_VERSIONS)
        if not isinstance(operation, Put | PutIf | PutWithTtl | Delete | CheckVersion):
            what = "the operation is not supported in a transaction"
            raise DocumentError(what, Code.OperationNotSupportedInTransaction)
        key = operation.key
        if isinstance(operation, PutWithTtl):
            step.ttls[key] = operation.ttl_ms
        expected = ANY_VERSION if isinstance(operation, Put) else operation.version
        if expected != ANY_VERSION:
            row = step.rows[key] if key in step.rows else self.row(key)
            version = row.version if row is not None else 0
            if version != expected:
                return Failed(ConditionError.VERSION, version)
        if isinstance(operation, CheckVersion):
            return expected
        self._version += 1
        if isinstance(operation, Delete):
            step.rows[key] = None
            return Deleted(True, self._version)
        if isinstance(operation, Put) and kind_of(key) == DESCRIPTION:
            step.descriptions.append((key, operation.value))
        else:
            step.rows[key] = Row(self._version, operation.value)
        return self._version


def require_size(count: int, size: int) -> None:
    """Raise TransactionTooLarge if no commit can have so many operations or bytes."""
    try:
        require_transaction_size(count, size)
    except TooLarge as error:
        raise DocumentTooLarge(error.what, Code.TransactionTooLarge) from None


def _size(rows: Rows) -> int:
    return sum([len(key) + len(row.value if row else b"") for key, row in rows.items()]) + ROW_OVERHEAD_BYTES * len(
        rows
    )
