"""Makes the several requests of one read show the same moment, without locks.

The read first runs on the live table, and is checked afterwards. There are three ways, the cheapest first:

- A large read reads the markers of its buckets (see `layout.keys`) once it has become large, and again at its end. If
  they are equal, nothing was written in between. If the last read with the same first request was large, it reads the
  markers before its first request.
- Requests that no markers cover are sent a second time. If each gets the same answer, all answers held at once, between
  the two rounds. A row that comes and goes in between is not noticed. If an answer differs, a small read is repeated
  with the new answers.
- If the answers still differ, the read is repeated on a snapshot of the collection's shards. After a large read has
  needed one, the next reads with the same first request begin there.
"""

from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from itertools import repeat
from operator import attrgetter, itemgetter
from typing import Any, Final, cast

from zkv.core.client.key_tallies import Tally, tally_request
from zkv.core.client.request import READ, SCAN, KeyRequest, Request
from zkv.core.client.scan import ScanPage, ScanRow, ScanWindow
from zkv.core.client.steps import Together
from zkv.core.client.transactions.snapshot_requests import SnapshotRequest
from zkv.documents.store.catalogue.catalogue import is_current
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import index_row_keys
from zkv.documents.store.layout.keys import (
    CATALOGUE,
    INDEXES,
    MARKERS,
    MOVES,
    PIECE,
    SLASH,
    TABLE,
    is_locator,
    key_group_of,
    kind_of,
)
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.snapshot_rows import SnapshotRows
from zkv.documents.store.sources.dropped_collection_checks import ChangedCollection, MovedDocument, OpenCollection
from zkv.errors import SnapshotGone, Unavailable, ZkvError

Wanted = tuple[bytes, ...] | ScanWindow  # the keys of a read, or the page of a scan
Answerer = Callable[[Sequence[Request[Any]]], Steps[list[Any]]]
Guarded = Callable[[Steps[Any], Callable[[], bool] | None], Steps[Any]]

_SNAPSHOTS_MAX: Final = 3  # of one read; each that is lost can have cost a time-out
_UNCHECKED_KINDS: Final = (INDEXES, PIECE)  # OpenCollection checks the first, and a piece never changes


class _Contended(Exception):
    """The read will probably meet a change, so it is cheaper on a snapshot."""


def at_one_moment[T](
    state: StoreState,
    opened: OpenCollection,
    read: Callable[[], Steps[T]],
    needs_check: Callable[[T], bool] = lambda _: True,
    *,
    may_mix: bool = False,
    guard: Guarded | None = None,
) -> Steps[T]:
    """Run `read`, and repeat it until all its requests show one moment. Returns its result.

    `read` must be repeatable, and must read one collection by `requests.read_rows`, `scan_page` and tallies.
    `needs_check` can accept a result without a check. With `may_mix`, only a small read is checked and no snapshot is
    taken, so the result can mix several moments.

    `guard` adds requests to the first one of each attempt and of each check: see `added_requests`. Its second argument
    says whether the check repeats that first request. It is None where the order of the requests does not matter.
    """
    guarded: Callable[[], Steps[T]] = read if guard is None else lambda: guard(read(), None)
    if state.is_at_one_moment:
        return (yield from guarded())
    record = _Record(state, opened, {}, may_look_ahead=not may_mix)
    for left in reversed(range(limits.MOMENT_ATTEMPTS)):
        try:
            with closing(read()) as steps:
                recorded = _run(steps, record.answer)
                sent = guard(recorded, partial(record.repeats_first, may_mix=may_mix)) if guard else recorded
                result: T = yield from sent
        except _Contended:
            break
        except MovedDocument:
            if may_mix:
                raise
            break
        record.remember_size()
        if not needs_check(result) or (may_mix and record.is_large) or (yield from record.is_one_moment(guard)):
            return result
        if record.is_large or not left:
            break
        record = _Record(state, opened, record.new_answers)
    if may_mix:
        return result
    prefix = opened.collection.id
    for left in reversed(range(_SNAPSHOTS_MAX)):
        rows = SnapshotRows((yield SnapshotRequest([TABLE], prefix=prefix)), prefix)
        try:
            result = yield from _on_snapshot(rows, opened, guarded)
            break
        except (SnapshotGone, Unavailable) as error:  # the node with a pin has restarted, or is down
            if not left:
                raise Unavailable(f"the read has failed on {_SNAPSHOTS_MAX} snapshots: {error.what}") from error
    record.remember_change()
    return result


def _run[T](steps: Steps[T], answerer: Answerer) -> Steps[T]:
    """Run the steps, and let `answerer` answer their reads and scans. Other requests are sent as they are."""
    answer: Any = None
    while True:
        try:
            request = steps.throw(answer) if isinstance(answer, ZkvError) else steps.send(answer)
        except StopIteration as end:
            return cast(T, end.value)
        try:
            if isinstance(request, Together):
                answer = yield from answerer(request.requests)
            else:
                answer = (yield from answerer([request]))[0] if isinstance(request, KeyRequest) else (yield request)
        except ZkvError as error:
            answer = error


def _on_snapshot[T](rows: SnapshotRows, opened: OpenCollection, read: Callable[[], Steps[T]]) -> Steps[T]:
    """Run the read, and close the snapshot. Raises ChangedCollection if the read must begin again."""
    keys = index_row_keys(opened.collection.roots)
    try:
        (found,) = yield from rows.answer([requests.read_rows(keys)])
        if not all(is_current(opened.collection, bucket, found[key]) for bucket, key in enumerate(keys)):
            raise ChangedCollection
        opened.is_confirmed = True
        result = yield from _run(read(), rows.answer)
    except ZkvError, ChangedCollection:
        yield from rows.close()
        raise
    yield from rows.close()
    return result


class _Record:
    """Records the answers that one attempt of a read has used, and checks afterwards that they held at once.

    While the read is small, `_answers` keeps each whole answer, for a comparison with a second round of the same
    requests. Once it is large, `_markers` has the versions of the markers, and `_later` keeps only the versions in
    further answers. These are compared only if the markers have changed.

    - `known`: answers from the second round of the previous attempt. Each saves one request.
    - `new_answers`: the answers of this attempt's second round, for the next attempt.
    - `may_look_ahead`: a read that will probably be large may take the markers first, so that no request needs a second
      round.
    """

    def __init__(
        self, state: StoreState, opened: OpenCollection, known: dict[Wanted, Any], *, may_look_ahead: bool = False
    ) -> None:
        self.new_answers: dict[Wanted, Any] = {}
        self._state = state
        self._opened = opened
        self._answers: dict[Wanted, Any] = {}  # from before the markers
        self._markers: object = None
        self._may_look_ahead = may_look_ahead
        self._first: ScanWindow | None = None  # the first request, if the read may look ahead
        self._first_markers: object = None  # from before it
        self._later: list[tuple[Wanted, object]] = []  # the versions in the answers after the markers
        self._known = known
        self._is_first = not known
        self._alone: list[Wanted | None] = []  # for each round trip, its request if it had only one
        self._scanned = 0
        self._read = 0
        self._bytes = 0

    @property
    def is_large(self) -> bool:
        """Whether the read went on after it had exceeded limits.MOMENT_ROWS or limits.MOMENT_BYTES."""
        return self._markers is not None

    def repeats_first(self, *, may_mix: bool) -> bool:
        """Whether a check of the read so far would surely send the requests of its first round trip again."""
        if len(self._answers) <= 1 or (may_mix and self.is_large):
            return False
        return self._alone[0] is None or self._opened.collection.has_roots

    def answer(self, batch: Sequence[Request[Any]]) -> Steps[list[Any]]:
        """Return the answers to the requests, and record them for `is_one_moment`.

        If the check of the previous attempt has already read an answer, that answer is used once instead of a request.
        """
        wanted = [_wanted(request) for request in batch]
        is_full = max(self._scanned, self._read) > limits.MOMENT_ROWS or self._bytes > limits.MOMENT_BYTES
        if is_full and not self.is_large and any(wanted):
            self._known = {}
            yield from self._become_large()
        elif self._may_look_ahead and any(wanted):
            self._may_look_ahead = False
            self._first = wanted[-1] if isinstance(wanted[-1], ScanWindow) else None
            if self._first is not None and self._state.client.large_reads.takes_snapshot(self._first):
                raise _Contended
            if self._first in self._state.client.large_reads:
                self._first_markers = yield from self._read_markers()
        answers = [self._known.pop(asked, None) if asked is not None else None for asked in wanted]
        unknown = [place for place, answer in enumerate(answers) if answer is None]
        if len(unknown) == 1:
            answers[unknown[0]] = yield batch[unknown[0]]
        elif unknown:
            for place, answer in zip(unknown, (yield Together([batch[missing] for missing in unknown])), strict=True):
                answers[place] = answer
        if any(wanted):
            self._alone.append(wanted[0] if len(batch) == 1 and unknown and wanted[0] not in self._answers else None)
        for asked, answer in zip(wanted, answers, strict=True):
            if asked is not None and not isinstance(answer, ZkvError):
                self._add(asked, answer)
        return answers

    def remember_size(self) -> None:
        """Record whether this read was large, for later reads that begin with the same scan."""
        if self._first is not None and (self.is_large or self._first_markers is not None):
            self._state.client.large_reads.learn(self._first, is_large=self.is_large)

    def remember_change(self) -> None:
        """If this read was large, record that it has needed a snapshot."""
        if self._first is not None and self.is_large:
            self._state.client.large_reads.learn(self._first, is_large=True, snapshots=limits.CONTENDED_READS)

    def _become_large(self) -> Steps[None]:
        if self._first_markers is None:
            self._markers = yield from self._read_markers()
        else:
            self._later = [(wanted, _versions_in(answer)) for wanted, answer in self._answers.items()]
            self._markers, self._answers = self._first_markers, {}

    def is_one_moment(self, guard: Guarded | None) -> Steps[bool]:
        """Read again what is needed, and return whether there was a moment at which all recorded answers held.

        If that needs a request, the moment can be later than the first read of the guards. So these are sent with it.
        """
        unsure = self._unsure()
        if not unsure and not self.is_large:
            return True
        check = self._check(unsure)
        is_one: bool = yield from (check if guard is None else guard(check, None))
        return is_one

    def _check(self, unsure: list[Wanted]) -> Steps[bool]:
        if unsure:
            answers = yield from self._state.run_all([_ask(wanted) for wanted in unsure])
            self.new_answers = dict(zip(unsure, answers, strict=True))
            if changed := [wanted for wanted, answer in self.new_answers.items() if self._answers[wanted] != answer]:
                if any(map(_shows_moves, changed)):
                    self.new_answers = {}
                return False
        if not self.is_large or (yield from self._read_markers()) == self._markers:
            return True
        for start in range(0, len(self._later), limits.RANGES_AT_ONCE):
            some = self._later[start : start + limits.RANGES_AT_ONCE]
            answers = yield from self._state.run_all([_ask(wanted) for wanted, _ in some])
            if list(map(_versions_in, answers)) != [versions for _, versions in some]:
                return False
        return True

    def _unsure(self) -> list[Wanted]:
        """Return the recorded requests that must be sent again to prove one moment. Often there are none."""
        if self.is_large:
            return list(self._answers)
        if (len(self._answers) <= 1 and all(map(_is_of_one_shard, self._answers))) or self._is_as_of_first():
            return []
        # One shard answers a request at one moment. If the others hold before and after the last one, that suffices.
        last = self._alone[-1]
        is_atomic = last is not None and _is_of_one_shard(last)
        return [wanted for wanted in self._answers if not (is_atomic and wanted == last)]

    def _read_markers(self) -> Steps[object]:
        roots = self._opened.collection.roots
        keys = [roots[bucket] + kind for bucket in self._opened.buckets for kind in MARKERS]
        return _versions_in((yield requests.read_rows(keys)))

    def _add(self, wanted: Wanted, answer: Any) -> None:
        if self.is_large:
            self._later.append((wanted, _versions_in(answer)))
        else:
            self._answers.setdefault(wanted, answer)
        if type(answer) is Tally:
            self._scanned += answer.passed
        elif isinstance(wanted, ScanWindow):
            self._scanned += len(answer.rows)
            self._bytes += sum(map(len, map(itemgetter(2), answer.rows)))
        else:
            self._read += len(wanted) - 1  # one is an index row
            self._bytes += sum(map(len, map(attrgetter("value"), filter(None, answer.values()))))

    def _is_as_of_first(self) -> bool:
        """Whether all answers provably held at the moment of the first request, so that no second round is needed.

        That is so if the first request was a scan, and all later ones read rows of the same bucket that are no newer
        than the newest row of its page. Versions compare only within one shard, so the bucket must have no root.
        """
        first, *others = self._answers
        if self._opened.collection.has_roots:
            return False
        if not self._is_first or not isinstance(first, ScanWindow) or self._alone[0] is None:
            return False
        rows: Sequence[ScanRow] = self._answers[first].rows
        newest, prefix = max(map(itemgetter(1), rows), default=0), key_group_of(first.start) + SLASH
        return all(
            not isinstance(asked, ScanWindow) and _are_as_old(self._answers[asked], prefix, newest) for asked in others
        )


def _are_as_old(answer: dict[bytes, Any], prefix: bytes, newest: int) -> bool:
    """Whether all rows but the index row exist, lie in the bucket `prefix`, and have versions up to `newest`."""
    rows = dict(answer)
    rows.pop(prefix + INDEXES, None)
    if None in rows.values() or not all(map(bytes.startswith, rows, repeat(prefix))):
        return False
    return bool(max(map(attrgetter("version"), rows.values()), default=0) <= newest)


def _versions_in(answer: Any) -> object:
    """Reduce an answer to a small value that changes whenever one of its rows changes."""
    if isinstance(answer, Tally):
        return answer
    if isinstance(answer, ScanPage):
        return answer.position, len(answer.rows), max([row[1] for row in answer.rows], default=0)
    return {key: row.version for key, row in answer.items() if row is not None}


def _wanted(request: Request[Any]) -> Wanted | None:
    """The keys or the scan window that a request reads, or None if its answer needs no check."""
    assert isinstance(request, KeyRequest)
    if request.kind == SCAN:
        window = cast(ScanWindow, request.items[0])
        return None if window.start.startswith(CATALOGUE) else window
    if request.kind != READ:  # a piece never changes
        return None
    keys = cast(tuple[bytes, ...], request.items)
    return None if keys[-1].startswith(CATALOGUE) or kind_of(keys[-1]) in _UNCHECKED_KINDS else keys


def _shows_moves(wanted: Wanted) -> bool:
    """Whether the request reads locators or lists of moves.

    These must be read before the documents and entries, but the requests of a second round have no order.
    """
    return not isinstance(wanted, ScanWindow) and (kind_of(wanted[-1]) == MOVES or is_locator(wanted[-1]))


def _is_of_one_shard(wanted: Wanted) -> bool:
    """Whether one shard answers the request, so that the answer shows one moment.

    An index row in a bucket root does not count. If the index row is in the same key group as the other keys, the
    bucket has no root, and so it is not cut.
    """
    return isinstance(wanted, ScanWindow) or len(wanted) <= 2 or len(set(map(key_group_of, wanted))) == 1


def _ask(wanted: Wanted) -> Steps[Any]:
    return (yield request_for(wanted))


def request_for(wanted: Wanted) -> Request[Any]:
    """Build a new request for the keys of a read, or for the page of a scan."""
    if not isinstance(wanted, ScanWindow):
        return requests.read_rows(wanted)
    if wanted.passed_max:
        return tally_request(TABLE, wanted)
    start, end, _, limit, reverse, position, *_ = wanted
    return requests.scan_page(start, end, limit=limit, reverse=reverse, position=position)
