"""Collects the operations of one commit, and builds the rows from which a change stream replays them in order.

A reader keeps each description until the next state of its document arrives. So before a commit changes a document
again, it writes the present state as a copy, and the later descriptions begin a new row.

Consecutive changes of one document in a bucket form a run, which needs only its last state. Each later description of
the run has the field `undo`, with the bytes in which the state before it differs. So a counter is written once, however
often a commit increments it. In a transaction, a run also ends at an operation in another bucket: see
`transaction_steps`.
"""

import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, Final

from zkv.core.shard.atomic_batch import AtomicOperation, PutWithTtl
from zkv.core.shard.commands import Put
from zkv.documents.meter import each
from zkv.documents.store.changes.copies import FURTHER_ROWS_MS, copy_of
from zkv.documents.store.changes.descriptions import HOME, INSERT, describe, with_fields
from zkv.documents.store.changes.transaction_steps import step_fields
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import element
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.exact_bson import exact_document
from zkv.documents.store.layout.keys import COPIES, DESCRIPTION, is_in_root, key_group_of
from zkv.documents.store.layout.piece_headers import as_bytes
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.uploads import Uploads
from zkv.limits import VALUE_BYTES_MAX

_ROW_BYTES_MAX: Final = VALUE_BYTES_MAX - 64 * 1024  # a single description or copy can be larger
_UNDO_BYTES_MAX: Final = 128 * 1024  # it must fit into a row with the changed fields and the image
_RUN_OVERHEAD_BYTES: Final = 200  # of its Python objects
_LENGTH_BYTES: Final = 4
_ROWS_OF_COPY: Final = 2  # the copy, and the descriptions after it
_STEP_BYTES: Final = 300  # of the keys and fields of a step's rows, apart from two times the key of a document


@dataclass(slots=True, eq=False)
class _Run:
    """Consecutive changes of one document, of which only the last `state` is written.

    The description of an insert is empty. `states_bytes` is the size of the earlier states, which a reader must
    compute. `header` stands for a large state once that is uploaded.
    """

    root: bytes
    key: bytes
    descriptions: list[bytes]
    state: bytes | None
    states_bytes: int = 0
    header: bytes = b""


@dataclass(slots=True)
class _Row:
    key: bytes
    is_further: bool
    value: bytearray = field(default_factory=bytearray)

    def operation(self) -> AtomicOperation:
        value = bytes(self.value)
        return PutWithTtl(self.key, value, FURTHER_ROWS_MS) if self.is_further else Put(self.key, value)


class Journal:
    """The operations of one commit in their order. `add` records one, and `rows` builds the rows to commit.

    Invariant: in the result of `rows`, each description is followed by a state of its document, from which a reader can
    compute the state after that operation.

    - `size`, `count`: the bytes, and at most how many rows, the journal adds to those of the documents.
    - `commit`: a random number that identifies a transaction. With 0, no order across buckets is recorded.
    - `written`: the collections that an operation of the transaction has begun to write.
    - `batches`: the atomic batches that the transaction has buffered, except those that mark an index as multikey.
    - `has_large`: a state is above ROW_BYTES.
    """

    __slots__ = ("_commit", "_last", "_runs", "_runs_by_key", "batches", "count", "has_large", "size", "written")

    def __init__(self, commit: int = 0) -> None:
        self.size = 0
        self.count = 0
        self.batches = 0
        self.written: set[Namespace] = set()
        self.has_large = False
        self._commit = commit
        self._runs: list[_Run] = []
        self._last: dict[bytes, _Run] = {}  # by root
        self._runs_by_key: dict[bytes, _Run] = {}  # the last one of each document

    def __contains__(self, key: bytes) -> bool:
        return key in self._runs_by_key

    @property
    def memory(self) -> int:
        """The bytes of memory that the journal needs, beside the last state of each document."""
        return self.size + _RUN_OVERHEAD_BYTES * len(self._runs)

    def add(self, root: bytes, key: bytes, description: bytes, state: bytes | None) -> None:
        """Record an operation on the document with this key. `root` is the item of `Collection.roots` for its bucket.

        An empty `description` means an insert, and a `state` of None a deletion. With an empty `key`, the operation
        concerns the collection itself.
        """
        self.size += len(description)
        is_step = self._commit and self._runs and self._runs[-1].root != root
        if is_step:
            self.size += _STEP_BYTES + 2 * len(key)
            self.count += _ROWS_OF_COPY
        run = self._runs_by_key.get(key) if key else None
        if run is not None:
            if run.state is not None and not run.descriptions[0]:
                run.descriptions[0] = _describe_insert(run.state)
            if not is_step and run is self._last.get(root) and self._extend(run, description, state):
                return
            self.size += len(key) + len(run.state or b"")
            self.count += _ROWS_OF_COPY
        run = self._last[root] = self._runs_by_key[key] = _Run(root, key, [description], state)
        self._runs.append(run)
        if state is not None and len(state) > limits.ROW_BYTES:
            self.has_large = True

    def pass_home(self, root: bytes) -> None:
        """Give the commit a step in the home of a document that it is about to insert, delete or move.

        One `_id` can be deleted in one bucket, and then inserted in another. Both commits have a step in its home, so
        change streams return their events in that order. The step also changes the markers that cover the locator.
        """
        if root not in self._last:
            self.add(root, b"", describe(HOME, None), None)

    def upload(self, uploads: Uploads) -> Steps[None]:
        """Upload all large states, also those that the commit replaces again. Their copies then have only headers."""
        for run in each(self._runs):
            if run.state is not None and len(run.state) > limits.ROW_BYTES:
                run.header = as_bytes((yield from uploads.add(run.key, run.state)))

    def rows(self, writes: Mapping[bytes, AtomicOperation], shared: bytes) -> list[AtomicOperation]:
        """Interleave the `writes` of the documents, by key, with the rows of descriptions and copies.

        `shared` has the fields that all operations share: see `commit_fields`.
        """
        own = {run for key, run in self._runs_by_key.items() if key in writes}
        has_steps = self._commit and len(self._last) > 1
        copied = {run.root for run in self._runs if run.key and (has_steps or run not in own) and is_in_root(run.root)}
        starts: list[int] = []  # of the steps in `rows`
        root = b""
        rows: list[_Row | AtomicOperation] = []
        buckets = {root: _Bucket(root, rows, shared) for root in self._last}
        for run in each(self._runs):
            bucket = buckets[run.root]
            is_step, root = bool(has_steps) and run.root != root, run.root
            if is_step:
                starts.append(len(rows))
            bucket.describe(run, is_step=is_step)
            if run in own:
                rows.append(writes[run.key])
            if run.key and (run not in own or run.root in copied):
                bucket.copy(run)
            else:
                bucket.copies = None
        steps = [rows[start:end] for start, end in pairwise([*starts, len(rows)])]
        for root in copied:
            buckets[root].end_copies()
        if steps:
            self._mark(steps)
        return [row.operation() if isinstance(row, _Row) else row for row in each(rows)]

    def _mark(self, steps: Sequence[Sequence[Any]]) -> None:
        """Add the field `step` to the first description of each step. `steps` has the rows of each step.

        A step ends with its last row in the same key group, because streams do not read the documents' own rows if the
        bucket has a root.
        """
        spans = [
            (rows[0].key, next(row.key for row in reversed(rows) if key_group_of(row.key) == key_group_of(rows[0].key)))
            for rows in each(steps)
        ]
        for (row, *_), step in zip(each(steps), step_fields(self._commit, spans), strict=True):
            size = int.from_bytes(row.value[:_LENGTH_BYTES], "little")
            row.value[:size] = with_fields(bytes(row.value[:size]), step)

    def _extend(self, run: _Run, description: bytes, state: bytes | None) -> bool:
        """Add the operation to the run and return True, or return False if it must begin a new run.

        That is so around a deletion or a large state, and if a reader could not compute the earlier states cheaply.
        """
        if run.state is None or state is None or run.states_bytes + len(run.state) > limits.RUN_BYTES:
            return False
        if max(len(run.state), len(state)) > limits.ROW_BYTES:
            return False
        undo = _undo(run.state, state)
        if len(undo) > _UNDO_BYTES_MAX:
            return False
        run.descriptions.append(with_fields(description, element("undo", undo)))
        run.state, run.states_bytes = state, run.states_bytes + len(run.state)
        self.size += len(undo)
        return True


class _Bucket:
    """Appends the descriptions and copies of one bucket to `rows`. `copies` is the row that the next copy can join."""

    def __init__(self, root: bytes, rows: list[_Row | AtomicOperation], shared: bytes) -> None:
        self.copies: _Row | None = None
        self._root = root
        self._rows = rows
        self._shared = shared
        self._descriptions: _Row | None = None
        self._keys: set[bytes] = set()  # of the documents since that row
        self._count = 0

    def describe(self, run: _Run, *, is_step: bool) -> None:
        """Add the descriptions of a run.

        An insert gets one only if it begins a step, if the commit has shared fields, or if the document is stored in
        pieces, so that its row does not show the `_id`.
        """
        parts = run.descriptions
        if not parts[0] and run.state is not None:
            is_needed = is_step or self._shared or len(run.state) > limits.ROW_BYTES
            parts = [_describe_insert(run.state)] if is_needed else []
        for part in parts:
            row, is_apart = self._descriptions, is_step or not run.key or run.key in self._keys
            if row is None or is_apart or len(row.value) + len(part) > _ROW_BYTES_MAX:
                row = self._descriptions = self._new_row(DESCRIPTION, is_further=row is not None)
                self._keys, self.copies, is_step = set(), None, False
            row.value += with_fields(part, self._shared) if self._shared and not row.value else part
        self._keys.add(run.key)

    def copy(self, run: _Run) -> None:
        """Append the last state of the run's document to the present row of copies, or to a new row."""
        copy = copy_of(run.key, run.header or run.state or b"")
        if self.copies is None or len(self.copies.value) + len(copy) > _ROW_BYTES_MAX:
            self.copies = self._new_row(COPIES, is_further=True)
        self.copies.value += copy

    def end_copies(self) -> None:
        """Give the last row of copies the fixed key with which each write in a bucket root ends: see `copies`.

        If no row of copies is open, add an empty one.
        """
        row = self.copies or self._new_row(COPIES, is_further=True)
        row.key, row.is_further = self._root + COPIES, False

    def _new_row(self, kind: bytes, *, is_further: bool) -> _Row:
        self._count += 1
        row = _Row(self._root + kind + (b"%d" % self._count if is_further else b""), is_further)
        self._rows.append(row)
        return row


def undone(state: bytes, undo: bytes) -> bytes:
    """Compute the state of a document before an operation, from its `state` afterwards and the field `undo`."""
    same = int.from_bytes(undo[:_LENGTH_BYTES], "big")
    return _xor(zlib.decompress(undo[_LENGTH_BYTES:]), state) + state[len(state) - same :]


def _undo(before: bytes, after: bytes) -> bytes:
    """Encode what turns `after` back into `before`.

    That is the length of their common end, and the compressed XOR of the rest, which is zero where nothing has changed.
    """
    length = min(len(before), len(after))
    ends = int.from_bytes(before[-length:], "little") ^ int.from_bytes(after[-length:], "little")
    same = length - (ends.bit_length() + 7) // 8
    return same.to_bytes(_LENGTH_BYTES, "big") + zlib.compress(_xor(before[: len(before) - same], after), 1)


def _xor(content: bytes, other: bytes) -> bytes:
    number = int.from_bytes(content, "little") ^ int.from_bytes(other[: len(content)], "little")
    return number.to_bytes(len(content), "little")


def _describe_insert(state: bytes) -> bytes:
    return describe(INSERT, exact_document(state)["_id"])
