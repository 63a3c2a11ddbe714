"""Checks that everything a transaction has read was in the table at one moment (rule 88).

Usually the stamps of the replies show that, and a check sends nothing. Otherwise the transaction's moment moves to the
present, and it reads the versions of all its rows and ranges again. A row gets each version only once, so a row with
its old version was unchanged all the time.

That argument fails for gaps, which are absent rows and scanned ranges, because a row can come and go. Gaps need the
stamps of the new replies. If those prove nothing, a commit without writes checks the gaps, which costs a log entry.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, cast

from zkv.core.client.request import STAMPED_VERSIONS, CommitRequest
from zkv.core.client.steps import Pause
from zkv.core.client.transactions.read_moment import ReadMoment, Replies
from zkv.core.client.transactions.size_limit import operation_bytes
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, CheckVersion
from zkv.core.shard.key_layout import Row
from zkv.documents.errors import Changed, DocumentTooLarge
from zkv.documents.meter import each
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.keys import (
    is_in_bucket,
)
from zkv.documents.store.layout.parallel import RunAll, one_by_one
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.overlay import ROW_OVERHEAD_BYTES, require_size
from zkv.documents.store.reading.transaction_scans import Search, is_unchanged, scan_again
from zkv.errors import Conflict, NoSuchTable

Versions = dict[bytes, int]  # by key; 0: there is no row
BeforeCommit = Callable[[CommitRequest[requests.Outcome]], Steps[None]]
_PAUSE_S: Final = 0.004  # after the first lock, at most; it doubles each time
_PAUSE_S_MAX: Final = 0.25
_SEARCHES_MAX: Final = 16  # of one range; with more, all of its rows count
_ROUNDS_MAX: Final = 4  # of reading versions, before a commit checks the gaps
_FEW_ROWS_BYTES: Final = 4096  # reading so much again costs less than a round trip
_ROW_BYTES: Final = 256  # the cost of a row, beside its value
_READS_AT_ONCE: Final = 64
_SEARCHES_AT_ONCE: Final = 16  # their pages have values


class Reads:
    """The versions of all that one transaction has read, and the means to check them.

    Invariant: after `check`, all recorded reads and all rows in `fetched` held at `_moment`. No read may be in flight
    during a check.

    - `ranges`: the condition for each scanned page, with the searches that have used it.
    - `rows`: the version of each row that was read by its key, also as a condition of a write; 0 if it was absent.
    - `replies`: all replies since the last check. The caller passes each of its reads to `replies.to`.
    - `fetched`: the keys whose rows have arrived since the moment last moved. The caller adds them.
    """

    def __init__(self, random: Callable[[], float], run_all: RunAll) -> None:
        self.ranges: dict[CheckRange, tuple[Search, ...]] = {}  # without searches, all rows of the range count
        self.rows: Versions = {}
        self.replies = Replies()
        self.fetched: set[bytes] = set()
        self.size = 0  # the bytes of memory that the ranges need
        self.is_checked = True
        self._random = random
        self._run_all = run_all
        self._moment: ReadMoment | None = None
        self._must_read_again = False
        self._rows_bytes = 0

    def add_range(self, check: CheckRange, search: Search | None) -> None:
        """Record a scanned page. With a `search`, only the documents that it has matched must stay unchanged."""
        self.is_checked = False
        self._add_range(check, () if search is None else (search,))

    def add_rows(self, rows: Mapping[bytes, Row | None]) -> None:
        """Record the versions of rows that an operation relies on, for the next `check`. Known keys are ignored."""
        for key, row in rows.items():
            if key not in self.rows:
                self.rows[key], value = row or (0, b"")
                self._rows_bytes += len(value) + _ROW_BYTES
                self.is_checked = False
                if key not in self.fetched:
                    self._must_read_again = True

    def few_keys(self) -> list[bytes]:
        """Return the keys of all reads so far, if they are few enough to read them again for `begin_again`."""
        return [] if self.ranges or self._rows_bytes > _FEW_ROWS_BYTES else list(self.rows)

    def begin_again(self, rows: Mapping[bytes, Row | None]) -> None:
        """If these rows, which have just arrived, confirm all reads so far, treat them as the first reads.

        So the read of a row that has probably changed since the transaction's moment needs no further request.
        """
        versions = {key: 0 if row is None else row.version for key, row in rows.items()}
        if not self.ranges and self.rows.items() <= versions.items():
            self._moment, self.fetched, self.is_checked = None, set(rows), False

    def check(self) -> Steps[None]:
        """If there are new reads, raise Conflict unless all reads hold at one moment."""
        if self.is_checked:
            return
        replies, self.replies = self.replies, Replies()
        if self._moment is None:
            self._moment = ReadMoment()
            if is_shown := replies.are_of_one_moment:
                self._moment.move_to(replies)
        else:
            is_shown = self._moment.is_shown_by(replies)
        if self._must_read_again or not is_shown:
            self._must_read_again = True  # also after a timeout of the next step
            self.fetched.clear()
            yield from self._move_forward(self._moment, replies)
            self._must_read_again = False
        self.is_checked = True

    def commit(
        self, operations: Callable[[], Sequence[AtomicOperation]], before: BeforeCommit | None = None
    ) -> Steps[None]:
        """Commit operations that have `ranges` among their conditions. Raises Conflict if a read no longer holds.

        If a range has changed but its searches still have the same matches, `operations` is called for another
        attempt. A lock also leads to another attempt, because transactions without a common document still share counts
        and descriptions. After COMMIT_ATTEMPTS attempts, this raises Conflict too. `before` is called with each request
        before it is sent.
        """
        pause_s, has_searched = _PAUSE_S, False
        for _ in range(limits.COMMIT_ATTEMPTS):
            failed = yield from _failure_of(operations(), before)
            if failed is None:
                return
            if failed == requests.LOCKED:
                yield Pause(pause_s * self._random())
                pause_s = min(2 * pause_s, _PAUSE_S_MAX)
                if len(self.rows) <= limits.READ_ROWS:  # a commit that must fail would lock the rows of others
                    yield from one_by_one(_version_reads(self.rows, Replies()))
                continue
            if not isinstance(failed, CheckRange) or not self.ranges.get(failed):
                raise Changed(key_of(cast(AtomicOperation, failed)))
            # A commit names only one changed range, and others have often changed too.
            for check in (
                [failed] if has_searched else [scanned for scanned, searches in self.ranges.items() if searches]
            ):
                yield from self._search_again(check)
            has_searched = True
        raise Conflict("other writes interfered with each attempt of the commit")

    def _add_range(self, check: CheckRange, searches: tuple[Search, ...]) -> None:
        earlier = self.ranges.get(check)
        if earlier is not None:
            searches = earlier + searches if earlier and searches else ()
            self.size -= _size(check, earlier)
        self.ranges[check] = searches if len(searches) <= _SEARCHES_MAX else ()
        self.size += _size(check, self.ranges[check])

    def _search_again(self, check: CheckRange) -> Steps[None]:
        if searches := self.ranges[check]:
            pages = yield from scan_again(check, searches, Replies())
            self._replace_ranges({check: pages})

    def _replace_ranges(self, searched: Mapping[CheckRange, Mapping[CheckRange, tuple[Search, ...]]]) -> None:
        for check in searched:
            self.size -= _size(check, self.ranges.pop(check))
        for pages in searched.values():
            for covered, found in pages.items():
                self._add_range(covered, found)

    def _move_forward(self, moment: ReadMoment, replies: Replies) -> Steps[None]:
        """Find a moment after these replies at which all reads hold. Raises Conflict if one no longer does."""
        searches_again = False
        gets_stamps = bool(replies.spans) or not replies.unstamped
        for _ in range(_ROUNDS_MAX if gets_stamps else 0):
            moment.move_past(replies)
            replies = Replies()
            if not (yield from self._read_again(replies, searches_again=searches_again)):
                searches_again = True
            elif replies.are_of_one_moment:
                moment.move_to(replies)
                return
            elif moment.is_shown_by(replies) or (not self.ranges and all(self.rows.values())):
                return
            elif replies.unstamped:
                break
        yield from self._check_by_commit()

    def _read_again(self, replies: Replies, *, searches_again: bool) -> Steps[bool]:
        """Compare all rows and ranges with the table. Raises Conflict for a change that the operations would see.

        Returns False if a range with searches has changed. With `searches_again`, these searches are repeated instead.
        """
        searched: dict[CheckRange, dict[CheckRange, tuple[Search, ...]]] = {}

        def compare(check: CheckRange) -> Steps[bool]:
            searches = self.ranges[check]
            if searches and searches_again:
                searched[check] = yield from scan_again(check, searches, replies)
                return True
            holds = yield from is_unchanged(check, replies)
            if not (holds or searches):
                raise Changed(check.start)
            return holds

        results: list[bool] = []
        reads = [*map(compare, self.ranges), *_version_reads(self.rows, replies)]
        at_once = _SEARCHES_AT_ONCE if searches_again else _READS_AT_ONCE
        for start in range(0, len(reads), at_once):
            results += yield from self._run_all(reads[start : start + at_once])
        self._replace_ranges(searched)
        return all(results)

    def _check_by_commit(self) -> Steps[None]:
        """Check all gaps atomically, and then check that the rows still have their versions. Raises Conflict."""
        # An absent name counts as a row: a lock in the catalogue would delay the creation of collections.
        rows = {key: version for key, version in self.rows.items() if version or not is_in_bucket(key)}
        absent = [CheckVersion(key, 0) for key in self.rows if key not in rows]
        try:
            if self.ranges or absent:
                yield from self.commit(lambda: [*self.ranges, *absent])
        except DocumentTooLarge as error:
            raise Conflict("the transaction read too much data to be checked against concurrent writes") from error
        yield from one_by_one(_version_reads(rows, Replies()))


def key_of(operation: AtomicOperation) -> bytes:
    """The key of an operation of a commit. For a condition on a range, it is the start of the range."""
    return operation.start if isinstance(operation, CheckRange) else operation.key


def _failure_of(
    operations: Sequence[AtomicOperation], before: BeforeCommit | None
) -> Steps[AtomicOperation | int | None]:
    """Commit the operations. Returns the first one that has failed, or LOCKED, or None on success."""
    size = sum(map(operation_bytes, each(operations)))
    require_size(len(operations), size)
    request = requests.commit(operations, size)
    if before is not None:
        yield from before(request)
    outcome: requests.Outcome = yield request
    if outcome.failed is None or outcome.failed == requests.LOCKED:
        return outcome.failed
    return operations[outcome.failed]


def _size(check: CheckRange, searches: Sequence[Search]) -> int:
    return len(check.start) + len(check.end) + ROW_OVERHEAD_BYTES * (1 + len(searches))


def _version_reads(rows: Versions, replies: Replies) -> list[Steps[bool]]:
    """Return reads that together cover these rows. Each raises Changed if a row has another version."""

    def compare(keys: Sequence[bytes]) -> Steps[bool]:
        try:
            found: dict[bytes, Row | None] = yield replies.to(requests.read_rows(keys), STAMPED_VERSIONS)
        except NoSuchTable:
            found = dict.fromkeys(keys)
            replies.unstamped += 1
        for key, row in found.items():
            if (0 if row is None else row.version) != rows[key]:
                raise Changed(key)
        return True

    keys = list(rows)
    return [compare(keys[start : start + limits.READ_ROWS]) for start in range(0, len(keys), limits.READ_ROWS)]
