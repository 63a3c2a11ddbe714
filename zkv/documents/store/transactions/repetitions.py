"""How a transaction that is repeated after a conflict avoids the next one.

It reserves each row and range just before it reads them, so it delays other writes no longer than it must. The rows
that an earlier attempt has written are reserved for it alone, and their writers form a queue. If no attempt has
written, it reads a snapshot instead, where that costs little. Neither way changes what the commit checks (rule 74).
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate, islice
from typing import Any, NamedTuple, cast

from zkv.core.client.request import SCAN, CommitRequest, KeyRequest
from zkv.core.client.scan import ScanWindow, bounds
from zkv.core.client.steps import result_of
from zkv.core.client.transactions.reservation import Reservation
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, CheckVersion
from zkv.core.shard.commands import Delete, PutIf
from zkv.core.shardmap.messages import Partitioner
from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.spilling.files import Disk
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.document_snapshot import DocumentSnapshot
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import INDEXES, TABLE, is_in_bucket, kind_of
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.snapshot_rows import TooCostly
from zkv.errors import Conflict, ZkvError
from zkv.limits import BATCH_OPERATIONS_MAX, RESERVATION_MS


class History(NamedTuple):
    """What the failed attempts of a transaction have shown.

    `written`: the first keys that they have written. `has_outlasted`: the last one took longer than its reservation.
    `has_snapshot_failed`: the last one was on a snapshot.
    """

    written: tuple[bytes, ...] = ()
    has_written: bool = False
    has_outlasted: bool = False
    has_snapshot_failed: bool = False

    def with_writes(self, keys: Iterable[bytes]) -> "History":
        """The same after an attempt that has begun to write, and has come to these keys."""
        new = list(islice(keys, BATCH_OPERATIONS_MAX))
        kept = list(dict.fromkeys([*filter(_is_reserved, new), *self.written]))
        count = sum(size <= limits.REMEMBERED_KEY_BYTES for size in accumulate(map(len, kept)))
        return self._replace(written=tuple(kept[:count]), has_written=True)


class Repetition(NamedTuple):
    """`reservation` returns a new one with the age of the transaction. `disk`: for a snapshot; default: the store's."""

    history: History
    reservation: Callable[[], Reservation | None]
    disk: Disk | None = None


class RepeatedAttempt:
    """An attempt after the first. Its transaction calls `read` before each read, and `release` at its end."""

    def __init__(
        self, state: StoreState, repetition: Repetition, snapshot_of: Callable[[float], DocumentSnapshot]
    ) -> None:
        self._state = state
        self._history = history = repetition.history
        self._written = set(history.written)
        self._new_reservation = repetition.reservation
        self._reservation = repetition.reservation()
        self._has_read = False
        self._began_ms = 0  # of the first read
        self._has_committed = False
        self._snapshot: DocumentSnapshot | None = None
        may_read_snapshot = not (history.has_written or history.has_snapshot_failed)
        if may_read_snapshot and state.snapshot_permits.take(self, self._now_ms(), is_needed=history.has_outlasted):
            self._snapshot = snapshot_of(float("inf") if history.has_outlasted else limits.REPEATED_SNAPSHOT_ROWS)

    @property
    def is_on_snapshot(self) -> bool:
        """Whether all reads are of one snapshot, so that only the commit of writes must check them."""
        return self._snapshot is not None

    def history(self) -> History:
        """What this attempt adds to the earlier ones by its failure, apart from its writes."""
        has_outlasted = self._has_read and not self.is_on_snapshot and self._now_ms() - self._began_ms >= RESERVATION_MS
        return self._history._replace(has_outlasted=has_outlasted, has_snapshot_failed=self.is_on_snapshot)

    def read(self, request: KeyRequest[Any], *, is_shown: bool = True) -> Steps[Any]:
        """The answer from the snapshot, or None after the reservation. Raises Conflict if the snapshot fails midway.

        Rows that are not shown are only conditions of a write, so their reservation waits for the commit.
        """
        answer = None
        if self._snapshot is not None:
            answer = yield from self._from_snapshot(self._snapshot, request)
        if answer is None and is_shown:
            yield from self._reserve(self._claims_of(request), 1 if self._has_read else limits.RESERVATION_REQUESTS)
        if not self._has_read:
            self._has_read, self._began_ms = True, self._now_ms()
        return answer

    def before_commit(self, request: CommitRequest[Any]) -> Steps[None]:
        """Let a commit of writes pass the reservation of this attempt.

        It first reserves all of its rows. Otherwise it would meet the locks of commits that are about to fail, on the
        counts and descriptions that they share, and lose its turn. After a commit that has failed, it needs a new turn.
        """
        if self._snapshot is not None:
            self._state.snapshot_permits.wasted(self._now_ms())
            request.gives_way = True
            return
        if self._has_committed:
            yield from self._renew()
        yield from self._reserve([operation for _, operation in each(request.items)])
        request.reservation, self._has_committed = self._reservation, True
        # A commit that waited would make the keys rest, and mostly fail. But a large one may never get a reservation.
        request.gives_way = len(request.items) <= BATCH_OPERATIONS_MAX

    def release(self) -> Steps[None]:
        """End the reservation or the snapshot."""
        self._state.snapshot_permits.end(self)
        if self._reservation is not None:
            yield from self._reservation.release()
        if self._snapshot is not None:
            yield from self._snapshot.close()

    def _from_snapshot(self, snapshot: DocumentSnapshot, request: KeyRequest[Any]) -> Steps[Any]:
        """If the snapshot cannot answer the first read, the attempt goes on with a reservation."""
        try:
            return (yield from snapshot.within(result_of(request)))
        except (TooCostly, ZkvError) as error:
            self._state.snapshot_permits.wasted(self._now_ms())
            if self._has_read and isinstance(error, TooCostly | DocumentError):
                raise Conflict("the snapshot cannot answer a further read") from error
            if self._has_read:
                raise
        self._snapshot = None
        self._state.snapshot_permits.end(self)
        yield from snapshot.close()
        return None

    def _claims_of(self, request: KeyRequest[Any]) -> list[AtomicOperation]:
        """A read as the operations of a commit. Only their keys count, and whether they write."""
        if request.kind != SCAN:
            keys = cast(Sequence[bytes], request.items)
            return [Delete(key) if key in self._written else CheckVersion(key, 0) for key in keys]
        low, high = bounds(cast(ScanWindow, request.items[0]), Partitioner.RANGE)
        return [CheckRange(low, high, 0, 0), *[Delete(key) for key in self._history.written if low <= key < high]]

    def _reserve(self, operations: Sequence[AtomicOperation], requests: int = 1) -> Steps[None]:
        """With several `requests`, it asks again after a long queue or a change of the leader."""
        for number in range(requests):
            if number:
                yield from self._renew()
            if self._reservation is None or not self._reservation.is_held:
                return
            yield from self._reservation.take([(TABLE, one) for one in each(operations) if _is_claim(one)])
            self._reservation.rows.clear()  # `Reads` needs rows that the last request has read
            if self._reservation.is_held:
                return

    def _renew(self) -> Steps[None]:
        if self._reservation is not None:
            yield from self._reservation.release()
        self._reservation = self._new_reservation()

    def _now_ms(self) -> int:
        return self._state.environment().now_ms


def key_of(operation: AtomicOperation) -> bytes:
    """The key of an operation of a commit, or the first one of its range."""
    return operation.start if isinstance(operation, CheckRange) else cast(PutIf, operation).key


def _is_claim(operation: AtomicOperation) -> bool:
    """A scan of documents can begin with the index row."""
    return is_in_bucket(operation.start) if isinstance(operation, CheckRange) else _is_reserved(key_of(operation))


def _is_reserved(key: bytes) -> bool:
    """All transactions of a bucket read its index row. If that rested after a wait, none would get a reservation."""
    return is_in_bucket(key) and kind_of(key) != INDEXES
