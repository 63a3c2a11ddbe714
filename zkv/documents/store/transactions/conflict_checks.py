"""Checks that everything a transaction has read was in the table at one moment.

A row gets each version only once. So if all rows that were read still have their versions, they all had them when the
check began.

That argument fails for gaps, which are absent rows and scanned ranges, because a row can come and go. Gaps need an
atomic check, which costs a log entry, unless their buckets have not changed at all. The markers of a bucket show that:
each write of documents changes its count or its descriptions, and each change of the collection changes its index row.
If the bucket has a root, the markers are there. The entries of a unique index can lie in the first bucket, but the
documents of all buckets change them. So a gap among these entries needs the markers of all buckets.

The versions in an uncut bucket only rise. So a row that is no newer than the markers of the last check already existed
at that check, and needs no further one.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final, cast

from zkv.core.client.request import CommitRequest
from zkv.core.client.steps import Pause
from zkv.core.client.transactions.size_limit import operation_bytes
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, CheckVersion
from zkv.core.shard.key_layout import Row
from zkv.documents.errors import Changed, DocumentTooLarge
from zkv.documents.meter import each
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.buckets import bucket_prefixes
from zkv.documents.store.layout.keys import (
    COLLECTION_ID_BYTES,
    INDEXES,
    MARKERS,
    SLASH,
    UNIQUE_ENTRY,
    is_in_bucket,
    is_locator,
    key_group_of,
    kind_of,
    root_of,
)
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.transaction_scans import Search, scan_again
from zkv.documents.store.transactions.overlay import ROW_OVERHEAD_BYTES, require_size
from zkv.documents.store.transactions.repetitions import key_of
from zkv.errors import Conflict, NoSuchTable
from zkv.limits import BATCH_OPERATIONS_MAX

Versions = dict[bytes, int]  # by key; 0: there is no row
Batches = Iterable[Sequence[AtomicOperation]]
BeforeCommit = Callable[[CommitRequest[requests.Outcome]], Steps[None]]
_PAUSE_S: Final = 0.004  # after the first lock, at most; it doubles each time
_PAUSE_S_MAX: Final = 0.25
_SEARCHES_MAX: Final = 16  # of one range; with more, all of its rows count


class Reads:
    """The versions of all that one transaction has read, and the means to check them.

    Invariant: while `_is_checked` is true, there was one moment at which all recorded reads held. A check costs one
    round trip if nothing has changed in the buckets with gaps.

    - `ranges`: the condition for each scanned page, with the searches that have used it.
    - `_rows`: the version of each row that was read by its key, or 0 if it was absent.
    - `_markers`: the versions of the markers that cover reads. If they are unchanged, these reads still hold.
    - `_loose`: the rows that no markers cover, which are checked one by one.
    """

    def __init__(self, random: Callable[[], float]) -> None:
        self.ranges: dict[CheckRange, tuple[Search, ...]] = {}  # without searches, all rows of the range count
        self._random = random
        self.size = 0  # the bytes of memory that the ranges need
        self._rows: Versions = {}
        self._markers: Versions = {}  # as they were before the reads that they cover, or before a full check of them
        self._loose: dict[bytes, int] = {}  # the sizes of the rows that no markers cover
        self._checked_up_to: Versions = {}  # by bucket: the highest version of its markers at the last check
        self._is_checked = True

    def before_scan(self, start: bytes) -> Steps[None]:
        """Read the markers that cover a scan from `start`, before the scan is sent.

        Markers that are already known keep their old versions, because they also cover earlier reads.
        """
        if not self._is_marked(start):
            self._markers = (yield from _with_roots((yield from _versions(_markers_of([start]))))) | self._markers

    def add_range(self, check: CheckRange, search: Search | None) -> None:
        """Record a scanned page. With a `search`, only the documents that it has matched must stay unchanged."""
        self._is_checked = not self._rows and not self.ranges  # one page shows one moment
        self._add_range(check, () if search is None else (search,))

    def add_rows(self, rows: Mapping[bytes, Row | None], *, is_fresh: bool) -> None:
        """Record the versions of rows that were read by their keys, for the next `check`. Known keys are ignored.

        `is_fresh` says that the last request has read all of them.
        """
        new = [key for key in rows if key not in self._rows]
        if not new:
            return
        is_one_document = len(new) <= 2 and key_group_of(new[0]) == key_group_of(new[-1])  # with its index row
        is_first = is_one_document and not self._rows and not self.ranges
        are_older = self._is_checked and all(self._is_older(key, rows[key]) for key in new)
        self._is_checked = is_fresh and (is_first or are_older)
        for key in new:
            self._rows[key], value = rows[key] or (0, b"")
            if not is_fresh or not self._is_marked(key):
                self._loose[key] = len(key) + len(value)

    def check(self) -> Steps[None]:
        """If there are new reads, raise Conflict unless all reads hold at one moment."""
        if self._is_checked:
            return
        is_large = sum(self._loose.values()) > limits.RECHECKED_BYTES
        wanted = _markers_of(key for key in self._loose if is_large or not self._rows[key])
        are_covered = not wanted and all(is_in_bucket(scanned.start) for scanned in self.ranges)
        loose = {key: self._rows[key] for key in self._loose} if are_covered else {}
        found = yield from _versions([*self._markers, *wanted, *loose])
        if not (are_covered and self._markers.items() <= found.items() and loose.items() <= found.items()):
            markers = yield from _with_roots({key: found[key] for key in (*self._markers, *wanted)})
            yield from self._check_all(markers)
            self._markers = markers
            self._loose = {key: size for key, size in self._loose.items() if not self._is_marked(key)}
        for key, version in self._markers.items():
            if self._markers[key_group_of(key) + SLASH + INDEXES]:  # else the bucket can be in several shards
                self._checked_up_to[key_group_of(key)] = max(version, self._checked_up_to.get(key_group_of(key), 0))
        self._is_checked = True

    def commit(self, batches: Callable[[], Batches], before: BeforeCommit | None = None) -> Steps[None]:
        """Commit the batches, which have `ranges` among their conditions. Raises Conflict if a read no longer holds.

        If a range has changed but its searches still have the same matches, `batches` is called again for another
        attempt. A lock also leads to another attempt, because transactions without a common document still share counts
        and descriptions. After COMMIT_ATTEMPTS attempts, this raises Conflict too. `before` is called with each request
        before it is sent.
        """
        pause_s, has_searched = _PAUSE_S, False
        for _ in range(limits.COMMIT_ATTEMPTS):
            failed = yield from _first_failure(batches(), before)
            if failed is None:
                return
            if failed == requests.LOCKED:
                yield Pause(pause_s * self._random())
                pause_s = min(2 * pause_s, _PAUSE_S_MAX)
                if len(self._rows) <= limits.READ_ROWS:  # a commit that must fail would lock the rows of others
                    yield from _require_versions(self._rows)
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
            pages = yield from scan_again(check, searches)
            self.size -= _size(check, self.ranges.pop(check))
            for covered, found in pages.items():
                self._add_range(covered, found)

    def _is_older(self, key: bytes, row: Row | None) -> bool:
        return row is not None and row.version <= self._checked_up_to.get(key_group_of(key), 0)

    def _check_all(self, markers: Versions) -> Steps[None]:
        """Check all gaps atomically, and then check that the rows still have their versions. Raises Conflict.

        Many gaps need several batches. These show one moment only if the `markers` are unchanged afterwards. Otherwise
        one large transaction checks all gaps again.
        """
        # An absent name counts as a row: a lock in the catalogue would delay the creation of collections.
        rows = {key: version for key, version in self._rows.items() if version or not is_in_bucket(key)}
        absent = [CheckVersion(key, 0) for key in self._rows if key not in rows]

        def batches(size: int) -> list[list[AtomicOperation]]:
            gaps: list[AtomicOperation] = [*self.ranges, *absent]
            return [gaps[start : start + size] for start in range(0, len(gaps), size)]

        yield from self.commit(lambda: batches(BATCH_OPERATIONS_MAX))
        if len(self.ranges) + len(absent) > BATCH_OPERATIONS_MAX and (yield from _versions(list(markers))) != markers:
            try:
                yield from self.commit(lambda: batches(len(self.ranges) + len(absent)))
            except DocumentTooLarge as error:
                raise Conflict("the transaction has read too much to check it beside other writes") from error
        yield from _require_versions(rows)

    def _is_marked(self, key: bytes) -> bool:
        return all(prefix + INDEXES in self._markers for prefix in _writers_of(key))


def _first_failure(batches: Batches, before: BeforeCommit | None) -> Steps[AtomicOperation | int | None]:
    """Commit one batch after the other. Returns the first operation that has failed, or LOCKED, or None on success."""
    for operations in batches:
        size = sum(map(operation_bytes, each(operations)))
        require_size(len(operations), size)
        request = requests.commit(operations, size)
        if before is not None:
            yield from before(request)
        outcome: requests.Outcome = yield request
        if outcome.failed is not None:
            return outcome.failed if outcome.failed == requests.LOCKED else operations[outcome.failed]
    return None


def _size(check: CheckRange, searches: Sequence[Search]) -> int:
    return len(check.start) + len(check.end) + ROW_OVERHEAD_BYTES * (1 + len(searches))


def _writers_of(key: bytes) -> Sequence[bytes]:
    """The prefixes of the buckets whose writes can change the row or the range at this key."""
    key_group = key_group_of(key)
    if kind_of(key) == UNIQUE_ENTRY and key_group[COLLECTION_ID_BYTES:] == b"0" and not is_locator(key):
        return bucket_prefixes(key_group[:COLLECTION_ID_BYTES], is_sharded=True)
    return (key_group + SLASH,)


def _markers_of(keys: Iterable[bytes]) -> list[bytes]:
    prefixes = dict.fromkeys(prefix for key in keys if is_in_bucket(key) for prefix in _writers_of(key))
    return [prefix + kind for prefix in prefixes for kind in MARKERS]


def _with_roots(markers: Versions) -> Steps[Versions]:
    """Add the markers in the bucket root for each bucket whose own index row is absent, since it may have a root."""
    roots = [root_of(key) for key, version in markers.items() if not version and kind_of(key) == INDEXES]
    return markers | (yield from _versions([key for key in _markers_of(roots) if key not in markers]))


def _require_versions(rows: Versions) -> Steps[None]:
    if (found := (yield from _versions(list(rows)))) != rows:
        raise Changed(next(key for key, version in rows.items() if found[key] != version))


def _versions(keys: Sequence[bytes]) -> Steps[Versions]:
    found: Versions = dict.fromkeys(keys, 0)
    for start in range(0, len(keys), limits.READ_ROWS):
        with suppress(NoSuchTable):
            rows: dict[bytes, Row | None] = yield requests.read_rows(keys[start : start + limits.READ_ROWS])
            found |= {key: row.version for key, row in rows.items() if row is not None}
    return found
