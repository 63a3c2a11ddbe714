"""Validates transactions that write nothing, without a log entry or a lock.

All rows are read a second time, after the last first read has ended. A row gets each version only once. So if all
versions are the same, all rows had them at the moment between the first and the second reads. A row that does not exist
has no such version: it can appear and be deleted again in between. A transaction that relies on one needs locks.
"""

from collections.abc import Iterator, Sequence
from typing import Final, cast

from zkv import limits
from zkv.core.client.request import LINEARIZABLE, READ, CommitRequest, InnerToken, KeyRequest, ReplyInfo
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import OPERATION_BYTES, ConditionError, Failed
from zkv.core.shard.key_layout import VERSION_BYTES
from zkv.errors import ZkvError

_READS_MAX: Final = 4  # requests in flight for one transaction


class VersionRead(InnerToken):
    """The second read of some rows of one table. `places`: those of their checks in the transaction."""

    __slots__ = ("places", "validation")

    def __init__(self, validation: "Validation", places: Sequence[int]) -> None:
        super().__init__()
        self.validation = validation
        self.places = places


class Validation:
    """Checks a transaction without writes by reading its rows again. `can_validate` must hold for its items."""

    def __init__(self, request: CommitRequest[object]) -> None:
        self.request = request
        self._results: list[object] = [0] * len(request.items)
        self._error: ZkvError | None = None
        self._next = 0  # the first check that is not read yet
        self._unfinished = 0

    def reads(self, now_ms: int) -> Iterator[KeyRequest[object]]:
        """Yield the next reads of the checked rows, while fewer than _READS_MAX are in flight and none has failed."""
        items = self.request.items
        while self._next < len(items) and self._unfinished < _READS_MAX and self._error is None:
            first, self._next = self._next, min(self._next + limits.PART_OPERATIONS_MAX, len(items))
            by_table: dict[str, list[int]] = {}
            for place in range(first, self._next):
                by_table.setdefault(items[place][0], []).append(place)
            for table, places in by_table.items():
                keys = tuple({self._check(place).key: None for place in places})
                size = sum(map(len, keys)) + len(keys) * OPERATION_BYTES
                read: KeyRequest[object] = KeyRequest(READ, table, LINEARIZABLE, keys, _versions, size, single=False)
                read.token, read.submitted_ms = VersionRead(self, places), now_ms
                read.deadline_ms, read.keeps_headers = self.request.deadline_ms, True
                self._unfinished += 1
                yield read

    def add(self, read: VersionRead, result: object) -> bool:
        """Compare the versions that a read has found with the checks. Returns whether the validation has ended."""
        self._unfinished -= 1
        if isinstance(result, ZkvError):
            self._error = self._error or result
        else:
            assert isinstance(result, dict)
            for place in read.places:
                check = self._check(place)
                found = result[check.key]
                self._results[place] = found if found == check.version else Failed(ConditionError.VERSION, found)
        return not self._unfinished and (self._error is not None or self._next == len(self._results))

    def result(self) -> object:
        """Return the first error of a read, or else the commit's result, such as Conflict for a changed row."""
        return self._error or self.request.convert(self._results, ReplyInfo(0, ""))

    def _check(self, place: int) -> CheckVersion:
        return cast(CheckVersion, self.request.items[place][1])


def can_validate(items: Sequence[tuple[str, AtomicOperation]]) -> bool:
    """Whether all items are version checks of existing rows: there is no write, range check or check for absence."""
    if type(items[-1][1]) is not CheckVersion:  # the usual case: writes come last
        return False
    return all(type(operation) is CheckVersion and operation.version > 0 for _, operation in items)


def _versions(rows: Sequence[bytes | None], reply: ReplyInfo) -> list[int]:
    return [int.from_bytes(row[:VERSION_BYTES], "big") if row else 0 for row in rows]
